"""The peer process of a member of an ensemble.

The Zab core (`zkd/zab`) decides who leads and what is committed, and does no I/O. Around it are:

    process      creates the parts, and routes bus messages and the core's outputs to them
    driver       feeds inputs to the core, and executes its outputs
    lifecycle    begins and ends cores, and switches roles; with progress_file
    disk         executes the core's writes through the storage process; with loading and replayed
    flow         slows down or disconnects other servers, to bound the memory
    network      executes its outputs for other servers: links, connector, ports, transfers
    service      runs the role (leader, learner, read_only), and delivers commits to front-ends
    sessions     tracks the owners of sessions; with claims and local_clients
    status       answers operators; with hindrances, extent, joining, lag and metrics
    rooms        tells the leader how far the tree may grow on each member
    clickhouse   decides whether ClickHouse Keeper's operations are offered

Proposals and ACKs are written to their sockets before the server's own storage gets them, because
the way over the network is longer.
"""
