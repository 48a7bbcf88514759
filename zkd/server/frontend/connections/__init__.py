"""Client connections, from the listening port through the handshake to ordered requests."""
