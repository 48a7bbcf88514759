"""The requests that a front-end answers itself, from its replica of the tree."""
