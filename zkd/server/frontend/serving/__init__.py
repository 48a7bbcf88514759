"""The parts that drive all others: the handshake, the request pipeline, and the commits."""
