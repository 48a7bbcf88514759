"""`zkd backup`, `zkd backup list` and `zkd backup verify`; their logic is in zkd/ops/backup."""
