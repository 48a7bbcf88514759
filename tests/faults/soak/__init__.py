"""Hours of steady load with churn, to find what grows: docs/development/tests.md."""
