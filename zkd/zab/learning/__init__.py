"""A follower's or observer's side of discovery, synchronization and broadcast.

learner.py    the role: its phases, and the stream of proposals and commits
catch_up.py   the rules by which the leader's history continues or replaces this server's
following.py  acks, syncs, heartbeats and observers of a learner that serves
reports.py    requests to the leader, and reports of sessions
neighbors.py  the choice of a relay for a region; `freshness.py` has the age of the data
"""
