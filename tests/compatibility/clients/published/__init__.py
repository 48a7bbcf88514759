"""The tests that Apache ZooKeeper and Curator publish as jars, run against zkd.

These Java classes come before the jars on the class path:

- Rewriter changes the bytecode of QuorumPeer, QuorumPeerMain and ServerCnxnFactory, so that they
  call Member and ZkdCnxnFactory. It also redirects reads of `peer.leader` and the like.
- Member runs zkd for a QuorumPeer, and reads the role and the members from `srvr` and `conf`.
- ZkdCnxnFactory and ZooKeeperServerEmbeddedImpl are the standalone servers.
  ZooKeeperServerEmbeddedAdapter runs the servers of Curator's tests.
- JMXEnv checks nothing, because zkd has no JMX. MetricsUtils reads `mntr`.
- Zkd starts a server, and passes the test's system properties as `--set`.

Each class runs in its own JVM, in a network namespace that has only loopback. A test that has not
started zkd counts as failed. Many tests assume a fast machine, so a failed method runs again,
alone. The run also fails if an excluded method no longer exists, or passes without `run = false`.
The output is in build/published-tests.

Three settings differ from Apache ZooKeeper's own build:

- zkd has `ensemble.join=false`, because many tests start only a quorum of a new ensemble.
- QuorumSSLTest gets RSA keys of 2,048 instead of 4,096 bits, also in the control.
- If a test constructs its QuorumPeer objects, the server lines have `localhost`. ReconfigTest uses
  that spelling, and zkd compares addresses as written.

These classes are not listed:

- the tests of the election, storage and server internals, CreateContainerTest and
  TestLeaderSelectorEdges, which need the objects of the Java server;
- classes that name other hosts or fixed ports, because the tests may contact only their servers;
- TestTtlNodes, which expects a deletion 10 ms after the TTL, where zkd searches every 20 ms;
- the rest, which start no server, would take too long, or have not been tried.
"""
