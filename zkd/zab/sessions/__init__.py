"""Client sessions in an ensemble: their expiry, leases and resumption."""
