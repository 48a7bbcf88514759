"""The part of S3 that S3Queue needs: one bucket on the loopback address, listed and read."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit


@contextmanager
def bucket(files: Mapping[str, bytes]) -> Iterator[str]:
    """Serve these files to anybody, and yield the bucket's URL."""
    entries = "".join(
        f"<Contents><Key>{name}</Key><Size>{len(data)}</Size><ETag>&quot;{name}&quot;</ETag>"
        "<LastModified>2020-01-01T00:00:00.000Z</LastModified></Contents>"
        for name, data in sorted(files.items())
    )
    listing = f"<ListBucketResult><IsTruncated>false</IsTruncated>{entries}</ListBucketResult>"

    class Handler(BaseHTTPRequestHandler):
        def do_HEAD(self) -> bytes:
            name = urlsplit(self.path).path.removeprefix("/bucket").strip("/")
            body = files.get(name, b"") if name else listing.encode()
            self.send_response(200 if body else 404)
            self.send_header("Content-Length", str(len(body)))
            self.send_header("ETag", f'"{name}"')
            self.end_headers()
            return body

        def do_GET(self) -> None:
            self.wfile.write(self.do_HEAD())

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/bucket"
        finally:
            server.shutdown()
