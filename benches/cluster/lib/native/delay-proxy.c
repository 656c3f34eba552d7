// A loopback TCP proxy that delays the bytes in each direction, as a long link does. It does not limit the bandwidth, and
// it does not delay the TCP handshake. The proxy exits when its parent exits.
//
//   delay-proxy ONE_WAY_MICROSECONDS LISTEN_PORT:TARGET_PORT...
//
// Each direction of a connection has its own thread, so a receiver that stops reading cannot delay other connections.

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/queue.h>
#include <time.h>
#include <unistd.h>

#define NS_PER_SECOND 1000000000
#define READ_BYTES 65536

// The result of one read. An empty segment marks the end of the stream.
struct segment {
    STAILQ_ENTRY(segment) link;
    int64_t due_ns;
    size_t size;
    char bytes[];
};

// One direction of a connection. The direction owns both descriptors.
struct direction {
    int source;
    int destination;
    bool has_source_ended;
    STAILQ_HEAD(, segment) in_transit;
};

struct route {
    int listener;
    uint16_t target_port;
};

static int64_t delay_ns;

static int64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * NS_PER_SECOND + now.tv_nsec;
}

static void *allocate(size_t size) {
    void *memory = calloc(1, size);
    if (!memory) err(1, "cannot allocate memory");
    return memory;
}

static void start_thread(void *(*run)(void *), void *argument) {
    pthread_t thread;
    if ((errno = pthread_create(&thread, NULL, run, argument))) err(1, "cannot start a thread");
    pthread_detach(thread);
}

static struct sockaddr_in loopback(uint16_t port) {
    return (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
}

// Waits until the source is readable or the oldest segment is due, and returns whether the source is readable.
static bool wait_for_source(const struct direction *direction) {
    struct pollfd source = {.fd = direction->has_source_ended ? -1 : direction->source, .events = POLLIN};
    const struct segment *oldest = STAILQ_FIRST(&direction->in_transit);
    if (!oldest) return ppoll(&source, 1, NULL, NULL) > 0;
    int64_t left_ns = oldest->due_ns - now_ns();
    if (left_ns <= 0) return false;
    // The timeouts of poll and epoll_wait are whole milliseconds, which is too coarse.
    struct timespec timeout = {.tv_sec = left_ns / NS_PER_SECOND, .tv_nsec = left_ns % NS_PER_SECOND};
    return ppoll(&source, 1, &timeout, NULL) > 0;
}

static void receive_segment(struct direction *direction) {
    char buffer[READ_BYTES];
    int64_t due_ns = now_ns() + delay_ns;
    ssize_t received = read(direction->source, buffer, sizeof buffer);
    size_t size = received > 0 ? (size_t)received : 0;
    struct segment *segment = allocate(sizeof *segment + size);
    segment->due_ns = due_ns;
    segment->size = size;
    memcpy(segment->bytes, buffer, size);
    STAILQ_INSERT_TAIL(&direction->in_transit, segment, link);
    direction->has_source_ended = size == 0;
}

static void deliver_due_segments(struct direction *direction) {
    struct segment *oldest;
    while ((oldest = STAILQ_FIRST(&direction->in_transit)) && oldest->due_ns <= now_ns()) {
        if (oldest->size == 0) {
            shutdown(direction->destination, SHUT_WR);
        } else if (send(direction->destination, oldest->bytes, oldest->size, MSG_NOSIGNAL) != (ssize_t)oldest->size) {
            // The receiver is gone. Closing the source ends both directions.
            shutdown(direction->source, SHUT_RDWR);
        }
        STAILQ_REMOVE_HEAD(&direction->in_transit, link);
        free(oldest);
    }
}

static void *forward(void *argument) {
    struct direction *direction = argument;
    while (!direction->has_source_ended || !STAILQ_EMPTY(&direction->in_transit)) {
        if (wait_for_source(direction)) receive_segment(direction);
        deliver_due_segments(direction);
    }
    close(direction->source);
    close(direction->destination);
    free(direction);
    return NULL;
}

static void start_forwarding(int source, int destination) {
    struct direction *direction = allocate(sizeof *direction);
    direction->source = dup(source);
    direction->destination = dup(destination);
    if (direction->source < 0 || direction->destination < 0) err(1, "cannot duplicate a socket");
    STAILQ_INIT(&direction->in_transit);
    setsockopt(destination, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    start_thread(forward, direction);
}

static void *accept_connections(void *argument) {
    const struct route *route = argument;
    struct sockaddr_in target = loopback(route->target_port);
    for (;;) {
        int client = accept(route->listener, NULL, NULL);
        if (client < 0 && errno == ECONNABORTED) continue;
        if (client < 0) err(1, "cannot accept a connection");
        int server = socket(AF_INET, SOCK_STREAM, 0);
        if (connect(server, (struct sockaddr *)&target, sizeof target) == 0) {
            start_forwarding(client, server);
            start_forwarding(server, client);
        }
        close(client);
        close(server);
    }
    return NULL;
}

static void start_route(const char *ports) {
    struct route *route = allocate(sizeof *route);
    uint16_t listen_port;
    if (sscanf(ports, "%hu:%hu", &listen_port, &route->target_port) != 2) {
        errx(2, "invalid route '%s': expected LISTEN_PORT:TARGET_PORT", ports);
    }
    struct sockaddr_in address = loopback(listen_port);
    route->listener = socket(AF_INET, SOCK_STREAM, 0);
    if (bind(route->listener, (struct sockaddr *)&address, sizeof address) || listen(route->listener, SOMAXCONN)) {
        err(1, "cannot listen on port %hu", listen_port);
    }
    start_thread(accept_connections, route);
}

int main(int argc, char **argv) {
    if (argc < 3) errx(2, "usage: delay-proxy ONE_WAY_MICROSECONDS LISTEN_PORT:TARGET_PORT...");
    delay_ns = atoll(argv[1]) * 1000;
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    // The default timer slack would add up to 50 microseconds to each delay.
    prctl(PR_SET_TIMERSLACK, 1);
    for (int index = 2; index < argc; index++) start_route(argv[index]);
    for (;;) pause();
}
