/* Preloaded into a process: announces each sync, rename, link and removal to the Unix socket that
 * ZKD_FILE_STEPS names, and waits for a byte. The connection is closed when the call has returned.
 * See file_steps.py. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

static int announce(const char *call, const char *path)
{
	struct sockaddr_un address = {.sun_family = AF_UNIX};
	const char *name = getenv("ZKD_FILE_STEPS");
	char text[4200];
	if (!name)
		return -1;
	snprintf(address.sun_path, sizeof address.sun_path, "%s", name);
	int length = snprintf(text, sizeof text, "%s %.4096s", call, path);
	int test = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);
	if (!connect(test, (struct sockaddr *)&address, sizeof address) &&
	    send(test, text, length, MSG_NOSIGNAL) == length)
		while (read(test, text, 1) < 0 && errno == EINTR)
			;
	return test;
}

static int finish(int test, int result)
{
	int error = errno;
	if (test >= 0) {
		shutdown(test, SHUT_RDWR); /* a fork may have the descriptor too */
		close(test);
	}
	errno = error;
	return result;
}

static const char *path_of(int fd)
{
	static __thread char path[4096];
	char link[64];
	snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
	ssize_t length = readlink(link, path, sizeof path - 1);
	path[length < 0 ? 0 : length] = 0;
	return path;
}

#define STEP(call, parameters, arguments, path)                                                    \
	int call parameters                                                                        \
	{                                                                                          \
		int(*real) parameters = dlsym(RTLD_NEXT, #call);                                   \
		int test = announce(#call, path);                                                  \
		return finish(test, real arguments);                                               \
	}

STEP(fsync, (int fd), (fd), path_of(fd))
STEP(fdatasync, (int fd), (fd), path_of(fd))
STEP(rename, (const char *from, const char *to), (from, to), to)
STEP(linkat, (int from_fd, const char *from, int to_fd, const char *to, int flags),
     (from_fd, from, to_fd, to, flags), to)
STEP(unlink, (const char *path), (path), path)
