"""A front-end process: clients' connections, logins, reads, watches and replies.

A front-end has one event loop and no rules of the tree. It answers reads from its own replica,
sends writes to the peer, and applies the transactions that the peer sends back. Always:

    tree on disk, as it is read here <= applied <= committed <= last transaction received

    process.py           builds the parts, dispatches the messages of the bus, and ticks
    grant.py             when clients may be answered; the board of applied zxids
    other_frontends.py   waiting for what the server's other front-ends have applied
    connections/         from the port to a request: listener, tls, tls_queue, acceptor, handshake,
                         words, pipeline. client.py has the connection that all parts refer to,
                         and states.py its legal states
    reading/             reads.py answers from replica.py, which has tree_view.py and cache.py;
                         misses.py holds a connection while the disk is read for it;
                         clickhouse.py has the virtual /keeper and filtered listings
                         streams.py sends its long multiReads from a frozen_tree.py
    writing/             write_queue.py -> to_peer.py -> (peer) -> from_peer.py -> commits.py;
                         on a member also renewals.py (leases) and resumption.py (elections)
    logins/              auth packets and SASL; the renewal and the end of each login
    flow/                limits: admission, rates, tenants, throttles, watches; intake.py and
                         unread.py bound the memory of requests and of replies
    reporting/           metrics, audit, traces, and the replies to queries

A read:  ClientProtocol.data_received -> Pipeline.receive -> the cache, or Reads.run
A write: Pipeline.receive -> WriteQueue.submit -> ToPeer; later FromPeer -> Commits.apply_ready

Each part gets the parts that it uses from its constructor, and a function for each call in the
other direction. A mistake in zkd (zkd/base/defects.py) during a read, a login or a reply closes
that connection and leaves its session. While a transaction is applied it ends the process.
"""
