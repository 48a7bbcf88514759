/* A FUSE server for one file, which answers each read after a delay. Any number of reads wait at
 * the same time. Writes and syncs are answered at once. The server exits when the mount is gone.
 *
 *     slow_disk FUSE_DESCRIPTOR IMAGE_DESCRIPTOR DELAY_NS
 */
#define _GNU_SOURCE
#include <errno.h>
#include <linux/fuse.h>
#include <poll.h>
#include <sched.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum { WAITING_MAX = 1024, PAGES_MAX = 256, PAGE = 4096, NS = 1000000000, SLACK_NS = 20000 };
/* While MANY reads wait, the server wakes only every TICK_NS, because wake-ups are its main cost. */
enum { MANY = 4, TICK_NS = 100000 };

static int fuse, image;
static int64_t size, delay_ns;
/* All delays are equal, so this ring is in the order of the answers. */
static struct waiting { uint64_t unique, offset, size; int64_t due_ns; } ring[WAITING_MAX];
static unsigned first, end;

static int64_t now_ns(void)
{
	struct timespec now;
	clock_gettime(CLOCK_MONOTONIC, &now);
	return (int64_t)now.tv_sec * NS + now.tv_nsec;
}

static void answer(uint64_t unique, int error, void *body, size_t length)
{
	struct fuse_out_header head = { sizeof head + length, -error, unique };
	struct iovec parts[] = { { &head, sizeof head }, { body, length } };
	if (writev(fuse, parts, 2) < 0 && errno != ENOENT)   /* ENOENT: nobody waits any more */
		exit(1);
}

static void handle(const struct fuse_in_header *head)
{
	const void *body = head + 1;
	switch (head->opcode) {
	case FUSE_INIT: {
		struct fuse_init_out out = {
			.major = FUSE_KERNEL_VERSION, .minor = FUSE_KERNEL_MINOR_VERSION,
			.flags = FUSE_ASYNC_READ | FUSE_ASYNC_DIO | FUSE_BIG_WRITES | FUSE_MAX_PAGES,
			.max_background = WAITING_MAX / 2, .congestion_threshold = WAITING_MAX / 2,
			.max_write = PAGES_MAX * PAGE, .max_pages = PAGES_MAX,
		};
		return answer(head->unique, 0, &out, sizeof out);
	}
	case FUSE_GETATTR: {
		struct fuse_attr_out out = { .attr_valid = 86400, .attr = {
			.ino = FUSE_ROOT_ID, .size = size, .mode = S_IFREG | 0600, .nlink = 1 } };
		return answer(head->unique, 0, &out, sizeof out);
	}
	case FUSE_OPEN: {
		struct fuse_open_out out = { 0 };
		return answer(head->unique, 0, &out, sizeof out);
	}
	case FUSE_READ: {
		const struct fuse_read_in *in = body;
		ring[end++ % WAITING_MAX] =
			(struct waiting){ head->unique, in->offset, in->size, now_ns() + delay_ns };
		return;
	}
	case FUSE_WRITE: {
		const struct fuse_write_in *in = body;
		struct fuse_write_out out = { .size = in->size };
		if (pwrite(image, in + 1, in->size, in->offset) != in->size)
			return answer(head->unique, EIO, NULL, 0);
		return answer(head->unique, 0, &out, sizeof out);
	}
	case FUSE_FORGET: case FUSE_BATCH_FORGET: case FUSE_INTERRUPT:
		return;
	default:   /* for a sync or a close, the kernel takes this as a success */
		return answer(head->unique, ENOSYS, NULL, 0);
	}
}

int main(int count, char **words)
{
	static union { struct fuse_in_header head; char bytes[(PAGES_MAX + 1) * PAGE]; } request;
	if (count != 4)
		return 2;
	fuse = atoi(words[1]), image = atoi(words[2]), delay_ns = atoll(words[3]);
	size = lseek(image, 0, SEEK_END);
	char *content = mmap(NULL, size, PROT_READ, MAP_SHARED, image, 0);
	if (content == MAP_FAILED)
		return 1;
	/* A real disk does not wait for a free core. */
	if (sched_setscheduler(0, SCHED_FIFO, &(struct sched_param){ .sched_priority = 1 }))
		setpriority(PRIO_PROCESS, 0, -20);
	prctl(PR_SET_TIMERSLACK, SLACK_NS);
	for (;;) {
		int64_t wait_ns = 0;
		for (; first != end; first++) {
			struct waiting *next = &ring[first % WAITING_MAX];
			if ((wait_ns = next->due_ns - now_ns()) > 0)
				break;
			answer(next->unique, 0, content + next->offset, next->size);
		}
		if (read(fuse, &request, sizeof request) > 0) {
			handle(&request.head);
		} else if (errno == EAGAIN && end - first >= MANY) {
			nanosleep(&(struct timespec){ 0, TICK_NS }, NULL);
		} else if (errno == EAGAIN) {
			struct timespec wait = { wait_ns / NS, wait_ns % NS };
			ppoll(&(struct pollfd){ fuse, POLLIN, 0 }, 1, first == end ? NULL : &wait, NULL);
		} else if (errno != EINTR && errno != ENOENT) {
			return errno != ENODEV;
		}
	}
}
