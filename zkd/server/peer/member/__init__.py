"""The peer process of a member of an ensemble.

The core (`zkd/zab`) decides who leads and what is committed, and does no I/O. Around it are:

    process      creates the parts, and routes bus messages and the core's outputs to them
    driver       steps the core
    lifecycle    begins and ends cores, and switches roles
    disk         executes the core's writes through the storage process
    network      executes its outputs for other servers: links, connector, ports, transfers
    service      runs the role (leader, learner, read_only), and delivers commits to front-ends
    sessions     the owners of sessions; with claims and local_clients
    status       answers operators; with hindrances, lag and metrics

A write through a follower goes: learner.py -> the leader's leader.py -> PROPOSAL -> disk.py -> ACK
-> COMMIT -> service.py -> the front-end. Proposals and ACKs are written to their sockets before the
server's own storage gets them, because the way over the network is longer.
"""
