"""Client sessions in an ensemble: their expiry, owners and leases."""
