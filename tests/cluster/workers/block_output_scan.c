/* A preloaded library that blocks forever when the process lists `$SCAN_DIRECTORY` or a directory below it. The library
 * first creates the file `$SCAN_BLOCKED`, so that a test can wait for the blocked call. */

#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

DIR *opendir(const char *path) {
    const char *output = getenv("SCAN_DIRECTORY"), *marker = getenv("SCAN_BLOCKED");
    if (output && marker && strncmp(path, output, strlen(output)) == 0) {
        close(creat(marker, 0600));
        for (;;) pause();
    }
    DIR *(*real_opendir)(const char *) = dlsym(RTLD_NEXT, "opendir");
    return real_opendir(path);
}
