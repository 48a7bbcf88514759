"""What clients notice of elections: docs/development/tests.md."""
