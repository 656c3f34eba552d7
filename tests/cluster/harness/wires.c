// Makes a process connect to the proxies of wires.rs from the address $WIRE_SOURCE, through LD_PRELOAD.

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

int connect(int socket, const struct sockaddr *target, socklen_t length) {
    const char *source = getenv("WIRE_SOURCE");
    const struct sockaddr_in *proxy = (const struct sockaddr_in *)target;
    if (source && target->sa_family == AF_INET && proxy->sin_addr.s_addr == htonl(INADDR_LOOPBACK)) {
        struct sockaddr_in own = {.sin_family = AF_INET, .sin_addr.s_addr = inet_addr(source)};
        // This fails only for a socket that is already bound, which the proxy then rejects.
        bind(socket, (struct sockaddr *)&own, sizeof own);
    }
    return syscall(SYS_connect, socket, target, length);
}
