"""What programs may rely on: the names that the manual of the last release shows."""
