"""Access to the server on this machine, through its files and its private sockets."""
