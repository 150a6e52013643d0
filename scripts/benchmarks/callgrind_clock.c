// Preloaded into a server under callgrind, which slows the program but not its clock. A server that limits the time of
// a pipeline would cut it into many batches, and pay for each. So the monotonic clocks of an event loop run slowly
// during a turn, and catch up in epoll_wait. Timers and the timeouts of other threads keep the real time.
#define _GNU_SOURCE
#include <stdint.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// Callgrind is 50 to 100 times slower. The rest keeps the counts independent of the load of the machine.
#define SLOWDOWN 1024
#define SECOND 1000000000LL

// When this thread's last epoll_wait returned; 0 in a thread without an event loop. Marline reads CLOCK_BOOTTIME.
static __thread __attribute__((tls_model("initial-exec"))) int64_t monotonic_turn_ns, boot_turn_ns;

static int64_t real_ns(clockid_t clock) {
    struct timespec at;
    syscall(SYS_clock_gettime, clock, &at);
    return at.tv_sec * SECOND + at.tv_nsec;
}

int epoll_wait(int poller, struct epoll_event *events, int count, int timeout) {
    int ready = epoll_pwait(poller, events, count, timeout, NULL);
    monotonic_turn_ns = real_ns(CLOCK_MONOTONIC), boot_turn_ns = real_ns(CLOCK_BOOTTIME);
    return ready;
}

int clock_gettime(clockid_t clock, struct timespec *at) {
    int64_t turn_ns = clock == CLOCK_MONOTONIC ? monotonic_turn_ns : clock == CLOCK_BOOTTIME ? boot_turn_ns : 0;
    if (!turn_ns) return syscall(SYS_clock_gettime, clock, at);
    int64_t now = turn_ns + (real_ns(clock) - turn_ns) / SLOWDOWN;
    *at = (struct timespec){now / SECOND, now % SECOND};
    return 0;
}
