"""Detecting and explaining what keeps a member from serving, or from serving the right data."""
