"""The console: the files of its page in `static/`, and the JSON API that docs/api.md describes."""
