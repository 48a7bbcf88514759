"""A front-end's request metrics, costs, traces and replies to queries."""
