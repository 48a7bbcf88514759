"""What a server reports about itself: logs, metrics, traces, audit events and its status."""
