"""One node's HTTP server. Nothing is retried: every command can simply be run again."""

import http.client
import json
import ssl
from typing import Any
from urllib.parse import urlsplit

from hedgerow_vsphere import Failure

Json = dict[str, Any]

# Longer than a node works on a request.
TIMEOUT_SECONDS = 90
# Far above any one disk.
RESPONSE_BYTES_MAX = 1 << 20


class Node:
    """After a request over HTTPS, `certificate` is the node's verified certificate, in DER."""

    def __init__(self, url: str, tls: ssl.SSLContext) -> None:
        self._parts = urlsplit(url)
        if self._parts.scheme not in ("http", "https") or not self._parts.hostname:
            raise Failure(f"{url!r} is not a URL such as https://node-1:7480")
        self.url = f"{self._parts.scheme}://{self._parts.netloc}"
        self.certificate: bytes | None = None
        self._tls = tls

    def request(
        self, method: str, path: str, token: str = "", body: Json | None = None, etag: str = ""
    ) -> Json:
        headers = {"Content-Type": "application/json"}
        if token:
            headers["Authorization"] = f"Bearer {token}"
        if etag:
            headers["If-Match"] = etag
        try:
            connection = self._connect()
            connection.request(method, path, json.dumps(body) if body else None, headers)
            with connection.getresponse() as response:
                status, text = response.status, response.read(RESPONSE_BYTES_MAX)
            connection.close()
        except (OSError, http.client.HTTPException) as error:
            raise Failure(f"Hedgerow at {self.url} is unreachable: {error}") from error
        try:
            answer = dict(json.loads(text))
        except (ValueError, TypeError) as error:
            raise Failure(f"{self.url}{path}: status {status} without a JSON object") from error
        if status >= 300:
            raise Failure(f"Hedgerow: {answer.get('detail')} ({answer.get('code')})")
        return answer

    def _connect(self) -> http.client.HTTPConnection:
        address = self._parts.netloc
        if self._parts.scheme == "http":
            return http.client.HTTPConnection(address, timeout=TIMEOUT_SECONDS)
        secure = http.client.HTTPSConnection(address, timeout=TIMEOUT_SECONDS, context=self._tls)
        secure.connect()
        self.certificate = secure.sock.getpeercert(binary_form=True)
        return secure
