// An LD_PRELOAD library that replaces fsync and fdatasync with a sleep of SLOW_FSYNC_MICROSECONDS, so that a measurement
// does not depend on the real disk. Nothing becomes durable, so use the library only for temporary clusters.

#include <errno.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

static struct timespec delay;

__attribute__((constructor)) static void read_delay(void) {
    const char *text = getenv("SLOW_FSYNC_MICROSECONDS");
    long microseconds = text ? atol(text) : 0;
    delay = (struct timespec){.tv_sec = microseconds / 1000000, .tv_nsec = microseconds % 1000000 * 1000};
}

int fsync(int fd) {
    (void)fd;
    struct timespec left = delay;
    while (nanosleep(&left, &left) != 0 && errno == EINTR) continue;
    return 0;
}

int fdatasync(int fd) { return fsync(fd); }
