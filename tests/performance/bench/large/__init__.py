"""`make bench ARGS='--large N'`: both products with millions of znodes.

scenario.py     the order of the measurements
report.py       the rows, their targets and the table
members.py      what is measured on both products
own.py          what is measured on zkd alone: its commands, and a slow disk
jvm.py          Apache ZooKeeper's tree and heap

The tree has znodes of 100 bytes, 1,000 to a parent, and is written offline in each product's
format. Apache ZooKeeper's live heap is extrapolated from servers with 1,000 and 100,000 znodes. The
warm-up repeats the workloads until the rates stop rising. Before each row, the members get up to
180 s to become idle, and zkd's tree files are read into the page cache. Snapshots and flushes count
only while a load runs.

- get, set: 64 clients on all members choose uniformly from the tree, for 15 s and 30 s.
- bulk creates: three clients enlarge the tree by a tenth, each with four multis of 200 in flight.
- memory: the largest proportional set size of a member at the end of a load.
- stall: from the SIGKILL of the idle leader until a follower's client has written.
- restart: from the start of that killed member until it has answered a read.
- join: the same for a follower whose directory was emptied. `initLimit` is 180 s.
- `zkd snapshot`, `zkd du /`: on a running follower, against `cp` and `sync` of its tree file, and
  against `zkd check`.
- `zkd undo`: the median of three undos of a setData, against the same with 10,000 znodes.
- slow disk: one server on a disk whose reads take 1 ms and overlap. Its files are dropped from the
  page cache, and 64 clients read for one second per million znodes. Another client reads 100 cached
  znodes, 1,000 times a second in an open loop.
"""
