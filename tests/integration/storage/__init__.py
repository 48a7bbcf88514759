"""A server's files on full, failing and damaged disks."""
