"""Measurements beside Apache ZooKeeper, and tests that the measuring works."""
