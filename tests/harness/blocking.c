/* A name service that never answers, and a guard against calls that block. See preloads.py. */

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <grp.h>
#include <netdb.h>
#include <poll.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

/* The process in which this thread runs an event loop. A child inherits the variable. */
static __thread pid_t loop_of;

static void refuse(const char *call, const char *subject, const char *where) {
    dprintf(2, "blocking call: %s(%s) %s\n", call, subject, where);
    setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0});
    abort();
}

static int holds_gil(void) {
    int (*check)(void) = dlsym(RTLD_DEFAULT, "PyGILState_Check");
    return check && check();
}

static void guard(const char *call, const char *subject) {
    if (loop_of == getpid()) refuse(call, subject, "in an event loop");
}

static void never_answer(const char *call, const char *subject) {
    guard(call, subject);
    if (gettid() == getpid()) refuse(call, subject, "in the main thread");
    if (holds_gil()) refuse(call, subject, "with the GIL held");
    dprintf(2, "no answer to %s(%s)\n", call, subject);
    for (;;) pause();
}

/* Event loops */

void mark_event_loop(void) { loop_of = getpid(); }

int epoll_wait(int fd, struct epoll_event *events, int count, int ms) {
    if (gettid() == getpid()) mark_event_loop();
    return REAL(epoll_wait)(fd, events, count, ms);
}

int epoll_pwait(int fd, struct epoll_event *events, int count, int ms, const sigset_t *mask) {
    if (gettid() == getpid()) mark_event_loop();
    return REAL(epoll_pwait)(fd, events, count, ms, mask);
}

/* Calls that an event loop must not make */

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *t, struct timespec *left) {
    guard("sleep", "");
    return REAL(clock_nanosleep)(clock, flags, t, left);
}

int poll(struct pollfd *fds, nfds_t count, int ms) { /* how Python waits for a socket or a pipe */
    /* The log waits once for a reader of standard output or error. */
    if (ms && count && fds[0].fd > 2) guard("poll", "");
    return REAL(poll)(fds, count, ms);
}

int connect(int fd, const struct sockaddr *address, socklen_t size) {
    if (address->sa_family != AF_UNIX && !(fcntl(fd, F_GETFL) & O_NONBLOCK)) guard("connect", "");
    return REAL(connect)(fd, address, size);
}

pid_t waitpid(pid_t pid, int *status, int options) {
    if (!(options & WNOHANG)) guard("waitpid", "");
    return REAL(waitpid)(pid, status, options);
}

int system(const char *command) {
    guard("system", command);
    return REAL(system)(command);
}

/* The name service */

int getaddrinfo(const char *host, const char *port, const struct addrinfo *hints,
                struct addrinfo **found) {
    struct addrinfo numeric = hints ? *hints : (struct addrinfo){0};
    numeric.ai_flags |= AI_NUMERICHOST;
    struct in6_addr parsed;
    int is_name = host && !inet_pton(AF_INET, host, &parsed) && !strchr(host, ':');
    if (is_name && !(hints && hints->ai_flags & AI_NUMERICHOST)) never_answer("getaddrinfo", host);
    return REAL(getaddrinfo)(host, port, &numeric, found);
}

int getnameinfo(const struct sockaddr *address, socklen_t size, char *host, socklen_t host_size,
                char *port, socklen_t port_size, int flags) {
    if (host && !(flags & NI_NUMERICHOST)) never_answer("getnameinfo", "");
    return REAL(getnameinfo)(address, size, host, host_size, port, port_size, flags);
}

#define SILENT(name, argument, subject)                  \
    void silent_##name(argument) __asm__(#name);         \
    void silent_##name(argument) { never_answer(#name, subject); }

SILENT(gethostbyname, const char *name, name)
SILENT(gethostbyname_r, const char *name, name)
SILENT(gethostbyaddr, void, "")
SILENT(gethostbyaddr_r, void, "")
SILENT(getpwnam, const char *name, name)
SILENT(getpwnam_r, const char *name, name)
SILENT(getpwuid, void, "")
SILENT(getpwuid_r, void, "")
SILENT(getgrnam, const char *name, name)
SILENT(getgrnam_r, const char *name, name)
SILENT(getgrgid, void, "")
SILENT(getgrgid_r, void, "")
SILENT(getgrouplist, const char *name, name)
