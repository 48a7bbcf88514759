"""The tests that Apache ZooKeeper and Curator publish as jars, run against zkd."""
