"""Restores a past tree or subtree into a server."""
