"""The files of an ensemble with TLS and logins, and their installation on a member."""
