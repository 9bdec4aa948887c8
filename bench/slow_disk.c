// Preloaded into the servers of bench/cluster. While the file that SLOW_DISK_FLAG names exists, each fsync and fdatasync
// takes ten times as long as it really did.
#include <errno.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { FACTOR = 10, NS_PER_SECOND = 1000000000 };

static long long now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (long long)now.tv_sec * NS_PER_SECOND + now.tv_nsec;
}

static int slowly(long call, int file) {
    long long begin = now_ns();
    int result = syscall(call, file), error = errno;
    long long delay = (now_ns() - begin) * (FACTOR - 1);
    const char *flag = getenv("SLOW_DISK_FLAG");
    if (flag && access(flag, F_OK) == 0) {
        nanosleep(&(struct timespec){delay / NS_PER_SECOND, delay % NS_PER_SECOND}, NULL);
    }
    errno = error;
    return result;
}

int fsync(int file) { return slowly(SYS_fsync, file); }

int fdatasync(int file) { return slowly(SYS_fdatasync, file); }
