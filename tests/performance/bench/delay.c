/* delay: forwards TCP connections on loopback, and passes their bytes on late.
 *
 *   delay ENTRANCE:TARGET...    pairs of ports
 *
 * Each line of the input sets the delay of one direction, in microseconds, and is echoed once it
 * applies. The program ends with its input. Each direction of a connection has a thread.
 *
 * The delay begins at the kernel's timestamp of the arrival (SO_TIMESTAMPNS in socket(7)), so it
 * does not include the time that a thread needs to wake up. Timers are set early by their median
 * lateness.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

enum { NS = 1000000000, EARLY_STEP_NS = 2000, EARLY_MAX_NS = 300000 };
enum { PIECE_BYTES = 256 << 10, QUEUE_BYTES = 16 << 20, DIALS = 200, DIAL_PAUSE_US = 5000 };

static _Atomic int64_t delay_ns, early_ns;

struct route { int listener, target; };
struct direction { int from, to; };
struct piece { struct piece *next; int64_t due; size_t size; char bytes[]; };   /* size 0: the end */

static void require(bool done, const char *what)
{
	if (!done) {
		perror(what);
		exit(2);
	}
}

static int64_t ns_of(struct timespec t)
{
	return (int64_t)t.tv_sec * NS + t.tv_nsec;
}

static int64_t now_ns(clockid_t clock)
{
	struct timespec t;
	clock_gettime(clock, &t);
	return ns_of(t);
}

static struct piece *receive(int from, char *buffer)
{
	union { struct cmsghdr head; char room[CMSG_SPACE(sizeof(struct timespec))]; } control;
	struct iovec into = { buffer, PIECE_BYTES };
	struct msghdr message = { .msg_iov = &into, .msg_iovlen = 1, .msg_control = &control,
		.msg_controllen = sizeof control };
	ssize_t n = recvmsg(from, &message, 0);
	size_t size = n > 0 ? (size_t)n : 0;
	struct piece *p = malloc(sizeof *p + size);
	require(p, "malloc");
	*p = (struct piece){ .due = now_ns(CLOCK_MONOTONIC) + delay_ns, .size = size };
	if (size && CMSG_FIRSTHDR(&message)) {
		struct timespec arrived;
		memcpy(&arrived, CMSG_DATA(&control.head), sizeof arrived);
		p->due -= now_ns(CLOCK_REALTIME) - ns_of(arrived);
	}
	memcpy(p->bytes, buffer, size);
	return p;
}

/* A step toward the median lateness, after the timer for `due` has expired. */
static void learn_lateness(int64_t due)
{
	int64_t early = early_ns + (now_ns(CLOCK_MONOTONIC) > due ? EARLY_STEP_NS : -EARLY_STEP_NS);
	if (early >= 0 && early <= EARLY_MAX_NS)
		early_ns = early;
}

/* Pass one direction on until its end has been delivered. Bytes for a closed socket are dropped. */
static void *pass(void *argument)
{
	const struct direction *d = argument;
	struct piece *first = NULL, *last = NULL;
	char buffer[PIECE_BYTES];
	size_t queued = 0;
	for (bool open = true; open || first;) {
		int64_t left = first ? first->due - early_ns - now_ns(CLOCK_MONOTONIC) : 0;
		if (!first || left > 0) {
			struct timespec wait = { left / NS, left % NS };
			struct pollfd input = { open && queued < QUEUE_BYTES ? d->from : -1, POLLIN, 0 };
			if (ppoll(&input, 1, first ? &wait : NULL, NULL)) {
				if (input.revents) {
					struct piece *p = receive(d->from, buffer);
					last = *(first ? &last->next : &first) = p;
					queued += p->size;
					open = p->size;
				}
				continue;
			}
			learn_lateness(first->due);
		}
		struct piece *p = first;
		if (!p->size)
			shutdown(d->to, SHUT_WR);
		else if (send(d->to, p->bytes, p->size, MSG_NOSIGNAL) < 0)
			shutdown(d->from, SHUT_RDWR);
		first = p->next;
		queued -= p->size;
		free(p);
	}
	return NULL;
}

static int new_socket(void)
{
	int fd = socket(AF_INET, SOCK_STREAM, 0), one = 1;
	require(fd >= 0, "socket");
	setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one);
	setsockopt(fd, SOL_SOCKET, SO_TIMESTAMPNS, &one, sizeof one);
	setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);   /* accepted sockets inherit */
	return fd;
}

static struct sockaddr_in loopback(int port)
{
	return (struct sockaddr_in){ .sin_family = AF_INET, .sin_port = htons((uint16_t)port),
		.sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
}

/* A closed port is dialed again, as a server would: the caller cannot see that it is not open yet. */
static int dial(int port)
{
	struct sockaddr_in address = loopback(port);
	for (int i = 0; i < DIALS; i++) {
		int fd = new_socket();
		if (!connect(fd, (struct sockaddr *)&address, sizeof address))
			return fd;
		close(fd);
		usleep(DIAL_PAUSE_US);
	}
	return -1;
}

static pthread_t start(void *(*work)(void *), void *argument)
{
	pthread_t thread;
	require(!pthread_create(&thread, NULL, work, argument), "pthread_create");
	return thread;
}

/* Accept one connection and serve it. A new thread awaits the next one. */
static void *serve(void *argument)
{
	const struct route *route = argument;
	int caller = accept(route->listener, NULL, NULL);
	require(caller >= 0, "accept");
	pthread_detach(start(serve, argument));
	int target = dial(route->target);
	if (target >= 0) {
		struct direction forth = { caller, target }, back = { target, caller };
		pthread_t answers = start(pass, &back);
		pass(&forth);
		pthread_join(answers, NULL);
		close(target);
	}
	close(caller);
	return NULL;
}

int main(int argc, char **argv)
{
	/* A network is on time however busy the servers are. Without the privilege, timers vary more. */
	sched_setscheduler(0, SCHED_FIFO, &(struct sched_param){ .sched_priority = 1 });
	prctl(PR_SET_TIMERSLACK, 1ul);
	struct route *routes = calloc((size_t)argc, sizeof *routes);
	require(routes, "calloc");
	for (int i = 1, entrance; i < argc; i++) {
		require(sscanf(argv[i], "%d:%d", &entrance, &routes[i].target) == 2, "ENTRANCE:TARGET");
		struct sockaddr_in address = loopback(entrance);
		int fd = routes[i].listener = new_socket();
		require(!bind(fd, (struct sockaddr *)&address, sizeof address) && !listen(fd, 64), argv[i]);
		pthread_detach(start(serve, &routes[i]));
	}
	for (long us; scanf("%ld", &us) == 1; fflush(stdout)) {
		delay_ns = us * 1000;
		printf("%ld\n", us);
	}
	return 0;
}
