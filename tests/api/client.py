"""A small client of the REST API, for the cluster that the environment names."""

import http.client
import json
import os
import time
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

ADDRESS = urlsplit(os.environ["HEDGEROW_API"]).netloc
# Only bounds a hang: nothing here depends on how fast the cluster is.
TIMEOUT_SECONDS = 120


@dataclass
class Answer:
    status: int
    headers: http.client.HTTPMessage
    body: Any


class Client:
    """The bearer of one token."""

    def __init__(self, token):
        self.token = token

    def send(self, method, path, body=None, headers=None):
        """Sends `body` as JSON, or as it is if it is bytes. `path` is relative to /api/v1."""
        sent = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        if body is not None:
            sent["Content-Type"] = "application/json"
            body = body if isinstance(body, bytes) else json.dumps(body).encode()
        connection = http.client.HTTPConnection(ADDRESS, timeout=TIMEOUT_SECONDS)
        try:
            url = "/api/v1" + path.removeprefix("/api/v1")
            connection.request(method, url, body, sent | (headers or {}))
            response = connection.getresponse()
            text = response.read()
        finally:
            connection.close()
        if response.headers["Content-Type"] == "application/octet-stream":
            return Answer(response.status, response.headers, text)
        return Answer(response.status, response.headers, json.loads(text) if text else None)

    def expect(self, status, method, path, body=None, headers=None):
        answer = self.send(method, path, body, headers)
        assert answer.status == status, f"{method} {path}: {answer.status} {answer.body}"
        return answer

    def get(self, path):
        return self.expect(200, "GET", path).body

    def create(self, path, **body):
        """Creates an object, and checks that it is at its `Location`."""
        answer = self.expect(201, "POST", path, body)
        assert self.get(answer.headers["Location"])["name"] == body["name"]
        return answer.body

    def refused(self, status, code, method, path, body=None, headers=None):
        """Checks that the answer is this problem, and returns its detail."""
        answer = self.expect(status, method, path, body, headers)
        assert answer.headers["Content-Type"] == "application/problem+json"
        assert (answer.body["status"], answer.body["code"]) == (status, code), answer.body
        return answer.body["detail"]

    def names(self, path):
        return [item["name"] for item in self.get(path)["items"]]

    def finish(self, accepted):
        """Follows the task of a 202 answer to its end."""
        location = accepted.headers["Location"]
        assert location == f"/api/v1/tasks/{accepted.body['id']}"
        return wait_for(lambda: self.get(location), lambda task: task["state"] != "running")


def wait_for(read, is_done):
    """The first result of `read` that `is_done`."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not is_done(value := read()):
        assert time.monotonic() < deadline, f"still {value}"
        time.sleep(0.1)
    return value
