"""A front-end's metrics, audit events, traces and replies to queries."""
