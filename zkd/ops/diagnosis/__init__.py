"""Collects the state and the problems of servers, for the commands and the console."""
