"""A receiver of events on loopback. It parses little, so that it keeps up with a cluster."""

import json
import threading
from socketserver import StreamRequestHandler, ThreadingTCPServer
from typing import Any

Record = dict[str, Any]


class Webhook(ThreadingTCPServer):
    daemon_threads = True
    # A bucket opens 16 connections at once.
    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_address[1]}/events"
        # In the order of their arrival.
        self.records: list[Record] = []
        self.authorizations: set[str] = set()
        # While it is down, it closes each connection without an answer.
        self.is_down = False
        # While this is clear, it takes events and delays its answers.
        self.answering = threading.Event()
        self.answering.set()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def keys(self, bucket: str) -> list[str]:
        events = [record["s3"] for record in self.records]
        return [it["object"]["key"] for it in events if it["bucket"]["name"] == bucket]


class Handler(StreamRequestHandler):
    server: Webhook

    def handle(self) -> None:
        try:
            while self.rfile.readline() == b"POST /events HTTP/1.1\r\n" and self.accept_post():
                self.server.answering.wait()
                self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
        except ConnectionError:
            # The sender was killed.
            return

    def accept_post(self) -> bool:
        headers = {}
        while line := self.rfile.readline().decode().strip():
            name, _, value = line.partition(": ")
            headers[name.lower()] = value
        length = int(headers.get("content-length", 0))
        body = self.rfile.read(length)
        if self.server.is_down or not body or len(body) < length:
            return False
        self.server.authorizations.add(headers.get("authorization", ""))
        self.server.records += json.loads(body).get("Records", [])
        return True
