"""The status reports of a server's processes, and the texts that are built from them."""
