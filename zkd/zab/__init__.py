"""The Zab protocol as a state machine without I/O: inputs and the time go in, outputs come out.

    peer.py               `QuorumPeer`, the entry point: it looks for a leader, leads or learns
    inputs.py outputs.py  the messages between the core and its driver (`zkd/server/peer`)
    electing/             leader election
    leading/              the leader and the observer master
    learning/             followers and observers
    sessions/             pure rules for the expiry, leases, resumption and key of client sessions
    state.py history.py   the epochs, log positions and configurations that all roles share
    quorum.py reconfiguration.py identities.py   majorities, changes of members, ensemble IDs
    progress.py           how far each voter's disk has got, which reveals an old copy
    heartbeats.py failure_detection.py           early detection of silent servers
    health.py waits.py standing_aside.py         the detection of late servers, and what they do

Nothing here reads a clock, a file, a socket or a random number, so the same code runs in a server
and in the simulation (`tests/faults/simulation`). See docs/development/zab.md.
"""
