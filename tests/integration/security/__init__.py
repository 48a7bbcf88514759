"""TLS, SASL, permissions and secrets."""
