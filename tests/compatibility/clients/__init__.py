"""Foreign clients that drive the server: zkCli, the C client, Node.js, kazoo, Curator.

- Java's client: each release's operations, watches, multi, ACLs, digest and SASL logins, chroot and
  session reattachment; `reconfig` since 3.6.4. The transcripts include a restart of all servers and
  the leader's death.
- Curator: its recipes, including service discovery, and `reconfig`.
- go-zookeeper: all operations, its lock, containers, TTL, `reconfig`, and its parsers of
  four-letter commands.
- zkCli: every command, including watch events.
- The C client and node-zookeeper-client: all operations, also across a restart. Debian's C library
  has no TLS, so that test compiles the sources of 3.9.
"""
