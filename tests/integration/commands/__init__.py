"""The commands of `zkd` against running servers."""
