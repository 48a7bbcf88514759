"""One client's connection: its states, its frames and replies, and the output it has not read."""
