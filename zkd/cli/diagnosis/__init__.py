"""The commands that show what a server does and did: top, locks, timeline, doctor bundle."""
