"""A past tree or subtree, and how it is put back into a server."""
