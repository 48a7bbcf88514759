"""Reads and writes whole subtrees through a client, and defines their file formats."""
