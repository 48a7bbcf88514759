"""Logins by the packages in plugins/, against a real directory and an identity provider."""
