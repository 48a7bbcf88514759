"""Each alert of conf/, provoked on real servers: `make alerts`."""
