"""Flow control: the limits on connections, and on what clients may send."""
