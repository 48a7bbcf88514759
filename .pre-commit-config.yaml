# `pre-commit install` runs these before each commit: what `make check` runs on Python, from .venv (`make setup`).
repos:
  - repo: local
    hooks:
      - id: ruff-check
        name: ruff check
        entry: .venv/bin/ruff check --force-exclude
        language: system
        types_or: [python, pyi]
      - id: ruff-format
        name: ruff format
        entry: .venv/bin/ruff format --force-exclude
        language: system
        types_or: [python, pyi]
      - id: mypy
        name: mypy
        entry: sh -c '.venv/bin/mypy zkd plugins/*'
        language: system
        types_or: [python, pyi]
        pass_filenames: false
