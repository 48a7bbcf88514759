"""Three members under more load than they can serve: docs/development/tests.md."""
