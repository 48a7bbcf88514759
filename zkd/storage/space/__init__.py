"""Disk space: how a server's files share their volumes, and how they return space.

rule.py       the rule that divides a volume; pure
giving_up.py  decides when the history and the snapshots are deleted for space; pure
survey.py     measures the volumes for the rule
limits.py     finds a quota that the volume's free space does not show
manager.py    applies the rule to an open log and tree file
shrinking.py  returns a database's free pages to the file system

A *step* is a twelfth of the space that no share claims: about 5 MB on a full volume of 200 MB. From
a few GB on, the configured limits are reached first.

- A flush is due after a step of log, or when it might write a step of WAL, because each deleted
  znode can be on a page of its own. Changes beyond two steps form the next flush.
- At a step, the tree's WAL is checkpointed and emptied. Readers must refresh twice without a write
  in between, so flushes wait a second for them, and longer if they would not fit.
- While the WALs and the log's excess take six steps, appends slow down. A frozen process or a
  snapshot transfer pins the WAL, and a complete stop could deadlock with that reader.
- `Engine.room_bytes` counts every unflushed change as growth, because only a flush shows the real
  size. Near the limit, a flush follows within 0.5 s.
- The admin process and `zkd snapshot` ask the rule before they copy the tree. A copy in progress,
  like a leader's snapshot, counts as another program's file.
- The history gives up its copy when the tree's room falls below half of the copy's size; a copy by
  rows checks that only during the compression. Until the copy is gone, the tree may take its size
  from the working reserve, up to half of the reserve.
- A measurement that overlaps the truncation of the tree file or its WAL is discarded.
"""
