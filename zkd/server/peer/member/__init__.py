"""The peer process of a member of an ensemble.

The Zab core (`zkd/zab`) decides who leads and what is committed, and does no I/O. Around it are the
parts of this map. Each entry imports only those below it:

    process         creates the parts, and routes bus messages and the core's outputs to them
    reporting/      answers operators: status, joining, lag, releases
    lifecycle       begins and ends cores, and switches roles
    coordination/   what members agree on outside Zab: leader_move, succession, headroom, clickhouse
    health/         what keeps a member from serving: blockers, extent, divergence, lateness
    network/        executes the core's outputs for other servers: network, links, connector, ports,
                    transfers; flow bounds their memory, questions relays operators' queries, checks
                    finds voters' closed ports and lost names, and wait_reports says who is slow
    persistence/    executes the core's writes: disk and loading for the log and the tree;
                    configurations, identity_file and progress_file for the files in dataDir
    roles/          leader, learner, read_only; resumption carries sessions into the next role
    clients/        service runs the role and delivers commits to front-ends, with pacing and
                    replayed; sessions and local_clients track the owners of sessions
    driver          feeds inputs to the core, and executes its outputs
    metrics         counts elections, proposals, commits and synchronizations
    settings        derives the settings of the core and the ports from the configuration

Proposals and ACKs are written to their sockets before the server's own storage gets them, because
the way over the network is longer.
"""
