"""The server of this machine, reached through its files and its private sockets."""
