"""Ensembles on an intact network."""
