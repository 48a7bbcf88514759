"""Starting, supervising, reloading and stopping a server."""
