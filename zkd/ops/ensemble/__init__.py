"""The members of an ensemble as an operator sees them: surveys, restarts and reconfigurations."""
