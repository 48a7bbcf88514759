"""Metrics, traces, logs and audit events."""
