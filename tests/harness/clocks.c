/* For LD_PRELOAD: the wall clock is ahead by the seconds in the file $ZKD_TEST_CLOCK, a native
 * 64-bit integer. See preloads.py. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <semaphore.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static int (*real_clock)(clockid_t, struct timespec *);
static int (*real_wait)(sem_t *, const struct timespec *);
static const volatile int64_t *ahead;

__attribute__((constructor)) static void begin(void)
{
    if (ahead)
        return;
    const char *path = getenv("ZKD_TEST_CLOCK");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    void *mapped = mmap(NULL, sizeof *ahead, PROT_READ, MAP_SHARED, file, 0);
    real_clock = dlsym(RTLD_NEXT, "clock_gettime");
    real_wait = dlsym(RTLD_NEXT, "sem_timedwait");
    if (mapped == MAP_FAILED || !real_clock || !real_wait)
        abort();
    close(file);
    ahead = mapped;
}

int clock_gettime(clockid_t clock, struct timespec *now)
{
    begin(); /* another library's constructor may come first */
    int status = real_clock(clock, now);
    if (!status && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE))
        now->tv_sec += *ahead;
    return status;
}

int gettimeofday(struct timeval *restrict now, void *restrict zone)
{
    struct timespec exact;
    int status = clock_gettime(CLOCK_REALTIME, &exact);
    (void)zone;
    TIMESPEC_TO_TIMEVAL(now, &exact);
    return status;
}

time_t time(time_t *also)
{
    struct timespec exact;
    clock_gettime(CLOCK_REALTIME, &exact);
    if (also)
        *also = exact.tv_sec;
    return exact.tv_sec;
}

/* The deadline is a time of the wall clock, so the kernel would follow a jump during the wait.
 * This function notices one within a second. A Python without sem_clockwait waits for locks so. */
int sem_timedwait(sem_t *restrict semaphore, const struct timespec *restrict deadline)
{
    begin();
    for (;;) {
        int64_t offset = *ahead;
        struct timespec step, end = {deadline->tv_sec - offset, deadline->tv_nsec};
        real_clock(CLOCK_REALTIME, &step);
        bool is_last = end.tv_sec <= step.tv_sec++;
        if (!real_wait(semaphore, is_last ? &end : &step))
            return 0;
        if (errno != ETIMEDOUT || (is_last && offset == *ahead))
            return -1;
    }
}
