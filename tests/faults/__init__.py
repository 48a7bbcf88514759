"""Crashes, broken networks, overload and hostile input, simulated and real."""
