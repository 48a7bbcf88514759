"""Errors, escapes and other values that all of zkd uses. Only the standard library is imported."""
