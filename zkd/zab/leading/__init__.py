"""The leader's side of discovery, synchronization and broadcast.

leader.py           the role: its phases, and the packets of learners
broadcast.py        proposals, commits and syncs of a leader that serves
handover.py         the transfer of leadership without an election
key_holders.py      which members have the session key, and the decision to use it
observer_master.py  a follower or a relay that acts as the leader of observers
learner_handler.py  one learner; `learners.py` has all of them. Leader and observer master use both
synchronize.py      the choice between DIFF, TRUNC and SNAP
"""
