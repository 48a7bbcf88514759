"""Two to seven real cores of `zkd.zab`, with their clients, network and disks in memory.

The seed determines every message. The faults are late, lost and reordered messages, partitions,
crashes between any two outputs and within any write, power failures, torn and lost writes, lost
logs, slow disks, frozen processes, clock jumps, handovers and diverged trees. `plan.py` says what
each range of seeds adds, and `run.py` how a run ends. The rules are in `checks.py`, `guarantees.py`
and `ledger.py` of `tests/faults/zab`, and in `trials.py` and `interruptions.py`.
`test_mutations.py` breaks the core in many ways, and names the rule that must notice each.

`make test` runs a few seeds of each range. `--sample COUNT` draws seeds from all ranges: 500 that
the commit chooses in `.ci/run`, and 3,000 in `make release`.

The simulation keeps within these limits:

- One volume at a time is wiped, foreign or old, except that a wiped majority spares a voter with
  the best log. A voter that has never served, or has lost its log, counts as that one. If an edited
  list gives such voters a majority, no leader is elected: that majority might have committed a
  write.
- During an upgrade from a release without IDs, no new list gives a majority to voters that lack the
  settled ID. They would settle a second ID.
- A foreign volume, or a member that a recovery or restore has left out, comes only when the servers
  have settled their ID. After a recovery or restore, an old volume is not from before the new ID.
- A wiped majority, or a foreign volume without an ID, comes only when the ID is unanimous and all
  servers list the same voters.
- An old volume leaves all rules on if every quorum has a witness. After any other, the servers may
  have two histories, so the rules about one history, `acknowledged` and `locks` are off until the
  next recovery or restore. If most voters have put their data aside, the ensemble may wait until
  the operator recovers it. If an epoch is used again, an observer that has more of it than the
  leader waits until the operator empties it: it cannot distinguish that from a slow source.
- `aside` covers what a server knows to be committed. It does not cover a later snapshot from a
  leader whose log does not reach back to that point; the run counts these cases.
- `kept` is not checked under a leader that an edited list has removed. Such a leader hands over at
  once, but only once a minute. Until then a member that searches may not find it.
- `locks` is off for 10 s after a clock has jumped. Observers behind an observer master have side
  connections.
- Connections that outlast a role keep within "Assumptions and limits" of docs/development/zab.md.
  They have no upgrade of a local session, no `multi`, and no handshake that waits.
"""
