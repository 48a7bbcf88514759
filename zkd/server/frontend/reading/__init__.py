"""The requests that a front-end answers itself, and its replica of the tree."""
