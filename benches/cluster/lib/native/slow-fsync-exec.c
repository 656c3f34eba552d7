// Runs a command whose fsync and fdatasync system calls only sleep. Go programs such as etcd make system calls without
// libc, so slow-fsync.c has no effect on them. This program uses seccomp notifications instead, which require Linux 5.0.
//
//   slow-fsync-exec MICROSECONDS COMMAND...
//
// The command replaces this process. A child process responds to the system calls, and exits when the command exits.

#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

// The number of calls that can sleep concurrently. etcd syncs its log and its database from different threads.
#define RESPONDER_THREADS 4

static int listener;
static useconds_t delay_us;

// Returns the descriptor that receives the sync calls of this process and its descendants.
static int intercept_syncs(void) {
    struct sock_filter instructions[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {.len = sizeof instructions / sizeof *instructions, .filter = instructions};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)) err(1, "cannot set no_new_privs");
    int descriptor = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &filter);
    if (descriptor < 0) err(1, "cannot install the seccomp filter");
    return descriptor;
}

static void *respond_to_syncs(void *unused) {
    for (;;) {
        struct seccomp_notif call = {0};
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call)) {
            // ENOENT means that a signal interrupted the caller, which then repeats the call.
            if (errno == EINTR || errno == ENOENT) continue;
            err(1, "cannot receive a seccomp notification");
        }
        usleep(delay_us);
        struct seccomp_notif_resp success = {.id = call.id};
        ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &success);
    }
    return unused;
}

static void run_responder(pid_t command) {
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() != command) exit(0);
    for (int count = 0; count < RESPONDER_THREADS; count++) {
        pthread_t thread;
        if ((errno = pthread_create(&thread, NULL, respond_to_syncs, NULL))) err(1, "cannot start a thread");
    }
    for (;;) pause();
}

int main(int argc, char **argv) {
    if (argc < 3) errx(2, "usage: slow-fsync-exec MICROSECONDS COMMAND...");
    delay_us = atol(argv[1]);
    listener = intercept_syncs();
    pid_t command = getpid();
    pid_t responder = fork();
    if (responder < 0) err(1, "cannot fork");
    if (responder == 0) run_responder(command);
    execvp(argv[2], argv + 2);
    err(1, "cannot run %s", argv[2]);
}
