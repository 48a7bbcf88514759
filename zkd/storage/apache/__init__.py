"""Apache ZooKeeper's snapshot and log formats."""
