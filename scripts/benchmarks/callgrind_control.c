// Preloaded into a server under callgrind, for callgrind.py. A thread connects to the loopback port CONTROL_PORT.
// It echoes each byte after executing it: `d` dumps and resets the counters, `s` prints them to the standard error,
// `0` stops the counting and `1` starts it.
// Valgrind's vgdb can do the same, but takes so long that the server's timers would fire in every measurement.
#include <arpa/inet.h>
#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>
#include <valgrind/callgrind.h>

static struct sockaddr_in address = {.sin_family = AF_INET};

static void *serve(void *unused) {
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (connect(fd, (struct sockaddr *)&address, sizeof address) != 0) abort();
    char byte;
    while (read(fd, &byte, 1) == 1) {
        if (byte == 'd') CALLGRIND_DUMP_STATS;
        if (byte == 's') VALGRIND_MONITOR_COMMAND("status internal");
        if (byte == '0') CALLGRIND_STOP_INSTRUMENTATION;
        if (byte == '1') CALLGRIND_START_INSTRUMENTATION;
        if (write(fd, &byte, 1) != 1) break;
    }
    return NULL;
}

__attribute__((constructor)) static void start(void) {
    // Valgrind's launcher loads this library as well.
    if (!RUNNING_ON_VALGRIND) return;
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    address.sin_port = htons(atoi(getenv("CONTROL_PORT")));
    pthread_t thread;
    if (pthread_create(&thread, NULL, serve, NULL) != 0) abort();
}
