"""A front-end's copy of the tree, with its watches and its cache."""
