"""A client of Hedgerow's REST API that fails over between nodes.

It repeats a request whose outcome is unknown, so callers must accept that an earlier attempt took
effect: a creation may report `exists`, and a deletion `not_found`.
"""

import http.client
import itertools
import json
import logging
import ssl
import time
from collections.abc import Callable, Sequence
from typing import Any
from urllib.parse import urlsplit

Json = dict[str, Any]

LOG = logging.getLogger(__name__)

# A node that is up accepts a connection at once; a dead one must not use up the time for retries.
CONNECT_TIMEOUT_SECONDS = 5.0
# Longer than a node works on a request.
RESPONSE_TIMEOUT_SECONDS = 90.0
# Between two rounds over all nodes; about as long as an election.
PAUSE_SECONDS = 1.0
# Far above the status of a cluster with the most disks.
RESPONSE_BYTES_MAX = 64 << 20
# The code of a request whose entity tag is no longer the object's.
STALE = "stale"


class ApiError(Exception):
    """A failed request. `code` is the API's, or `unreachable` if no node answered."""

    def __init__(self, code: str, detail: str) -> None:
        super().__init__(f"{detail} ({code})")
        self.code = code


class _Transient(ApiError):
    """Another node, or a later attempt, may succeed."""


class Client:
    """Requests below `/api/v1`. It keeps no connection, so threads can share it."""

    def __init__(
        self, urls: Sequence[str], token: str, ca_file: str | None, retry_seconds: float
    ) -> None:
        """Raises ValueError or OSError for a bad URL, token or CA file."""
        for url in urls:
            parts = urlsplit(url)
            is_node = parts.hostname and parts.port != 0 and parts.path in ("", "/")
            if parts.scheme not in ("http", "https") or not is_node:
                raise ValueError(f"{url!r} is not a URL such as https://node-1:7480")
        # A token that was pasted from a file may have that file's byte order mark.
        token = token.removeprefix("\ufeff")
        if not (token.isascii() and token.isprintable()):
            raise ValueError("the token has characters that no token has")
        self._urls = list(urls)
        self._token = token
        self._tls = ssl.create_default_context(cafile=ca_file)
        self._retry_seconds = retry_seconds
        self._preferred = 0

    def update(self, path: str, seen: Json, change: Callable[[Json], Json]) -> None:
        """Patches the object `seen` with what `change` makes of it, and loses no other change."""
        deadline = time.monotonic() + self._retry_seconds
        while True:
            try:
                self.request("PATCH", path, change(seen), seen.get("etag"))
                return
            except ApiError as error:
                if error.code != STALE or time.monotonic() >= deadline:
                    raise
            seen = self.request("GET", path)

    def request(
        self, method: str, path: str, body: Json | None = None, etag: str | None = None
    ) -> Json:
        """Asks each node in turn, starting with the one that answered last."""
        deadline = time.monotonic() + self._retry_seconds
        count, first = len(self._urls), self._preferred
        failures: dict[str, ApiError] = {}
        for attempt in itertools.count():
            if attempt and attempt % count == 0:
                if time.monotonic() >= deadline:
                    break
                time.sleep(PAUSE_SECONDS)
            index = (first + attempt) % count
            try:
                answer = self._send(self._urls[index], method, path, body, etag)
            except _Transient as error:
                failures[self._urls[index]] = error
            else:
                self._preferred = index
                return answer
        reasons = "; ".join(f"{url}: {error}" for url, error in failures.items())
        raise ApiError("unreachable", f"no node of the cluster can answer: {reasons}")

    def _send(self, url: str, method: str, path: str, body: Json | None, etag: str | None) -> Json:
        parts = urlsplit(url)
        connection = (
            http.client.HTTPSConnection(
                parts.netloc, timeout=CONNECT_TIMEOUT_SECONDS, context=self._tls
            )
            if parts.scheme == "https"
            else http.client.HTTPConnection(parts.netloc, timeout=CONNECT_TIMEOUT_SECONDS)
        )
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
        if etag:
            headers["If-Match"] = etag
        try:
            connection.connect()
            connection.sock.settimeout(RESPONSE_TIMEOUT_SECONDS)
            content = None if body is None else json.dumps(body)
            connection.request(method, f"/api/v1{path}", content, headers)
            response = connection.getresponse()
            status, text = response.status, response.read(RESPONSE_BYTES_MAX)
        except (OSError, http.client.HTTPException) as error:
            raise _Transient("connection", str(error)) from error
        finally:
            connection.close()
        # Such as that a deleted volume cannot be undeleted.
        if warning := response.getheader("Warning"):
            LOG.warning("%s %s: %s", method, path, warning)
        return _decode(status, text)


def _decode(status: int, text: bytes) -> Json:
    if status == http.client.NO_CONTENT:
        return {}
    try:
        answer = json.loads(text)
    except ValueError:
        answer = None
    if not isinstance(answer, dict):
        raise _Transient("malformed", f"status {status} without a JSON object")
    if 200 <= status < 300:
        return answer
    code, detail = str(answer.get("code")), str(answer.get("detail"))
    if status == http.client.PRECONDITION_FAILED:
        raise ApiError(STALE, detail)
    if status >= 500 or code in ("changed", "too_many_connections"):
        raise _Transient(code, detail)
    raise ApiError(code, detail)
