"""Apache ZooKeeper's metrics: the name, the feeding process and the meaning in zkd.

In the order in which its 3.9.5 prints them (that of its hash maps: scripts have come to rely on
it), then those of 3.10. A line is

    name feeder [tally | merge default | merge | <metric.field] | meaning

Feeders: f front-end, p peer, s storage, a admin, - none: the stage has no counterpart here, and the
metric is always 0, as with Apache ZooKeeper where the stage is not in use. How `merge` and the
others are meant is said at `Spec` (table.py).

Sources: `ServerMetrics.java`, `ZooKeeperServer.registerMetrics`, `QuorumZooKeeperServer`,
`LeaderZooKeeperServer`, `DefaultMetricsProvider.dump`; docs/metrics.md.
"""

from __future__ import annotations

from typing import Final

GAUGES: Final = """
ephemerals_count p | ephemeral znodes
num_alive_connections f | client connections
avg_latency <latency.avg | mean request latency since startup or srst, in ms
min_proposal_size <proposal_size.min | smallest proposal, in bytes; leader only
outstanding_requests f | writes and syncs that have not been answered yet
znode_count p max | znodes
global_sessions p | sessions known to all servers
non_mtls_remote_conn_count f tally | connections without TLS from other machines
last_client_response_size <client_response_size.last | size of the last reply, in bytes
packets_sent f tally | replies and watch events sent
packets_received f tally | requests received, including pings
max_proposal_size <proposal_size.max | largest proposal, in bytes; leader only
max_client_response_size <client_response_size.max | largest reply, in bytes
synced_followers p | followers that are up to date; leader only
connection_drop_probability f max 0.0 | probability that connection_throttle refuses a new session
watch_count f | watches
synced_non_voting_followers p | non-voting followers that are up to date; leader only
synced_observers p | up-to-date observers, also behind relays; leader, master or relay only
auth_failed_count f tally | failed authentication attempts
min_latency <latency.min | minimum request latency, in ms
max_file_descriptor_count fpsa max | limit on open files for each process
approximate_data_size p max | total size of all paths and data, in bytes
open_file_descriptor_count fpsa max | open files in the process that has the most
last_proposal_size <proposal_size.last | size of the last proposal, in bytes; leader only
pending_syncs p | sync requests waiting for a quorum; leader only
leader_uptime p max | time since this server became the leader, in ms
local_sessions p sum 0 | sessions known only to this server
uptime p max | uptime of the peer process, in ms
max_latency <latency.max | maximum request latency, in ms
outstanding_tls_handshake f sum 0 | TLS handshakes in progress
learners p | connected learners; leader only
min_client_response_size <client_response_size.min | smallest reply, in bytes
non_mtls_local_conn_count f tally | connections without TLS from this machine
quorum_size p | voters in the configuration
"""

GAUGE_SETS: Final = """
quota_count_limit_per_namespace p | quota on the number of znodes
quota_bytes_limit_per_namespace p | quota on bytes
quota_count_usage_per_namespace p | znodes counted toward a quota
quota_bytes_usage_per_namespace p | bytes counted toward a quota
"""

COUNTERS: Final = """
watch_bytes f | bytes of watch events sent
stale_requests_dropped f | requests dropped because their client had disconnected
throttled_ops f | requests refused after waiting for throttled_op_wait_time
insecure_admin_count a | admin requests over plain HTTP while HTTPS is enabled
connection_rejected f | connections refused by maxClientCnxns, maxCnxns, memory.budget or open files
sessionless_connections_expired f | connections closed because the client opened no session in time
dead_watchers_queued - | unused: watches of closed connections are removed immediately
stale_requests f | requests that had waited too long, or whose client had disconnected
connection_drop_count f | sessions refused by the connection throttle
response_packet_cache_hits f | getData and exists answered from the response cache
bytes_received_count f | bytes of requests received
add_dead_watcher_stall_time - | unused: watches of closed connections are removed immediately
request_throttle_wait_count f | pauses in reading from a client
requests_not_forwarded_to_commit_processor - | unused: all requests take the same path
response_packet_cache_misses f | reads not answered from the response cache
prep_processor_request_queued p | requests that were validated
stale_replies f | writes that were completed after their client had disconnected
response_bytes f | bytes of replies sent
ensemble_auth_fail f | failed authentications with the ensemble scheme
diff_count p | learners synchronized from the transaction log
connection_revalidate_count p | clients that reconnected to this learner with an existing session
quit_leading_due_to_disloyal_voter p | leaderships ended because a voter started an election
unrecoverable_error_count p | processes of this server that crashed and were restarted
unsuccessful_handshake f | TLS handshakes that failed
commit_count p | transactions committed as leader
outstanding_changes_queued p | transactions prepared
request_commit_queued p | transactions committed, in every role
ensemble_auth_skip f | authentications with the ensemble scheme that had no name to compare
skip_learner_request_to_next_processor_count - | unused: all requests take the same path
proposal_count p | transactions proposed
large_requests_rejected f | requests refused by largeRequestMaxBytes
outstanding_changes_removed p | prepared transactions that became durable (ensemble: committed)
restore_error_count a | failed restores on the admin server
cnxn_closed_without_zk_server_running f | connections closed because this server was not serving
looking_count p | times this server started looking for a leader
snapshot_rate_limited_count a | snapshots refused by the admin server's rate limit
learner_proposal_received_count p | proposals received
digest_mismatches_count p | transactions after which the tree's digest differed from the leader's
dead_watchers_cleared - | unused: watches of closed connections are removed immediately
ensemble_auth_success f | successful authentications with the ensemble scheme
learner_commit_received_count p | commits received
snapshot_error_count a | failed snapshots on the admin server
connection_request_count f | connect requests
response_packet_get_children_cache_misses f | getChildren not answered from the response cache
snap_count p | learners synchronized with a snapshot
stale_sessions_expired p | sessions that expired
restore_rate_limited_count a | restores refused by the admin server's rate limit
response_packet_get_children_cache_hits f | getChildren answered from the response cache
sync_processor_request_queued s | transactions queued for the transaction log
tls_handshake_exceeded f | connections refused because of too many TLS handshakes
revalidate_count p | sessions that learners asked this leader to confirm
"""

COUNTERS_3_10: Final = """
ttl_node_created_count p | TTL znodes created
ttl_node_deleted_count p | TTL znodes deleted
op_count_total f | requests of all types, excluding refused writes
"""

OPERATION_COUNTS: Final = {
    "check": "check requests outside a multi, which are refused",
    "close_session": "closeSession requests from clients",
    "create": "create, create2, createContainer and createTTL requests",
    "create_session": "new sessions",
    "get_children": "getChildren and getChildren2 requests, and paginated and filtered listings",
    "set_watches": "setWatches and setWatches2 requests",
}
"""The meaning of each `op_count_*` for which the operation's name is not enough. The metrics
themselves come from zkd/base/jute/names.py."""

COUNTER_SETS: Final = """
quota_exceeded_error_per_namespace p | writes refused by a hard quota
"""

BASIC: Final = """
socket_closing_time p | time to close a connection to another server, in ms
proposal_process_time p | time to pass on a batch of transactions, in ms
leader_unavailable_time p | time without service before this server became the leader, in ms
node_created_watch_count f | watches fired by the creation of a znode
session_queues_drained f | sessions answered by one batch of commits; sampled
write_commit_proc_req_queued f | writes in progress, sampled 4 times a second
connection_token_deficit f | tokens missing from the connection throttle at each connect request
read_commit_proc_req_queued f | reads waiting for their session's write, sampled 4 times a second
node_deleted_watch_count f | watches fired by the deletion of a znode
startup_txns_load_time s | time to replay the transaction log at startup, in ms
sync_processor_queue_size s | transactions waiting when a log commit started
follower_sync_time p | time to synchronise as a follower, in ms
prep_processor_queue_size p | requests validated in one batch
fsynctime s | duration of a log commit, including its fsync, in ms
inflight_snap_count p | snapshot synchronizations in progress when another one started
reads_issued_from_session_queue f | requests answered from one socket read; sampled
restore_time a | duration of a restore on the admin server, in ms
learner_request_processor_queue_size p | requests forwarded to the leader in one batch
snapshottime s | time to flush the tree to disk, in ms
unavailable_time p | time without service, in ms
startup_txns_loaded s | transactions replayed at startup
reads_after_write_in_session_queue f | reads answered with the write that they waited for
requests_in_session_queue f | requests waiting in a session when its write completed
write_commit_proc_issued f | writes from this server's clients in one batch of commits; sampled
prep_process_time p | time to validate one request, in ms
pending_session_queue_size f | sessions with unanswered requests, sampled 4 times a second
time_waiting_empty_pool_in_commit_processor_read_ms - | unused: there is no thread pool
commit_process_time f | time to apply one batch of commits and reply, in ms; sampled
dbinittime p | time to load the state at startup, in ms
inflight_diff_count p | log synchronizations in progress when another one started
netty_queued_buffer_capacity f | size of partially received requests, in bytes
election_time p | duration of an election, in ms
commit_commit_proc_req_queued f | transactions in one batch of commits; sampled
sync_processor_batch_size s | transactions in one log commit
node_children_watch_count f | watches fired by a change of children
write_batch_time_in_commit_processor f | time to apply one batch of commits, in ms; sampled
read_commit_proc_issued f | reads answered in a quarter of a second
concurrent_request_processing_in_commit_processor - | unused: requests are answered in sequence
observer_sync_time p | time to synchronise as an observer, in ms
node_changed_watch_count f | watches fired by a change of data
sync_process_time s | duration of a log commit, in ms
startup_snap_load_time p | time to open the tree database at startup, in ms
"""

ADVANCED: Final = """
prep_processor_queue_time_ms p | time for a request to get from a front-end to the peer
jvm_pause_time_ms fpsa | duration of event loop stalls longer than 5 ms
close_session_prep_time p | time to prepare the closing of a session
read_commitproc_time_ms f | time that a read waited for a write in its session
updatelatency f | latency of writes, from arrival to reply
local_write_committed_time_ms f | time from commit to reply, for this server's clients; sampled
request_throttle_queue_time_ms f | time spent waiting in the request throttle
readlatency f | latency of reads, from arrival to reply; sampled
quorum_ack_latency p | time from a proposal to its commit
om_commit_process_time_ms p | time for an observer master to pass commits to its observers
read_final_proc_time_ms f | time to answer one read; sampled
commit_propagation_latency p | time from preparation on the leader to the commit here; sampled
dead_watchers_cleaner_latency - | unused: watches of closed connections are removed immediately
write_final_proc_time_ms f | time to apply one write; sampled
proposal_ack_creation_latency p | time from preparation until a write is durable here; sampled
proposal_latency p | time from preparation on the leader to the proposal here; sampled
om_proposal_process_time_ms p | time for an observer master to process proposals
sync_processor_queue_and_flush_time_ms s | time from preparation until a write is durable
propagation_latency s | time from preparation until a write is reported as durable
server_write_committed_time_ms f | time from commit until applied, for other front-ends' writes
sync_processor_queue_time_ms s | time spent waiting for the transaction log
sync_processor_queue_flush_time_ms s | duration of a log commit, recorded for each transaction in it
write_commitproc_time_ms f | time from the arrival of a write until it is applied
"""

BASIC_SETS: Final = """
learner_handler_qp_size p | packets that a learner has not read yet, sampled 4 or 5 times a second
read_per_namespace f | bytes read, by top-level znode; sampled
write_per_namespace s | bytes written, by top-level znode
"""

ADVANCED_SETS: Final = """
learner_handler_qp_time_ms p | how long the oldest packet has waited for a learner to read it
ack_latency p | time from a proposal to the learner's acknowledgment; sampled
"""
