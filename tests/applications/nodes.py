"""Clients of the three nodes that `cargo xtask e2e applications` starts."""

import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

import boto3
import pytest
import requests
from botocore.config import Config
from botocore.exceptions import ClientError

# Only bounds a hang: nothing here depends on how fast the cluster is.
TIMEOUT_SECONDS = 120
T = TypeVar("T")
# `id` and `secret`, as `key create` prints them, and a session's `token`.
Key = dict[str, str]


@dataclass(frozen=True)
class Node:
    name: str
    rpc: str
    s3: str
    api: str

    def cli(self, line: str) -> Any:
        command = [os.environ["HEDGEROW"], *line.split(), "--json", "--connect", self.rpc]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return json.loads(done.stdout)

    def client(self, key: Key, service: str = "s3", **config: Any) -> Any:
        """A client that never retries, so that no error is hidden."""
        config = {"retries": {"total_max_attempts": 1}, "read_timeout": TIMEOUT_SECONDS} | config
        return boto3.client(
            service,
            endpoint_url=f"http://{self.s3}",
            aws_access_key_id=key["id"],
            aws_secret_access_key=key["secret"],
            aws_session_token=key.get("token"),
            config=Config(**config),
        )

    def http(self, token: str, line: str, body: Any = None) -> requests.Response:
        method, path = line.split()
        options = {"json": body, "headers": {"Authorization": f"Bearer {token}"}}
        url = f"http://{self.api}{path}"
        return requests.request(method, url, timeout=TIMEOUT_SECONDS, **options)

    def kill(self) -> None:
        """Has the scenario end it with SIGKILL."""
        Path("kill.new").write_text(self.name)
        request = Path("kill.new").rename("kill")
        wait_for(lambda: not request.exists())


NODES = [Node(**addresses) for addresses in json.loads(os.environ["NODES"])]
hedgerow = NODES[0].cli


def holder_of(bucket: str) -> Node:
    name = hedgerow(f"bucket show {bucket}")["bucket"]["holder"]
    return next(node for node in NODES if node.name == name)


def wait_for(find: Callable[[], T]) -> T:
    end = time.monotonic() + TIMEOUT_SECONDS
    while not (found := find()):
        assert time.monotonic() < end, f"not so after {TIMEOUT_SECONDS} s"
        time.sleep(0.1)
    return found


@contextmanager
def refused(code: str) -> Iterator[None]:
    with pytest.raises(ClientError) as raised:
        yield
    assert raised.value.response["Error"]["Code"] == code, raised.value
