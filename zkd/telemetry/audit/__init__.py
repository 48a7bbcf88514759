"""Audit events: their creation from requests, and the queues that feed the audit sinks."""
