"""The commands that look into the past: `zkd history`, `zkd show` and `zkd diff`."""
