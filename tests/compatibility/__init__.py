"""zkd beside Apache ZooKeeper, its clients and applications, and zkd's own releases."""
