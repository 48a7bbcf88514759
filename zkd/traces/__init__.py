"""Traces of requests: what a front-end records of them, and the spans that are made of it."""
