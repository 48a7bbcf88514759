"""What all other packages use: errors, the protocols' encodings, the bus, and system calls."""
