"""A server that is configured by the environment variables of ZooKeeper's images."""
