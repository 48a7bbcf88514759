"""The console: the files of its page in `static/`, and the JSON API that docs/http.md describes.

`routes.py` has the table of routes. `handler.py` turns an HTTP request into a `Call`, and runs the
route's function in a thread; these functions are in the modules `*_routes.py`. The caller has
passed the gate (`zkd/server/admin/gate.py`). The data comes from the front-ends (`frontends.py`),
the tree's file (`scans.py`), the history (`past.py`) and the metrics (`monitor.py`).
"""
