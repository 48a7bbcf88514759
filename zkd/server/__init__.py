"""The five kinds of process of a server: supervisor, front-end, peer, storage and admin."""
