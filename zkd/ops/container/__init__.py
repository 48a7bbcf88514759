"""Configures a server from the environment variables of the ZooKeeper images."""
