/* For LD_PRELOAD: a full volume looks like an exhausted quota. Writes fail with EDQUOT instead of
 * ENOSPC, and statvfs shows 8 GiB more than the volume has. See preloads.py. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <sys/statvfs.h>
#include <sys/uio.h>
#include <unistd.h>

#define HIDDEN_BYTES (8ULL << 30)
#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

static ssize_t as_quota(ssize_t result)
{
    if (result < 0 && errno == ENOSPC)
        errno = EDQUOT;
    return result;
}

ssize_t write(int fd, const void *data, size_t size)
{
    return as_quota(REAL(write)(fd, data, size));
}

ssize_t pwrite64(int fd, const void *data, size_t size, off64_t at)
{
    return as_quota(REAL(pwrite64)(fd, data, size, at));
}

ssize_t pwritev64(int fd, const struct iovec *parts, int count, off64_t at)
{
    return as_quota(REAL(pwritev64)(fd, parts, count, at));
}

ssize_t pwritev64v2(int fd, const struct iovec *parts, int count, off64_t at, int flags)
{
    return as_quota(REAL(pwritev64v2)(fd, parts, count, at, flags));
}

int posix_fallocate64(int fd, off64_t at, off64_t size)
{
    int error = REAL(posix_fallocate64)(fd, at, size);
    return error == ENOSPC ? EDQUOT : error;
}

int statvfs64(const char *path, struct statvfs64 *volume)
{
    if (REAL(statvfs64)(path, volume))
        return -1;
    fsblkcnt64_t hidden = HIDDEN_BYTES / volume->f_frsize;
    volume->f_blocks += hidden;
    volume->f_bfree += hidden;
    volume->f_bavail += hidden;
    return 0;
}
