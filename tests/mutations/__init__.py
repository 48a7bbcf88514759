"""Mutation testing: `mutants` makes the mutants, `trial` runs tests against them, and `__main__`
compares the survivors with reviewed.toml. docs/development/tests.md, "Mutations"."""
