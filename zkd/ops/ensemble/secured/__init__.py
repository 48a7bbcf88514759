"""The files of an ensemble with TLS and authentication, and their installation on a member."""
