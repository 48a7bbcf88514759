"""A member's connections to other servers, over the sockets of zkd/server/peer/wire."""
