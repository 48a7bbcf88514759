/* The workloads of zkbench.c that follow a service registry and a lock.
 *
 * Their znodes are ephemeral children of one parent, which is new in each run. Before the load, the
 * sessions together create --keys of these members, except for the lock. A server may list names in
 * any order, so a listing is checked by the number of its names and the sum of their hashes.
 */

static struct {
	char parent[PATH_MAX_BYTES / 2];
	uint32_t count;              /* of the members that a listing must have now */
	uint64_t names, paths;       /* the sums of their hashes */
	uint32_t holder;             /* lock: the sequence number whose turn it is */
} registry;

static uint64_t hash_of(const void *text, size_t n)
{
	uint64_t hash = n, word = 0;
	for (; n > 8; n -= 8, text = (const char *)text + 8) {
		memcpy(&word, text, 8);
		hash = scrambled(hash ^ word);
	}
	for (word = 0; n--;)
		word = word << 8 | ((const uint8_t *)text)[n];
	return scrambled(hash ^ word);
}

/* Expect a member in listings (`sign` 1), or no longer (-1). */
static void expect_member(uint32_t key, int sign)
{
	const char *path = key_path(key), *name = strrchr(path, '/') + 1;
	registry.count += sign;
	registry.names += sign * hash_of(name, strlen(name));
	registry.paths += sign * hash_of(path, strlen(path));
}

static bool succeeded(const struct pend *p, int32_t err)
{
	if (err)
		wrong(BAD_ERROR, "op %d in %s: %d", p->op, registry.parent, err);
	return !err;
}

static void check_event(struct conn *c, struct body *b, int32_t type, const char *path)
{
	if (take_int(b) != type || take_int(b) != STATE_CONNECTED || !c->armed)
		wrong(BAD_EVENT, "connection %d: not the event of its watch", c->id);
	else
		check_path(b, path);
	c->armed = false;
}

/* list: getChildren2, whose reply Apache ZooKeeper caches. get-ephemerals: of the only session. */
static bool make_listing(struct conn *c)
{
	ask_read(c, OP_CHILDREN2, registry.parent, false);
	return true;
}

static bool make_get_ephemerals(struct conn *c)
{
	ask_path(c, OP_EPHEMERALS, registry.parent);
	return true;
}

static void check_listing(struct conn *c, struct pend *p, int32_t err, struct body *b)
{
	if (!succeeded(p, err))
		return;
	uint64_t sum = 0;
	int32_t n = take_int(b), length;
	for (int32_t i = 0; i < n && !b->short_; i++) {
		const uint8_t *name = take_buffer(b, &length);
		if (!b->short_ && length > 0)
			sum += hash_of(name, (size_t)length);
	}
	if ((uint32_t)n != registry.count || sum != (p->op == OP_EPHEMERALS ? registry.paths : registry.names))
		wrong(BAD_DATA, "connection %d: %d names that are not the %u members", c->id, n, registry.count);
	if (p->op == OP_CHILDREN2 && take_stat(b).children != n)
		wrong(BAD_STAT, "connection %d: numChildren is not %d", c->id, n);
}

/* relist: as in `watch`, connection 0 writes and all others watch. A member joins and leaves in
 * turn. An operation is one watcher's new listing. */
static bool make_relist(struct conn *c)
{
	if (c->id) {
		if (!c->armed)
			ask_read(c, OP_CHILDREN2, registry.parent, true);
		return !c->armed;
	}
	if (!begin_change())
		return false;
	bool joins = registry.count == (uint32_t)opt.keys;
	expect_member((uint32_t)opt.keys, joins ? 1 : -1);
	if (joins)
		ask_create(c, key_path((uint32_t)opt.keys), UINT32_MAX, EPHEMERAL);
	else
		ask_delete(c, key_path((uint32_t)opt.keys));
	return true;
}

static void check_relist(struct conn *c, struct pend *p, int32_t err, struct body *b)
{
	if (c->id) {
		check_listing(c, p, err, b);
		c->armed = true;
		if (c->fired)
			count_op(written_at);
	} else if (succeeded(p, err) && p->op == OP_CREATE)
		check_path(b, key_path((uint32_t)opt.keys));
}

static void event_relist(struct conn *c, struct body *b)
{
	check_event(c, b, EVENT_CHILDREN, registry.parent);
	c->fired = true;
}

/* lock: a session queues, lists the queue, and watches its predecessor until it is the first. It
 * then leaves at once, and queues again. The lock must pass in the order of the sequence numbers. */
static bool make_lock(struct conn *c)
{
	char stem[PATH_MAX_BYTES];
	if (c->armed)
		return false;
	if (c->next_op == OP_CHILDREN2)
		return make_listing(c);
	if (c->next_op == OP_GET)
		ask_read(c, OP_GET, key_path(c->ticket - 1), true);
	else if (c->next_op == OP_DELETE)
		ask_delete(c, key_path(c->ticket));
	else {
		snprintf(stem, sizeof stem, "%s/" MEMBER, registry.parent);
		ask_create(c, stem, UINT32_MAX, EPHEMERAL | SEQUENTIAL);
		c->began = now_ns();
	}
	return true;
}

static uint32_t take_sequence_number(struct body *b)
{
	int32_t n;
	uint32_t number = 0;
	const uint8_t *name = take_buffer(b, &n);
	for (int32_t i = n - SEQUENCE_DIGITS; !b->short_ && i >= 0 && i < n; i++)
		number = number * 10 + (uint32_t)(name[i] - '0');
	return number;
}

static bool is_first(const struct conn *c, struct body *b)
{
	uint32_t least = UINT32_MAX;
	for (int32_t n = take_int(b); n > 0 && !b->short_; n--) {
		uint32_t number = take_sequence_number(b);
		least = number < least ? number : least;
	}
	take_stat(b);
	if (least > c->ticket)
		wrong(BAD_DATA, "connection %d: the queue lacks its number %u", c->id, c->ticket);
	return least == c->ticket;
}

static void check_lock(struct conn *c, struct pend *p, int32_t err, struct body *b)
{
	c->next_op = p->op == OP_DELETE ? OP_CREATE : OP_CHILDREN2;
	if ((p->op == OP_GET && err == ERR_NONODE) || !succeeded(p, err))
		return;
	if (p->op == OP_CREATE)
		c->ticket = take_sequence_number(b);
	else if (p->op == OP_GET) {
		c->armed = true;
		b->p = b->end;
	} else if (p->op == OP_CHILDREN2)
		c->next_op = is_first(c, b) ? OP_DELETE : OP_GET;
	if (c->next_op == OP_DELETE) {
		if (c->ticket != registry.holder)
			wrong(BAD_CONFLICT, "number %u has the lock in the turn of %u", c->ticket, registry.holder);
		registry.holder = c->ticket + 1;
		count_op(c->began);
	}
}

static void event_lock(struct conn *c, struct body *b)
{
	check_event(c, b, EVENT_DELETED, key_path(c->ticket - 1));
}

/* close: the load is the closing of all sessions, and an operation is one of their members. */
static struct window run_close(struct conn *all)
{
	struct window w = { 0 };
	load_begin();
	close_all(all, opt.conns);
	load_end();
	for (int i = 0; i < opt.conns; i++)
		if (!all[i].closed_ok)
			wrong(BAD_ERROR, "connection %d: no reply to closeSession", i);
	for (uint32_t key = 0; key < (uint32_t)opt.keys; key++, load.ops++)
		record(&lat, (uint64_t)(load.seconds * 1e9));
	w.seconds = load.seconds;
	w.server_cpu_s = load.cpu_s;
	w.after = server_usage(true);
	return w;
}

static bool make_registry(struct conn *c)
{
	if (cursor == cursor_end || c->id)
		return false;
	ask_create(c, cursor++ ? registry.parent : opt.root, UINT32_MAX, 0);
	return true;
}

static bool make_one_sync(struct conn *c)
{
	return !c->made++ && make_sync(c);
}

/* Create the parent and the members. After its sync, each session sees them on its own server. */
static void fill_registry(uint32_t members)
{
	struct phase parents = { .make = make_registry, .check = check_parent, .depth = 1 };
	struct phase batch = { .make = make_batch, .check = check_batch, .depth = 1 };
	struct phase syncs = { .make = make_one_sync, .check = check_sync, .depth = 1 };
	run_over(&parents, 0, 2);
	for (uint32_t key = 0; key < members; key++) {
		keys[key].missing = true;
		expect_member(key, 1);
	}
	run_over(&batch, 0, members);
	run_to_end(&syncs);
	memset(&lat, 0, sizeof lat);
}

/* The phase of a workload of this file; false for another one. That of `close` makes no request. */
static bool choose_recipe(struct phase *p)
{
	const char *w = opt.workload;
	*p = (struct phase){ .check = check_listing, .depth = opt.depth };
	if (!strcmp(w, "list"))
		p->make = make_listing;
	else if (!strcmp(w, "get-ephemerals"))
		p->make = make_get_ephemerals;
	else if (!strcmp(w, "relist"))
		*p = (struct phase){ .make = make_relist, .check = check_relist, .event = event_relist,
			.idle = idle_watch, .depth = 1, .writes = true };
	else if (!strcmp(w, "lock"))
		*p = (struct phase){ .make = make_lock, .check = check_lock, .event = event_lock,
			.depth = 1, .writes = true };
	return p->make || !strcmp(w, "close");
}

static struct window run_recipe(struct phase *p)
{
	int n = opt.conns + (p->make == make_relist);
	struct conn *all = conns_new(n, opt.depth);
	if (p->make == make_get_ephemerals && n > 1)
		die("get-ephemerals needs --conns 1");
	snprintf(registry.parent, sizeof registry.parent, "%s/members", opt.root);
	keys_are_members = true;
	remove_tree(registry.parent, false);
	open_all(all, n);
	use(all, n);
	fill_registry(p->make == make_lock ? 0 : (uint32_t)opt.keys);
	struct window w = p->make ? run_timed(p) : run_close(all);
	struct histogram kept = lat;
	close_all(all, n);
	conns_free(all, n);
	if (remove_tree(registry.parent, false) != 1)
		wrong(BAD_DATA, "%s has children after its sessions have closed", registry.parent);
	lat = kept;
	return w;
}
