/* Loads servers with GET and SET from many connections in one thread, for scripts/bench. Unlike redis-benchmark it
 * mixes commands, keeps a rate, reports the 99.9th percentile, and spreads its connections over several nodes.
 *
 *   load [-e] [-i] [-n COMMANDS] [-r FILE] [-w REPLICAS] PORTS CONNECTIONS PIPELINE GET_PERCENT KEYS VALUE_BYTES SECONDS RATE
 *
 * PORTS is PORT[@FILE],...: connections are distributed evenly. Keys are key:%012d with a random number below KEYS, or
 * one of the numbers in FILE, one per line. With RATE 0, every connection sends its next batch of PIPELINE commands
 * when it has all replies. Else RATE commands per second are due at even intervals, and a latency begins when its
 * command was due, so that a stall counts for every command that it delays.
 *
 *   -e   count errors and lost connections and continue; without it, the first one ends the load with exit code 1
 *   -i   send inline commands instead of RESP
 *   -n   end after so many commands
 *   -r   send FILE, which has PIPELINE commands, as each batch, in place of GET and SET
 *   -w   send WAIT REPLICAS 0 after each batch; it does not count as a command
 *
 * Ends after SECONDS or on SIGTERM, and prints one line:
 *
 *   commands, commands per second, latency in microseconds (p50, p99, p99.9, longest), CPU time of this program as a
 *   part of one core, errors
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#define CONNECTIONS_MAX 1000
#define TARGETS_MAX 16
#define REQUEST_BYTES_MAX (1 << 16)
#define REPLY_BYTES_MAX (1 << 16)
/* Buckets per power of two in the histogram of latencies: an error below 2 %. */
#define BUCKETS 64

struct target {
    int port;
    uint64_t *keys, count;          /* NULL: any key */
};

struct connection {
    int fd, target, pending;        /* replies that are missing */
    int64_t sent_ns, skip;          /* bytes of a value that are still to come */
    char line[64];
    int filled;
};

static struct target targets[TARGETS_MAX];
static int target_count;
static struct connection connections[CONNECTIONS_MAX];
static int idle[CONNECTIONS_MAX], idle_count;
static uint64_t histogram[64 * BUCKETS], commands, errors, keys, state = 88172645463325252ULL;
static int64_t longest_ns;
static int pipeline, get_percent, value_bytes, wait_replicas, continues, is_inline, poller;
static char *out, *value, request[REQUEST_BYTES_MAX];
static size_t request_bytes;
static uint64_t commands_max = UINT64_MAX;
static volatile sig_atomic_t stopped;

static void stop(int signal) { (void)signal; stopped = 1; }

static int64_t now_ns(void) {
    struct timespec at;
    clock_gettime(CLOCK_MONOTONIC, &at);
    return at.tv_sec * 1000000000LL + at.tv_nsec;
}

static uint64_t random_number(void) {
    state ^= state << 13, state ^= state >> 7, state ^= state << 17;
    return state;
}

static void die(const char *what) {
    fprintf(stderr, "load: %s: %s\n", what, strerror(errno));
    exit(1);
}

static int connect_to(int port) {
    struct sockaddr_in to = {.sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int fd = socket(AF_INET, SOCK_STREAM, 0), yes = 1;
    if (fd < 0 || connect(fd, (struct sockaddr *)&to, sizeof to) != 0) die("connect");
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes);
    return fd;
}

static void open_connection(int number) {
    struct connection *one = &connections[number];
    struct epoll_event event = {.events = EPOLLIN, .data.u32 = number};
    *one = (struct connection){.fd = connect_to(targets[one->target].port), .target = one->target};
    epoll_ctl(poller, EPOLL_CTL_ADD, one->fd, &event);
    idle[idle_count++] = number;
}

/* Counts an error and prints the first one. */
static void count_error(const char *what) {
    if (errors++) return;
    char at[16];
    time_t now = time(NULL);
    strftime(at, sizeof at, "%H:%M:%S", gmtime(&now));
    fprintf(stderr, "load: first error, at %s UTC: %s\n", at, what);
}

/* Counts a lost connection as an error and opens another. */
static void reconnect(int number, const char *what) {
    if (!continues) die(what);
    count_error(strerror(errno));
    close(connections[number].fd);
    open_connection(number);
}

static int bucket(uint64_t us) {
    if (us < BUCKETS) return us;
    int power = 63 - __builtin_clzll(us);
    return (power - 5) * BUCKETS + (us >> (power - 6)) - BUCKETS;
}

static double bucket_us(int at) {
    if (at < BUCKETS) return at;
    int power = at / BUCKETS + 5;
    return (double)(at % BUCKETS + BUCKETS) * (1ULL << (power - 6));
}

static double percentile(double part) {
    uint64_t seen = 0, total = 0;
    for (int at = 0; at < 64 * BUCKETS; at++) total += histogram[at];
    for (int at = 0; at < 64 * BUCKETS; at++)
        if ((seen += histogram[at]) >= part * total && seen) return bucket_us(at);
    return 0;
}

static size_t write_command(char *to, int is_get, unsigned long long key) {
    if (is_inline && is_get) return sprintf(to, "GET key:%012llu\r\n", key);
    if (is_inline) return sprintf(to, "SET key:%012llu %s\r\n", key, value);
    if (is_get) return sprintf(to, "*2\r\n$3\r\nGET\r\n$16\r\nkey:%012llu\r\n", key);
    return sprintf(to, "*3\r\n$3\r\nSET\r\n$16\r\nkey:%012llu\r\n$%d\r\n%s\r\n", key, value_bytes, value);
}

static void send_batch(int number, int64_t due_ns) {
    struct connection *one = &connections[number];
    struct target *target = &targets[one->target];
    size_t length = request_bytes;
    memcpy(out, request, length);
    for (int n = 0; n < pipeline && !request_bytes; n++) {
        uint64_t key = target->keys ? target->keys[random_number() % target->count] : random_number() % keys;
        length += write_command(out + length, (int)(random_number() % 100) < get_percent, key);
    }
    if (wait_replicas) length += sprintf(out + length, "WAIT %d 0\r\n", wait_replicas);
    one->pending = pipeline + (wait_replicas > 0);
    one->sent_ns = due_ns;
    for (size_t at = 0; at < length;) {
        ssize_t n = send(one->fd, out + at, length - at, MSG_NOSIGNAL);
        if (n <= 0) return reconnect(number, "send");
        at += n;
    }
}

/* Counts the replies in received data. Their types are +, -, :, $ and *. */
static void parse(struct connection *one, const char *data, ssize_t length) {
    for (ssize_t at = 0; at < length;) {
        if (one->skip > 0) {
            int64_t skipped = one->skip < length - at ? one->skip : length - at;
            one->skip -= skipped, at += skipped;
            if (one->skip == 0) one->pending--;
            continue;
        }
        const char *end = memchr(data + at, '\n', length - at);
        int part = (end ? end + 1 - data : length) - at;
        if (one->filled + part >= (int)sizeof one->line) part = sizeof one->line - 1 - one->filled;
        memcpy(one->line + one->filled, data + at, part);
        one->filled += part, at += part;
        if (one->line[one->filled - 1] != '\n' && one->filled < (int)sizeof one->line - 1) continue;
        one->line[one->filled] = 0;
        one->filled = 0;
        if (one->line[0] == '-') {
            count_error(one->line);
            if (!continues) exit(1);
        }
        if (one->line[0] == '$' && one->line[1] != '-') one->skip = atoll(one->line + 1) + 2;
        else if (one->line[0] == '*' && one->line[1] != '-') one->pending += atoi(one->line + 1) - 1;
        else one->pending--;
    }
}

static void receive(int number) {
    static char data[REPLY_BYTES_MAX];
    struct connection *one = &connections[number];
    ssize_t n = recv(one->fd, data, sizeof data, 0);
    if (n == 0) errno = ECONNRESET;
    if (n <= 0) return reconnect(number, "recv");
    parse(one, data, n);
    if (one->pending) return;
    int64_t latency = now_ns() - one->sent_ns;
    histogram[bucket(latency / 1000)] += pipeline;
    commands += pipeline;
    if (latency > longest_ns) longest_ns = latency;
    idle[idle_count++] = number;
}

static void run(double seconds, double rate) {
    int64_t start = now_ns(), end = start + seconds * 1e9, interval = rate > 0 ? pipeline * 1e9 / rate : 0, due = start;
    struct epoll_event events[256];
    for (int64_t now = start; now < end && !stopped && commands < commands_max; now = now_ns()) {
        while (idle_count && (!interval || due <= now)) {
            send_batch(idle[--idle_count], interval ? due : now_ns());
            due += interval;
        }
        int64_t wait = interval && idle_count && due - now < 100000000 ? due - now : 100000000;
        struct timespec timeout = {0, wait > 0 ? wait : 0};
        int n = epoll_pwait2(poller, events, 256, &timeout, NULL);
        if (n < 0 && errno != EINTR) die("epoll_pwait2");
        for (int at = 0; at < n; at++) receive(events[at].data.u32);
    }
    struct rusage used;
    getrusage(RUSAGE_SELF, &used);
    double elapsed = (now_ns() - start) / 1e9;
    double cpu = used.ru_utime.tv_sec + used.ru_stime.tv_sec + (used.ru_utime.tv_usec + used.ru_stime.tv_usec) / 1e6;
    printf("%llu %.0f %.0f %.0f %.0f %.0f %.2f %llu\n", (unsigned long long)commands, commands / elapsed,
           percentile(0.5), percentile(0.99), percentile(0.999), longest_ns / 1e3, cpu / elapsed,
           (unsigned long long)errors);
}

static void read_keys(struct target *target, const char *path) {
    FILE *file = fopen(path, "r");
    unsigned long long key;
    if (!file) die(path);
    while (fscanf(file, "%llu", &key) == 1) {
        if ((target->count & (target->count - 1)) == 0)
            target->keys = realloc(target->keys, sizeof *target->keys * (target->count ? 2 * target->count : 1));
        target->keys[target->count++] = key;
    }
    fclose(file);
    if (target->count == 0) die(path);
}

static void read_request(const char *path) {
    FILE *file = fopen(path, "r");
    if (!file) die(path);
    request_bytes = fread(request, 1, sizeof request, file);
    errno = EMSGSIZE;
    if (request_bytes == 0 || !feof(file)) die(path);
    fclose(file);
}

static void read_targets(char *ports) {
    for (char *word = strtok(ports, ","); word && target_count < TARGETS_MAX; word = strtok(NULL, ",")) {
        struct target *target = &targets[target_count++];
        char *path = strchr(word, '@');
        target->port = atoi(word);
        if (path) read_keys(target, path + 1);
    }
}

static int usage(void) {
    fprintf(stderr, "load [-e] [-i] [-n COMMANDS] [-r FILE] [-w REPLICAS] "
                    "PORTS CONNECTIONS PIPELINE GET_PERCENT KEYS VALUE_BYTES SECONDS RATE\n");
    return 2;
}

int main(int count, char **words) {
    for (int option; (option = getopt(count, words, "ein:r:w:")) != -1;) {
        if (option == 'e') continues = 1;
        else if (option == 'i') is_inline = 1;
        else if (option == 'n') commands_max = atoll(optarg);
        else if (option == 'r') read_request(optarg);
        else if (option == 'w') wait_replicas = atoi(optarg);
        else return usage();
    }
    words += optind;
    if (count - optind != 8) return usage();
    int connection_count = atoi(words[1]);
    read_targets(words[0]);
    pipeline = atoi(words[2]), get_percent = atoi(words[3]), keys = atoll(words[4]), value_bytes = atoi(words[5]);
    if (connection_count < 1 || connection_count > CONNECTIONS_MAX || target_count < 1 || pipeline < 1 || keys < 1)
        return usage();
    value = malloc(value_bytes + 1), out = malloc(request_bytes + (size_t)(pipeline + 1) * (value_bytes + 128));
    memset(value, 'v', value_bytes);
    value[value_bytes] = 0;
    signal(SIGTERM, stop);
    poller = epoll_create1(0);
    for (int number = 0; number < connection_count; number++) {
        connections[number].target = number % target_count;
        open_connection(number);
    }
    run(atof(words[6]), atof(words[7]));
    return 0;
}
