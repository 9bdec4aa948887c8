// Adds LATER_CLOCK_SECONDS to the system time of a program. later_clock.py loads this library with LD_PRELOAD.

#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && clock == CLOCK_REALTIME) time->tv_sec += atol(getenv("LATER_CLOCK_SECONDS"));
    return result;
}
