/* Preloaded into a server: writes the name of each file that was synced to the file that ZKD_SYNCS
 * names, one a line, after the sync has succeeded. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static int synced(const char *call, int fd)
{
	int (*real)(int) = (int (*)(int))dlsym(RTLD_NEXT, call);
	int failed = real(fd);
	const char *target = getenv("ZKD_SYNCS");
	char link[64], name[4096];
	if (failed || !target)
		return failed;
	snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
	ssize_t length = readlink(link, name, sizeof name - 1);
	int out = open(target, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
	if (length > 0 && out >= 0) {
		name[length] = '\n';
		if (write(out, name, (size_t)length + 1) != length + 1)
			abort();
	}
	if (out >= 0)
		close(out);
	return failed;
}

int fsync(int fd) { return synced("fsync", fd); }
int fdatasync(int fd) { return synced("fdatasync", fd); }
