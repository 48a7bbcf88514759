"""The sockets between servers. Nothing here knows what a transaction or a vote means.

    election_port, election_connection    the election port, which carries notifications
    questions                             connections to that port for questions between members
    probes                                testing that a member's ports admit new connections
    duplicates                            two servers with the same server ID
    quorum_port, link, link_writer        the leader's listener, and one connection to it
    history                               sending the log to a learner that is behind
    snapshots, snapshot_child             sending and receiving the whole tree
    page_stream                           its form between zkd members of one region
    remote, resumable, compression        the additions for learners in another region
    sockets, admission, login             connecting and listening, TLS, SASL
    reachability                          asking the kernel whether the other side answers

No method blocks, every queue is bounded, and a fault ends its connection with a log entry.
"""
