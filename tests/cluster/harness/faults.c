// Injects faults into a node through LD_PRELOAD. Each file in the directory $FAULTS enables one fault:
//
//   jump     the wall clock is offset by the seconds in the file
//   hang     syncing a file or writing the node's log blocks until the control file is deleted
//   slow     syncing a file takes longer by the milliseconds in the file
//   full     all writes fail because the disk is full
//   space    the file system reports this many free bytes
//   size     with `BYTES DIRECTORY`, the file system reports this size, and that it holds only this directory
//   hosts    overrides name resolution, with lines of the form `NAME ADDRESS`
//   forget   synced data is copied to the directory `durable`, and a power failure discards the rest (power.rs)
//
// The library does not require root, and affects only the node that is started with this $FAULTS.

#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// Uses system calls, because the C functions of these names are replaced below.
static int told(const char *name, char *text, size_t size) {
    char path[512];
    const char *directory = getenv("FAULTS");
    if (!directory) return 0;
    snprintf(path, sizeof path, "%s/%s", directory, name);
    int file = syscall(SYS_openat, AT_FDCWD, path, O_RDONLY | O_CLOEXEC);
    if (file < 0) return 0;
    long length = syscall(SYS_read, file, text, size - 1);
    text[length < 0 ? 0 : length] = 0;
    syscall(SYS_close, file);
    return 1;
}

static int fault(const char *name, long long *number) {
    char text[32];
    if (!told(name, text, sizeof text)) return 0;
    if (number) *number = atoll(text);
    return 1;
}

#ifdef CACHED_JUMP
// A busy node reads the clock too often for system calls. This uses the vDSO, and reads the file ten times per second.
static int (*vdso_clock)(clockid_t, struct timespec *);

__attribute__((constructor)) static void find_vdso_clock(void) { vdso_clock = dlsym(RTLD_NEXT, "clock_gettime"); }

int clock_gettime(clockid_t clock, struct timespec *now) {
    static _Atomic long long read_at, jump;
    int result = vdso_clock ? vdso_clock(clock, now) : syscall(SYS_clock_gettime, clock, now);
    if (clock != CLOCK_REALTIME) return result;

    long long tenths = now->tv_sec * 10LL + now->tv_nsec / 100000000, seconds = 0;
    if (read_at != tenths) {
        fault("jump", &seconds);
        jump = seconds;
        read_at = tenths;
    }
    now->tv_sec += jump;
    return result;
}
#else
int clock_gettime(clockid_t clock, struct timespec *now) {
    long long seconds = 0;
    int result = syscall(SYS_clock_gettime, clock, now);
    if (clock == CLOCK_REALTIME && fault("jump", &seconds)) now->tv_sec += seconds;
    return result;
}
#endif

static void wait_for_disk(void) {
    long long ms = 0;
    if (fault("slow", &ms)) usleep(ms * 1000);
    while (fault("hang", NULL)) usleep(10000);
}

// Names the durable copy of a file. The inode number is not enough because it can be reused. Returns false for a missing file.
static int kept_name(int directory, const char *path, char *name, size_t size) {
    struct statx is;
    if (statx(directory, path, AT_EMPTY_PATH | AT_SYMLINK_NOFOLLOW, STATX_TYPE | STATX_INO | STATX_BTIME, &is)) return 0;
    char kind = S_ISDIR(is.stx_mode) ? 'd' : S_ISSOCK(is.stx_mode) ? 's' : 'f';
    snprintf(name, size, "%c%llu-%lld-%u", kind, (unsigned long long)is.stx_ino, (long long)is.stx_btime.tv_sec,
             is.stx_btime.tv_nsec);
    return 1;
}

// Copies a directory's entries or a file's contents.
static int keep(int file, int result) {
    char name[64], entry[64], path[512], written[600], self[64];
    if (result || !fault("forget", NULL) || !kept_name(file, "", name, sizeof name)) return result;
    snprintf(path, sizeof path, "%s/durable/%s", getenv("FAULTS"), name);
    snprintf(written, sizeof written, "%s.%d", path, gettid());
    int out = open(written, O_CREAT | O_TRUNC | O_WRONLY | O_CLOEXEC, 0600);
    // The descriptor may be write-only, or its file may have been deleted.
    snprintf(self, sizeof self, "/proc/self/fd/%d", file);
    int in = open(self, O_RDONLY | O_CLOEXEC);
    if (out < 0 || in < 0) abort();
    if (name[0] == 'd') {
        DIR *directory = fdopendir(in);
        for (struct dirent *next; (next = readdir(directory));)
            if (strcmp(next->d_name, ".") && strcmp(next->d_name, "..") && kept_name(in, next->d_name, entry, sizeof entry))
                dprintf(out, "%s %s\n", entry, next->d_name);
        closedir(directory);
    } else {
        while (sendfile(out, in, NULL, 1 << 30) > 0) {}
        close(in);
    }
    close(out);
    if (rename(written, path)) abort();
    return result;
}

int fdatasync(int file) {
    wait_for_disk();
    return keep(file, syscall(SYS_fdatasync, file));
}

int fsync(int file) {
    wait_for_disk();
    return keep(file, syscall(SYS_fsync, file));
}

// Standard output and standard error stay writable, so that the test can read the node's log.
static int is_full(int file) {
    struct stat what;
    return file > 2 && fault("full", NULL) && fstat(file, &what) == 0 && S_ISREG(what.st_mode);
}

ssize_t write(int file, const void *bytes, size_t count) {
    while (file == STDERR_FILENO && fault("hang", NULL)) usleep(10000);
    if (!is_full(file)) return syscall(SYS_write, file, bytes, count);
    errno = ENOSPC;
    return -1;
}

ssize_t pwrite64(int file, const void *bytes, size_t count, off_t offset) {
    if (!is_full(file)) return syscall(SYS_pwrite64, file, bytes, count, offset);
    errno = ENOSPC;
    return -1;
}

static _Thread_local long long used_bytes;

static int add_blocks(const char *path, const struct stat *what, int kind, struct FTW *position) {
    if (kind != FTW_NS) used_bytes += what->st_blocks * 512;
    return 0;
}

static int small_disk(long long *size, long long *free_bytes) {
    char text[512], *directory;
    if (!told("size", text, sizeof text)) return 0;
    *size = strtoll(text, &directory, 10);
    // The walk fails if the node removes a directory meanwhile.
    do used_bytes = 0;
    while (nftw(directory + 1, add_blocks, 16, FTW_PHYS) && errno == ENOENT && access(directory + 1, F_OK) == 0);
    *free_bytes = *size > used_bytes ? *size - used_bytes : 0;
    return 1;
}

#define STATVFS(name, type)                                                                                  \
    int name(const char *path, struct type *space) {                                                         \
        long long bytes = 0, size = 0;                                                                       \
        int (*next)(const char *, struct type *) = dlsym(RTLD_NEXT, #name);                                  \
        int result = next(path, space);                                                                      \
        if (result == 0 && fault("space", &bytes)) space->f_bavail = space->f_bfree = bytes / space->f_frsize; \
        if (result == 0 && small_disk(&size, &bytes)) {                                                      \
            space->f_blocks = size / space->f_frsize;                                                        \
            space->f_bavail = space->f_bfree = bytes / space->f_frsize;                                      \
        }                                                                                                    \
        return result;                                                                                       \
    }
STATVFS(statvfs, statvfs)
STATVFS(statvfs64, statvfs64)

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    int (*next)(const char *, const char *, const struct addrinfo *, struct addrinfo **) =
        dlsym(RTLD_NEXT, "getaddrinfo");
    char text[512], *rest = text, *line;
    if (name && told("hosts", text, sizeof text)) {
        while ((line = strsep(&rest, "\n"))) {
            char *known = strsep(&line, " ");
            if (line && strcmp(known, name) == 0) return next(line, service, hints, found);
        }
    }
    return next(name, service, hints, found);
}
