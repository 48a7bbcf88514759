/* The busiest thread of --pids and their descendants, by the scheduler's account of each thread
 * (Linux, Documentation/scheduler/sched-stats.rst). A thread that has ended has no account. */

struct thread { int pid, tid; uint64_t ran_ns; };
struct threads { struct thread *at; size_t n; };
struct busiest { double cpu_s, compilers_cpu_s; char name[64]; };

/* The first line of a thread's file in /proc; empty if the thread has ended. */
static void thread_line(int pid, int tid, const char *file, char *line, int room)
{
	char name[64];
	snprintf(name, sizeof name, "/proc/%d/task/%d/%s", pid, tid, file);
	FILE *f = fopen(name, "r");
	if (!f || !fgets(line, room, f))
		*line = 0;
	line[strcspn(line, "\n")] = 0;
	if (f)
		fclose(f);
}

static struct threads server_threads(void)
{
	struct threads found = { 0 };
	size_t n;
	struct proc *all = server_processes(&n);
	for (size_t i = 0; i < n; i++) {
		char text[96];
		snprintf(text, sizeof text, "/proc/%d/task", all[i].pid);
		DIR *d = opendir(text);
		for (struct dirent *e; d && (e = readdir(d));) {
			int tid = atoi(e->d_name);
			if (tid <= 0)
				continue;
			thread_line(all[i].pid, tid, "schedstat", text, sizeof text);
			if (!(found.at = realloc(found.at, (found.n + 1) * sizeof *found.at)))
				die("out of memory");
			found.at[found.n++] = (struct thread){ all[i].pid, tid, strtoull(text, NULL, 10) };
		}
		if (d)
			closedir(d);
	}
	free(all);
	return found;
}

/* A thread without a name of its own has that of its process. The result is safe in JSON. */
static void name_thread(const struct thread *t, char *name, size_t room)
{
	char own[32], process[32];
	thread_line(t->pid, t->tid, "comm", own, sizeof own);
	thread_line(t->pid, t->pid, "comm", process, sizeof process);
	snprintf(name, room, "%s%s", own, t->tid != t->pid && !strcmp(own, process) ? " (side thread)" : "");
	for (char *c = name; *c; c++)
		if (*c < ' ' || *c > '~' || *c == '"' || *c == '\\')
			*c = '?';
}

/* A JVM's compilers serve no request, so they limit no rate. */
static bool compiles(const struct thread *t)
{
	char name[32];
	thread_line(t->pid, t->tid, "comm", name, sizeof name);
	return !strcmp(name, "C1 CompilerThre") || !strcmp(name, "C2 CompilerThre");
}

/* The thread that has run longest since `before`, which is freed, and the compilers' time. */
static struct busiest busiest_since(struct threads before)
{
	struct threads now = server_threads();
	struct thread most = { 0 };
	uint64_t compiled_ns = 0;
	for (size_t i = 0; i < now.n; i++) {
		struct thread t = now.at[i];
		for (size_t k = 0; k < before.n; k++)
			if (before.at[k].tid == t.tid && before.at[k].ran_ns <= t.ran_ns)
				t.ran_ns -= before.at[k].ran_ns;
		if (compiles(&t))
			compiled_ns += t.ran_ns;
		else if (t.ran_ns > most.ran_ns)
			most = t;
	}
	struct busiest found = { .cpu_s = (double)most.ran_ns / 1e9,
		.compilers_cpu_s = (double)compiled_ns / 1e9 };
	name_thread(&most, found.name, sizeof found.name);
	free(before.at);
	free(now.at);
	return found;
}
