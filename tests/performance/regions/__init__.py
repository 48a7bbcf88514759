"""Measurements of a remote region: `python -m tests.performance.regions`."""
