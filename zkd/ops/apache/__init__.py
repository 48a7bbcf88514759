"""The data directories of Apache ZooKeeper: import and export."""
