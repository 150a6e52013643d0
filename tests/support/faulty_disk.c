/* Injects disk faults between a server and libc (LD_PRELOAD). tests/support/disk.py compiles and drives it.
 *
 * It watches the regular files directly in FAULTY_DISK_DIR, and that directory; all other calls pass through. Faults
 * are set in FAULTY_DISK_CTL/control, a page of 64-bit numbers (the first `enum` below) that the test and the server
 * map, so that they can change while the server runs:
 *
 *   FAIL_SYNC, FAIL_WRITE   N: the Nth sync or write from now fails with EIO, once. As with ext4, the data that it
 *                           covered stays lost although later syncs succeed
 *   LIMITED, FREE_BYTES     1: the disk has FREE_BYTES left. Growing a file takes from them, truncating and removing
 *                           gives back; a write that does not fit is short, the next one fails with ENOSPC
 *   SLOW_SYNC_MS            delay of every sync
 *   IGNORE_SYNCS            1: syncs of files do nothing, 2: those of the directory
 *   JOURNAL                 1: record all changes in FAULTY_DISK_CTL/journal: every write with the bytes it replaced,
 *                           every change of a name, and every sync with the position at which it began (a sync makes
 *                           only earlier writes durable). The test derives from it what a power failure would leave
 *   SYNCS, WRITES, FAULTS, REJECTED   number of syncs, writes, injected EIO, and writes without enough space
 *
 * Every file gets a second name, FAULTY_DISK_CTL/inodes/<inode>, when it is created, so that a removal can be undone.
 * Not intercepted: memory maps, io_uring, stdio, direct system calls, and the writes of child processes.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/uio.h>
#include <unistd.h>

enum { FAIL_SYNC, FAIL_WRITE, LIMITED, FREE_BYTES, SLOW_SYNC_MS, IGNORE_SYNCS, JOURNAL, SYNCS, WRITES, FAULTS, REJECTED,
       FIELDS };
/* What a descriptor refers to. */
enum { UNKNOWN, OTHER, WATCHED_FILE, DIRECTORY };
#define FDS (1 << 16)
#define BLOCK 512

static volatile int64_t *control;
static char dir[PATH_MAX], ctl[PATH_MAX];
static int journal_fd = -1;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct { char kind, synchronous; } fds[FDS];

struct record {
    char kind, zeros[7];
    uint64_t inode, offset, old_size;
    uint32_t old_length, new_length;
};

#define REAL(name) ({ \
    static __typeof__(&name) found; \
    if (!found) { found = (__typeof__(&name))dlsym(RTLD_NEXT, #name); } \
    found; })

static void die(const char *what) {
    fprintf(stderr, "faulty disk: %s: %s\n", what, strerror(errno));
    _exit(99);
}

__attribute__((constructor)) static void start(void) {
    const char *d = getenv("FAULTY_DISK_DIR"), *c = getenv("FAULTY_DISK_CTL");
    char path[PATH_MAX + 16];
    if (!d || !c) return;
    snprintf(dir, sizeof dir, "%s", d);
    snprintf(ctl, sizeof ctl, "%s", c);
    snprintf(path, sizeof path, "%s/control", ctl);
    int fd = REAL(open)(path, O_RDWR | O_CLOEXEC);
    if (fd < 0) die(path);
    void *page = mmap(NULL, FIELDS * 8, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (page == MAP_FAILED) die("mmap");
    REAL(close)(fd);
    snprintf(path, sizeof path, "%s/journal", ctl);
    journal_fd = REAL(open)(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (journal_fd < 0) die(path);
    control = page;
}

static int kind_of(int fd) {
    char link[64], path[PATH_MAX];
    struct stat st;
    if (!control || fd < 0 || fd >= FDS) return OTHER;
    if (fds[fd].kind) return fds[fd].kind;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t n = readlink(link, path, sizeof path - 1);
    int kind = OTHER;
    if (n > 0 && fstat(fd, &st) == 0) {
        path[n] = 0;
        size_t base = strlen(dir);
        if (S_ISDIR(st.st_mode) && strcmp(path, dir) == 0) kind = DIRECTORY;
        if (S_ISREG(st.st_mode) && strncmp(path, dir, base) == 0 && path[base] == '/' && !strchr(path + base + 1, '/'))
            kind = WATCHED_FILE;
    }
    return fds[fd].kind = kind;
}

/* The file name of a path in the watched directory, else NULL. `full` is a buffer of PATH_MAX bytes. */
static const char *name_of(int at, const char *path, char *full) {
    char parent[PATH_MAX], link[64];
    const char *slash = strrchr(path, '/');
    if (!control) return NULL;
    if (path[0] == '/') {
        snprintf(full, PATH_MAX, "%.*s", slash == path ? 1 : (int)(slash - path), path);
    } else {
        if (at == AT_FDCWD) {
            if (!getcwd(parent, sizeof parent)) return NULL;
        } else {
            snprintf(link, sizeof link, "/proc/self/fd/%d", at);
            ssize_t n = readlink(link, parent, sizeof parent - 1);
            if (n < 0) return NULL;
            parent[n] = 0;
        }
        if (snprintf(full, PATH_MAX, "%s/%.*s", parent, slash ? (int)(slash - path) : 0, path) >= PATH_MAX) return NULL;
    }
    char resolved[PATH_MAX];
    if (!realpath(full, resolved) || strcmp(resolved, dir) != 0) return NULL;
    return slash ? slash + 1 : path;
}

/* Appends a record and returns its position in the journal. Needs the lock. */
static uint64_t journal(char kind, uint64_t inode, uint64_t offset, uint64_t old_size,
                        const void *old, size_t old_length, const void *new, size_t new_length) {
    if (!control[JOURNAL]) return 0;
    struct record head = {kind, {0}, inode, offset, old_size, old_length, new_length};
    struct iovec parts[3] = {{&head, sizeof head}, {(void *)old, old_length}, {(void *)new, new_length}};
    ssize_t whole = sizeof head + old_length + new_length;
    uint64_t position = lseek(journal_fd, 0, SEEK_END);
    if (REAL(writev)(journal_fd, parts, 3) != whole) die("journal");
    return position;
}

/* Records the beginning of a sync; returns its position. The directory has inode 0. */
static uint64_t begin_sync(int inode_fd, int kind, uint64_t *inode) {
    struct stat st;
    fstat(inode_fd, &st);
    *inode = kind == DIRECTORY ? 0 : st.st_ino;
    return journal('B', *inode, 0, 0, NULL, 0, NULL, 0);
}

/* Counts down to an injected fault; returns 1 when it is due. Needs the lock. */
static int is_fault_due(int field) {
    if (control[field] <= 0 || --control[field] > 0) return 0;
    control[FAULTS]++;
    return 1;
}

/* Takes up to `wanted` free bytes and returns how many the disk had left. Needs the lock. */
static int64_t take_space(int64_t wanted) {
    if (!control[LIMITED] || wanted <= 0) return wanted;
    int64_t given = control[FREE_BYTES] < wanted ? control[FREE_BYTES] : wanted;
    control[FREE_BYTES] -= given;
    if (given < wanted) control[REJECTED]++;
    return given;
}

/* Reads the bytes that a change replaces, even if the file is open for writing only. The caller frees them. */
static char *read_old(int fd, size_t length, off_t offset, size_t *old_length) {
    char *old = malloc(length + 1), link[64];
    ssize_t n = pread(fd, old, length, offset);
    if (n < 0) {
        snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
        int reading = REAL(open)(link, O_RDONLY | O_CLOEXEC);
        n = pread(reading, old, length, offset);
        REAL(close)(reading);
    }
    if (n < 0) die("cannot read the bytes that a change replaces");
    *old_length = n;
    return old;
}

/* Writes at the position of the descriptor, like write, if `at_position`; else at `offset`, like pwrite. */
static ssize_t write_at(int fd, const void *bytes, size_t length, off_t offset, int at_position) {
    struct stat st;
    ssize_t written = -1;
    pthread_mutex_lock(&lock);
    control[WRITES]++;
    if (is_fault_due(FAIL_WRITE)) {
        errno = EIO;
        goto out;
    }
    fstat(fd, &st);
    if (at_position) offset = fcntl(fd, F_GETFL) & O_APPEND ? st.st_size : lseek(fd, 0, SEEK_CUR);
    int64_t growth = offset + (int64_t)length - st.st_size;
    int64_t in_holes = st.st_blocks * BLOCK < st.st_size ? (int64_t)length : 0;
    int64_t wanted = growth > in_holes ? growth : in_holes, given = take_space(wanted);
    if (given < wanted) {
        int64_t fits = (int64_t)length - (wanted - given);
        if (fits <= 0) {
            errno = ENOSPC;
            goto out;
        }
        length = fits;
    }
    if (control[JOURNAL]) {
        size_t old_length;
        char *old = read_old(fd, length, offset, &old_length);
        journal('W', st.st_ino, offset, st.st_size, old, old_length, bytes, length);
        free(old);
    }
    written = at_position ? REAL(write)(fd, bytes, length) : REAL(pwrite64)(fd, bytes, length, offset);
out:
    pthread_mutex_unlock(&lock);
    return written;
}

static int sync_file(int fd, int kind, int (*real)(int)) {
    uint64_t inode;
    int failed = 0;
    pthread_mutex_lock(&lock);
    control[SYNCS]++;
    if (control[IGNORE_SYNCS] & (kind == DIRECTORY ? 2 : 1)) {
        pthread_mutex_unlock(&lock);
        return 0;
    }
    uint64_t position = begin_sync(fd, kind, &inode);
    if (is_fault_due(FAIL_SYNC)) {
        journal('F', inode, position, 0, NULL, 0, NULL, 0);
        failed = 1;
    }
    int64_t slow_ms = control[SLOW_SYNC_MS];
    pthread_mutex_unlock(&lock);
    if (failed) {
        errno = EIO;
        return -1;
    }
    if (slow_ms) usleep(slow_ms * 1000);
    if (real(fd) != 0) return -1;
    pthread_mutex_lock(&lock);
    journal('S', inode, position, 0, NULL, 0, NULL, 0);
    pthread_mutex_unlock(&lock);
    return 0;
}

static int truncate_to(int fd, off_t size) {
    struct stat st;
    pthread_mutex_lock(&lock);
    fstat(fd, &st);
    if (size < st.st_size && control[LIMITED]) control[FREE_BYTES] += st.st_size - size;
    if (control[JOURNAL]) {
        size_t removed;
        char *old = read_old(fd, size < st.st_size ? st.st_size - size : 0, size, &removed);
        journal('T', st.st_ino, size, st.st_size, old, removed, NULL, 0);
        free(old);
    }
    int done = REAL(ftruncate64)(fd, size);
    pthread_mutex_unlock(&lock);
    return done;
}

/* Gives a file the name of its inode in FAULTY_DISK_CTL. */
static void link_inode(int at, const char *path, ino_t inode) {
    char link[PATH_MAX + 32];
    snprintf(link, sizeof link, "%s/inodes/%lu", ctl, (unsigned long)inode);
    if (control[JOURNAL] && linkat(at, path, AT_FDCWD, link, 0) != 0 && errno != EEXIST) die(link);
}

static int open_file(int at, const char *path, int flags, mode_t mode) {
    char full[PATH_MAX];
    const char *name = name_of(at, path, full);
    struct stat st;
    if (!name) {
        int fd = REAL(openat64)(at, path, flags, mode);
        if (fd >= 0 && fd < FDS) fds[fd].kind = UNKNOWN;
        return fd;
    }
    pthread_mutex_lock(&lock);
    int existed = fstatat(at, path, &st, 0) == 0;
    int truncates = existed && S_ISREG(st.st_mode) && (flags & O_TRUNC) && st.st_size > 0;
    int fd = REAL(openat64)(at, path, truncates ? flags & ~O_TRUNC : flags, mode);
    if (fd >= 0 && fd < FDS) {
        fds[fd].kind = UNKNOWN;
        fds[fd].synchronous = (flags & (O_DSYNC | O_SYNC)) != 0;
        if (!existed && (flags & O_CREAT) && fstat(fd, &st) == 0) {
            link_inode(at, path, st.st_ino);
            journal('C', st.st_ino, 0, 0, name, strlen(name), NULL, 0);
        }
    }
    pthread_mutex_unlock(&lock);
    if (fd >= 0 && truncates) truncate_to(fd, 0);
    return fd;
}

static int rename_file(int from_at, const char *from, int to_at, const char *to, unsigned flags) {
    char full[PATH_MAX];
    const char *from_name = name_of(from_at, from, full), *to_name = name_of(to_at, to, full);
    struct stat st, over;
    if (!to_name) return REAL(renameat2)(from_at, from, to_at, to, flags);
    pthread_mutex_lock(&lock);
    int known = fstatat(from_at, from, &st, AT_SYMLINK_NOFOLLOW) == 0;
    int replaces = fstatat(to_at, to, &over, AT_SYMLINK_NOFOLLOW) == 0;
    int done = REAL(renameat2)(from_at, from, to_at, to, flags);
    if (done == 0 && known) {
        if (replaces && control[LIMITED]) control[FREE_BYTES] += over.st_blocks * BLOCK;
        if (from_name) {
            journal('R', st.st_ino, 0, 0, from_name, strlen(from_name), to_name, strlen(to_name));
        } else { /* from another directory: its content counts as durable */
            link_inode(to_at, to, st.st_ino);
            journal('C', st.st_ino, 0, 0, to_name, strlen(to_name), NULL, 0);
        }
    }
    pthread_mutex_unlock(&lock);
    return done;
}

static int unlink_file(int at, const char *path, int flags) {
    char full[PATH_MAX];
    const char *name = flags & AT_REMOVEDIR ? NULL : name_of(at, path, full);
    struct stat st;
    if (!name) return REAL(unlinkat)(at, path, flags);
    pthread_mutex_lock(&lock);
    int known = fstatat(at, path, &st, AT_SYMLINK_NOFOLLOW) == 0;
    int done = REAL(unlinkat)(at, path, flags);
    if (done == 0 && known) {
        if (control[LIMITED]) control[FREE_BYTES] += st.st_blocks * BLOCK;
        journal('U', st.st_ino, 0, 0, name, strlen(name), NULL, 0);
    }
    pthread_mutex_unlock(&lock);
    return done;
}

/* Takes the space at once and grows the file. Returns an error number, as posix_fallocate. */
static int allocate(int fd, int mode, off_t offset, off_t length) {
    struct stat st;
    pthread_mutex_lock(&lock);
    fstat(fd, &st);
    int64_t free_before = control[FREE_BYTES], wanted = offset + length - st.st_blocks * BLOCK;
    int fits = take_space(wanted) == wanted;
    if (!fits) control[FREE_BYTES] = free_before;
    pthread_mutex_unlock(&lock);
    if (!fits) return ENOSPC;
    if (mode == 0 && offset + length > st.st_size && truncate_to(fd, offset + length) != 0) return errno;
    return REAL(fallocate64)(fd, mode, offset, length) == 0 ? 0 : errno;
}

/* The intercepted functions. */

#define MODE(flags, mode) do { \
    va_list rest; \
    va_start(rest, flags); \
    mode = (flags) & (O_CREAT | __O_TMPFILE) ? va_arg(rest, int) : 0; \
    va_end(rest); } while (0)

int open(const char *p, int f, ...) { int m; MODE(f, m); return open_file(AT_FDCWD, p, f, m); }
int open64(const char *p, int f, ...) { int m; MODE(f, m); return open_file(AT_FDCWD, p, f, m); }
int openat(int at, const char *p, int f, ...) { int m; MODE(f, m); return open_file(at, p, f, m); }
int openat64(int at, const char *p, int f, ...) { int m; MODE(f, m); return open_file(at, p, f, m); }
int creat(const char *p, mode_t m) { return open_file(AT_FDCWD, p, O_CREAT | O_WRONLY | O_TRUNC, m); }
int creat64(const char *p, mode_t m) { return creat(p, m); }

int close(int fd) {
    if (fd >= 0 && fd < FDS) fds[fd].kind = UNKNOWN;
    return REAL(close)(fd);
}

/* Syncs after a write to a file that was opened with O_DSYNC or O_SYNC. */
static ssize_t sync_written(int fd, ssize_t written) {
    if (written > 0 && fds[fd].synchronous && sync_file(fd, WATCHED_FILE, REAL(fdatasync)) != 0) return -1;
    return written;
}

ssize_t write(int fd, const void *b, size_t n) {
    return kind_of(fd) == WATCHED_FILE ? sync_written(fd, write_at(fd, b, n, 0, 1)) : REAL(write)(fd, b, n);
}
ssize_t pwrite64(int fd, const void *b, size_t n, off64_t at) {
    return kind_of(fd) == WATCHED_FILE ? sync_written(fd, write_at(fd, b, n, at, 0)) : REAL(pwrite64)(fd, b, n, at);
}
ssize_t pwrite(int fd, const void *b, size_t n, off_t at) { return pwrite64(fd, b, n, at); }

/* The first buffer that is not empty: a write may be short. */
static const struct iovec *first_buffer(const struct iovec *v, int count) {
    while (count > 1 && v->iov_len == 0) v++, count--;
    return v;
}
ssize_t writev(int fd, const struct iovec *v, int count) {
    if (kind_of(fd) != WATCHED_FILE || count < 1) return REAL(writev)(fd, v, count);
    return write(fd, first_buffer(v, count)->iov_base, first_buffer(v, count)->iov_len);
}
ssize_t pwritev64(int fd, const struct iovec *v, int count, off64_t at) {
    if (kind_of(fd) != WATCHED_FILE || count < 1) return REAL(pwritev64)(fd, v, count, at);
    return pwrite64(fd, first_buffer(v, count)->iov_base, first_buffer(v, count)->iov_len, at);
}
ssize_t pwritev(int fd, const struct iovec *v, int count, off_t at) { return pwritev64(fd, v, count, at); }

int fsync(int fd) {
    int kind = kind_of(fd);
    return kind == WATCHED_FILE || kind == DIRECTORY ? sync_file(fd, kind, REAL(fsync)) : REAL(fsync)(fd);
}
int fdatasync(int fd) {
    int kind = kind_of(fd);
    return kind == WATCHED_FILE || kind == DIRECTORY ? sync_file(fd, kind, REAL(fdatasync)) : REAL(fdatasync)(fd);
}

int ftruncate64(int fd, off64_t size) {
    return kind_of(fd) == WATCHED_FILE ? truncate_to(fd, size) : REAL(ftruncate64)(fd, size);
}
int ftruncate(int fd, off_t size) { return ftruncate64(fd, size); }

int posix_fallocate64(int fd, off64_t at, off64_t n) {
    return kind_of(fd) == WATCHED_FILE ? allocate(fd, 0, at, n) : REAL(posix_fallocate64)(fd, at, n);
}
int posix_fallocate(int fd, off_t at, off_t n) { return posix_fallocate64(fd, at, n); }
int fallocate64(int fd, int mode, off64_t at, off64_t n) {
    if (kind_of(fd) != WATCHED_FILE) return REAL(fallocate64)(fd, mode, at, n);
    int error = allocate(fd, mode, at, n);
    errno = error;
    return error ? -1 : 0;
}
int fallocate(int fd, int mode, off_t at, off_t n) { return fallocate64(fd, mode, at, n); }

int rename(const char *a, const char *b) { return rename_file(AT_FDCWD, a, AT_FDCWD, b, 0); }
int renameat(int x, const char *a, int y, const char *b) { return rename_file(x, a, y, b, 0); }
int renameat2(int x, const char *a, int y, const char *b, unsigned f) { return rename_file(x, a, y, b, f); }
int unlink(const char *p) { return unlink_file(AT_FDCWD, p, 0); }
int unlinkat(int at, const char *p, int f) { return unlink_file(at, p, f); }
int remove(const char *p) {
    struct stat st;
    return lstat(p, &st) == 0 && S_ISDIR(st.st_mode) ? rmdir(p) : unlink_file(AT_FDCWD, p, 0);
}

/* A copy inside the kernel could not be watched. After ENOSYS the caller reads and writes instead. */
ssize_t copy_file_range(int in, off64_t *a, int out, off64_t *b, size_t n, unsigned f) {
    if (kind_of(out) != WATCHED_FILE) return REAL(copy_file_range)(in, a, out, b, n, f);
    errno = ENOSYS;
    return -1;
}

int statvfs64(const char *path, struct statvfs64 *into) {
    int done = REAL(statvfs64)(path, into);
    if (done == 0 && control && control[LIMITED] && into->f_frsize)
        into->f_bavail = into->f_bfree = control[FREE_BYTES] / into->f_frsize;
    return done;
}
int statvfs(const char *path, struct statvfs *into) { return statvfs64(path, (struct statvfs64 *)into); }
int fstatvfs64(int fd, struct statvfs64 *into) {
    int done = REAL(fstatvfs64)(fd, into);
    if (done == 0 && control && control[LIMITED] && into->f_frsize)
        into->f_bavail = into->f_bfree = control[FREE_BYTES] / into->f_frsize;
    return done;
}
int fstatvfs(int fd, struct statvfs *into) { return fstatvfs64(fd, (struct statvfs64 *)into); }
