"""A front-end process: clients' connections, logins, reads, watches and replies.

A front-end has one event loop and no rules of the tree. It answers reads from its own replica,
sends writes to the peer, and applies the transactions that the peer sends back. Always:

    tree on disk, as it is read here <= applied <= committed <= last transaction received

Each entry imports only those below it:

    process.py           builds the parts, dispatches the messages of the bus, and ticks
    ports/               from the port to a connection: listener, tls, tls_queue, acceptor
    serving/             drives the parts below: handshake, words, pipeline, commits, trials
    other_frontends.py   waiting for what the server's other front-ends have applied
    reading/             reads, with long_reads, streams, misses (the disk) and clickhouse
    logins/              auth packets and SASL; the renewal and the end of each login
    reporting/           request metrics, costs, traces, and the replies to queries
    writing/             write_queue -> to_peer -> (peer) -> from_peer; audit; on a member also
                         renewals (leases) and resumption (elections)
    flow/                limits: admission, rates, tenants, throttles, watches, intake (memory)
    replica/             the copy of the tree: replica, tree_view, frozen_tree, cache, packed,
                         listings, sorted_names
    connections/         client, the connection that all parts refer to; its states and buffers
    grant.py             when clients may be answered; the board of applied zxids
    metrics.py           the metrics that all parts count; counters.py has the request metrics

A read:  ClientProtocol.data_received -> Pipeline.receive -> the cache, or Reads.run
A write: Pipeline.receive -> WriteQueue.submit -> ToPeer; later FromPeer -> Commits.apply_ready

Each part gets the parts that it uses from its constructor, and a function for each call in the
other direction. A mistake in zkd (zkd/base/defects.py) during a read, a login or a reply closes
that connection and leaves its session. While a transaction is applied it ends the process.
"""
