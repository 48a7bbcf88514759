"""What clients notice of elections: docs/development/performance.md."""
