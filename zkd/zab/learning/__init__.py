"""A follower's or observer's side of discovery, synchronization and broadcast."""
