"""Clients' requests, sessions and limits."""
