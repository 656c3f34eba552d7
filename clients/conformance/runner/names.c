// Replaces the C library's resolver in a driver, so that a scenario controls name lookups without privileges.
//
// A name that ends in ".test" resolves to the addresses in the file of that name in $CONFORMANCE_NAMES, in order. While that
// directory contains a file named "stalled", such a lookup hangs.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <limits.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define STALL_POLL_MICROSECONDS 20000

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **result) {
    __typeof__(getaddrinfo) *original = dlsym(RTLD_NEXT, "getaddrinfo");
    const char *directory = getenv("CONFORMANCE_NAMES");
    const char *suffix = name ? strrchr(name, '.') : NULL;
    if (!directory || !suffix || strcmp(suffix, ".test") != 0 || (hints && (hints->ai_flags & AI_NUMERICHOST))) {
        return original(name, service, hints, result);
    }

    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/stalled", directory);
    while (access(path, F_OK) == 0) usleep(STALL_POLL_MICROSECONDS);

    snprintf(path, sizeof path, "%s/%s", directory, name);
    FILE *file = fopen(path, "re");
    if (!file) return EAI_NONAME;
    // AI_ADDRCONFIG would reject loopback addresses on a machine without a network.
    struct addrinfo numeric = hints ? *hints : (struct addrinfo){0};
    numeric.ai_flags = AI_NUMERICHOST;
    // The C library frees a list entry by entry, so the results for all addresses can be joined.
    struct addrinfo **end = result;
    *end = NULL;
    char address[64];
    while (fscanf(file, "%63s", address) == 1) {
        if (original(address, service, &numeric, end) != 0) *end = NULL;
        while (*end) end = &(*end)->ai_next;
    }
    fclose(file);
    return *result ? 0 : EAI_NONAME;
}
