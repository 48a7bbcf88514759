"""The admin server: Apache ZooKeeper's commands over HTTP, health checks and the console.

| step of a request | modules |
|---|---|
| accept the connection | `server` |
| find the route, and refuse other sites | `routes`, zkd/base/http_guard.py |
| identify the caller | `handlers`, `logins`, `schemes`, `guesses`, `redirects`, `link` |
| compare the caller with the route's `Need` | `handlers`, zkd/server/admin/gate.py, whole_tree.py |
| answer a command | `commands` (the table), `fields`, `answers`, `actions` |
| answer another route | `openapi`, `pages`, zkd/server/admin/console |
| log and audit the result | `trail` |

A new route is a row with its `Need` in `commands`, `routes` or the console's `routes`.
"""
