"""A relay in front of a node's API, which can be down or lose a response."""

import http.client
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import urlsplit


class Relay(ThreadingHTTPServer):
    """`lose` is a method: the next such request is carried out, and gets no response.

    With `is_older` it refuses the query of a revert, as a node of 1.0.0 does.
    """

    def __init__(self, node_url: str) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.node = urlsplit(node_url).netloc
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.is_down = self.is_older = False
        self.lose: str | None = None
        threading.Thread(target=self.serve_forever, daemon=True).start()


class _Handler(BaseHTTPRequestHandler):
    server: Relay

    def forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.server.is_down:
            return
        node = http.client.HTTPConnection(self.server.node)
        path = self.path.replace("?undo=", "?unknown=") if self.server.is_older else self.path
        node.request(self.command, path, body, dict(self.headers))
        response = node.getresponse()
        content = response.read()
        node.close()
        if self.server.lose == self.command:
            self.server.lose = None
            return
        self.send_response(response.status)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_POST = do_PATCH = do_DELETE = forward

    def log_message(self, *arguments: Any) -> None:
        pass
