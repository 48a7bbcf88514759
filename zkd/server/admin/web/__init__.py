"""The admin server: Apache ZooKeeper's commands over HTTP, health checks and an OpenAPI document.

`server.py`: the thread with the ports. `routes.py`: the table of all routes. `handlers.py`: the
base of their handlers, which asks `logins.py` who calls and `zkd/config/gate.py` what the caller
may do. `schemes.py`: the auth plugins. `guesses.py`: the limit on failed logins.
`commands.py`: the table of commands; `fields.py`, `ensemble.py`: their fields.
`zkd/base/http_guard.py`: what browsers may not send. `trail.py`: log and audit of what was done.
`health.py`: whether to restart this server, and whether to send it clients. `openapi.py`: the
description.
"""
