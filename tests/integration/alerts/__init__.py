"""Each alert of conf/, provoked on real servers: the suite `operation`."""
