"""Whole subtrees, read and written by a client, and their formats as files."""
