"""The repository, the manual's commands, and the ways to install zkd."""
