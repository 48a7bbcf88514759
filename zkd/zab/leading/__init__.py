"""The leader's side of discovery, synchronization and broadcast."""
