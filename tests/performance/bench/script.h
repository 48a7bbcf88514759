/* The workload `script` of zkbench.c: every session repeats the requests of a file.
 *
 * The file has three lists of steps, each after its length: what the first session does once, what
 * each session does once, and the lap that each session then repeats. Only laps are measured.
 * A step is, as in the protocol's encoding:
 *   int depth       it is sent when fewer requests of its session than this are outstanding
 *   int op, buffer  the request
 *   int err         the reply's error code
 *   int length      the length of the reply's body; -1: any
 *   buffer          the bytes with which that body begins
 * In both buffers "@@@@@" becomes the number of the session, and "#########" the number of the lap.
 * A value that begins with "$$$$" becomes other hexadecimal digits in each run, session and lap.
 * All znodes must be at or below --root, which is removed before and after the run.
 */

struct step { int32_t depth, op, err, length, request_n, begins_n; const uint8_t *request, *begins; };
static struct steps { struct step *at; uint32_t n; bool repeated; } script[3], *playing;

/* Read --script, and return the greatest depth of a step. */
static int load_script(void)
{
	static struct buf file;
	FILE *f = opt.script ? fopen(opt.script, "rb") : NULL;
	int deepest = 1;
	if (!f)
		die("the workload script needs a readable file in --script");
	for (size_t n; (n = fread(buf_space(&file, 1 << 16), 1, 1 << 16, f));)
		file.len += n;
	fclose(f);
	struct body b = { file.p, file.p + file.len, false };
	for (struct steps *list = script; list < script + 3; list++) {
		list->n = (uint32_t)take_int(&b);
		if (!list->n || list->n > file.len || !(list->at = calloc(list->n, sizeof *list->at)))
			die("%s: a list of steps is empty or too long", opt.script);
		for (struct step *s = list->at; s < list->at + list->n; s++) {
			s->depth = take_int(&b);
			s->op = take_int(&b);
			s->request = take_buffer(&b, &s->request_n);
			s->err = take_int(&b);
			s->length = take_int(&b);
			s->begins = take_buffer(&b, &s->begins_n);
			if (b.short_ || s->depth < 1 || s->request_n < 0 || s->begins_n < 0)
				die("%s: a step is malformed", opt.script);
			deepest = s->depth > deepest ? s->depth : deepest;
		}
	}
	script[2].repeated = true;
	return deepest;
}

static void fill_in(uint8_t *p, size_t n, const char *mark, uint32_t number)
{
	size_t digits = strlen(mark);
	for (uint8_t *at = p; (at = memmem(at, n - (size_t)(at - p), mark, digits)); at += digits)
		put_digits((char *)at, number, (int)digits);
}

/* Replace each marked value. Its length precedes it, and the 8 bytes after the mark identify it. */
static void vary_values(uint8_t *p, size_t n, uint64_t variant)
{
	for (uint8_t *at = p; (at = memmem(at, n - (size_t)(at - p), "$$$$", 4));) {
		struct body before = { at - 4, at, false };
		size_t size = at - p < 4 ? 0 : (size_t)take_int(&before);
		uint64_t name, digits = 0;
		if (size < 12 || size > n - (size_t)(at - p))
			die("%s: a marked value has a wrong length", opt.script);
		memcpy(&name, at + 4, 8);
		name = scrambled(name ^ scrambled(variant));
		for (size_t i = 0; i < size; i++) {
			digits = i % 16 ? digits >> 4 : scrambled(name + i);
			*at++ = (uint8_t)"0123456789abcdef"[digits & 15];
		}
	}
}

static void put_numbered(struct buf *b, const uint8_t *from, int32_t n, int session, uint64_t lap)
{
	put_bytes(b, from, (size_t)n);
	fill_in(b->p + b->len - n, (size_t)n, "@@@@@", (uint32_t)session);
	fill_in(b->p + b->len - n, (size_t)n, "#########", (uint32_t)lap);
	vary_values(b->p + b->len - n, (size_t)n, next_stamp + lap * (uint64_t)opt.conns + (uint64_t)session);
}

static bool make_step(struct conn *c)
{
	const struct step *s = &playing->at[c->made % playing->n];
	if ((c->made == playing->n && !playing->repeated) || c->tail - c->head >= (uint32_t)s->depth)
		return false;
	size_t start;
	begin(c, s->op, &start)->stamp = c->made;
	put_numbered(&c->out, s->request, s->request_n, c->id, c->made++ / playing->n);
	end(c, start);
	return true;
}

static void check_step(struct conn *c, struct pend *p, int32_t err, struct body *b)
{
	static struct buf want;
	int number = (int)(p->stamp % playing->n);
	const struct step *s = &playing->at[number];
	int32_t length = (int32_t)(b->end - b->p);
	want.len = 0;
	buf_space(&want, 1);
	put_numbered(&want, s->begins, s->begins_n, c->id, p->stamp / playing->n);
	if (err != s->err)
		wrong(BAD_ERROR, "step %d, op %d: %d, not %d", number, s->op, err, s->err);
	else if (s->length >= 0 && length != s->length)
		wrong(BAD_FORMAT, "step %d, op %d: %d bytes, not %d", number, s->op, length, s->length);
	else if (length < s->begins_n || memcmp(b->p, want.p, want.len))
		wrong(BAD_DATA, "step %d, op %d: not the expected reply", number, s->op);
	b->p = b->end;
	count_op(p->sent);
}

static void event_step(struct conn *c, struct body *b)
{
	take_int(b);
	int32_t state = take_int(b), n;
	const uint8_t *at = take_buffer(b, &n);
	size_t root = strlen(opt.root);
	if (b->short_ || state != STATE_CONNECTED || n < (int32_t)root || memcmp(at, opt.root, root))
		wrong(BAD_EVENT, "connection %d: an event in state %d or for another path", c->id, state);
}

static struct window run_script(uint64_t *answered)
{
	struct phase p = { .make = make_step, .check = check_step, .event = event_step,
		.depth = load_script() };
	struct conn *all = conns_new(opt.conns, p.depth);
	remove_tree(opt.root, false);
	open_all(all, opt.conns);
	for (playing = script; !playing->repeated; playing++) {
		use(all, playing == script ? 1 : opt.conns);
		run_to_end(&p);
		for (int i = 0; i < opt.conns; i++)
			all[i].made = 0;
	}
	memset(&lat, 0, sizeof lat);
	struct window w = run_timed(&p);
	typeof(lat) kept = lat;
	close_all(all, opt.conns);
	conns_free(all, opt.conns);
	remove_tree(opt.root, false);
	lat = kept;
	*answered = lat.total;
	return w;
}
