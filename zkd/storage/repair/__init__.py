"""Recovery at startup, consistency checks, and the handling of lost or damaged files."""
