/* The workload `open` of zkbench.c: requests are sent on a schedule, whatever the replies do.
 *
 * The requests are due at equal intervals, with the writes spread evenly among the reads, and go to
 * the sessions in turn. A latency runs from the time when its request was due, so a stall counts for
 * every request that it delays. All requests that were due in the measured time count, however late
 * their replies are. `delays` has the generator's own part: from the due time to the sending.
 */

static struct { struct histogram reads, writes, delays; uint64_t from; } paced;

static uint64_t paced_rate(void)
{
	return (uint64_t)opt.read_rate + (uint64_t)opt.write_rate;
}

static uint64_t due_within(double seconds)
{
	return (uint64_t)(seconds * (double)paced_rate() + 0.5);
}

static uint64_t due_at(uint64_t start, uint64_t number)
{
	return start + number * NS / paced_rate();
}

/* A session has room for all its requests of the run, so that no request waits for a reply. */
static int paced_depth(void)
{
	return (int)((due_within(opt.warmup) + due_within(opt.seconds)) / (uint64_t)opt.conns) + 1;
}

static void send_paced(uint64_t number, uint64_t due)
{
	struct conn *c = &conns[number % (uint64_t)conn_count];
	if (c->state != READY)   /* its loss was counted as a wrong answer */
		return;
	if (number * (uint64_t)opt.write_rate % paced_rate() < (uint64_t)opt.write_rate)
		make_set(c);
	else
		make_get(c);
	struct pend *p = &c->pend[(c->tail - 1) & (c->ring - 1)];
	p->sent = due;
	p->floor = keys[p->key].mzxid;
	if (due >= paced.from)
		record(&paced.delays, now_ns() - due);
	if (!c->want_out)
		flush(c);
}

static void check_paced(struct conn *c, struct pend *p, int32_t err, struct body *b)
{
	check_rw(c, p, err, b);
	if (p->sent >= paced.from) {
		record(p->op == OP_SET ? &paced.writes : &paced.reads, read_at - p->sent);
		record(&lat, read_at - p->sent);
	}
}

/* Handle the replies that arrive first, or return at `due`. epoll_wait has only milliseconds. */
static void poll_until(uint64_t due)
{
	uint64_t now = now_ns(), left = due > now ? due - now : 0;
	struct timespec wait = { (time_t)(left / NS), (long)(left % NS) };
	struct pollfd any = { .fd = epoll_fd, .events = POLLIN };
	if (ppoll(&any, 1, &wait, NULL) > 0)
		poll_once(0);
}

/* Unlike run_timed, this reads nothing in /proc during the load, because that would delay requests.
 * The CPU times of the window are therefore its share of those of the whole load. */
static struct window run_paced(struct phase *p)
{
	uint64_t first = due_within(opt.warmup), total = first + due_within(opt.seconds), next = 0;
	prctl(PR_SET_TIMERSLACK, 1ul);   /* by default, a timer may be 50 us late */
	load_begin();
	double own = own_cpu_s();
	uint64_t start = now_ns();
	paced.from = due_at(start, first);
	p->from = UINT64_MAX;   /* check_paced counts instead of count_op */
	phase = p;
	while (next < total && !terminated) {
		poll_until(due_at(start, next));
		for (uint64_t now = now_ns(); next < total && due_at(start, next) <= now; next++)
			send_paced(next, due_at(start, next));
	}
	drain();
	own = own_cpu_s() - own;
	load_end();
	double seconds = next > first ? (double)(next - first) / (double)paced_rate() : 0;
	return (struct window){ .seconds = seconds, .after = server_usage(true),
		.own_cpu_s = own * seconds / load.seconds, .server_cpu_s = load.cpu_s * seconds / load.seconds };
}

static void report_paced(void)
{
	const struct histogram *all[] = { &paced.reads, &paced.writes, &paced.delays };
	const char *const names[] = { "reads", "writes", "delays" };
	for (int i = 0; i < 3 && paced.from; i++)
		printf(opt.json ?
			", \"%s\": {\"count\": %llu, \"p50\": %.1f, \"p99\": %.1f, \"p99.9\": %.1f, \"maximum\": %.1f}" :
			"  %s (%llu) us: p50 %.0f  p99 %.0f  p99.9 %.0f  max %.0f\n",
			names[i], (unsigned long long)all[i]->total, quantile_us(all[i], 0.5),
			quantile_us(all[i], 0.99), quantile_us(all[i], 0.999), (double)all[i]->max / 1e3);
}
