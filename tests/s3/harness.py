"""Clients of the three nodes that the environment names; `cargo xtask e2e s3` starts them."""

import contextlib
import http.client
import json
import os
import random
import subprocess
import time
from datetime import UTC, datetime
from urllib.parse import urlsplit

import boto3
import pytest
import swiftclient
from botocore.config import Config
from botocore.exceptions import ClientError

HTTP, HTTPS, THIRD = os.environ["S3_URLS"].split()
DOMAIN = os.environ["S3_DOMAIN"]
KEY = {"id": os.environ["AWS_ACCESS_KEY_ID"], "secret": os.environ["AWS_SECRET_ACCESS_KEY"]}
MIB = 1 << 20
# Only bounds a hang: nothing here depends on how fast the cluster is.
TIMEOUT_SECONDS = 120


def client(url=HTTP, key=KEY, style="path", **config):
    """A client that never retries, so that no error is hidden. `key` is from `key create`."""
    if style == "virtual":
        url = url.replace("127.0.0.1", DOMAIN)
    config = {"signature_version": "s3v4", "retries": {"total_max_attempts": 1}} | config
    return boto3.client(
        "s3",
        endpoint_url=url,
        verify="s3.crt",
        aws_access_key_id=key["id"],
        aws_secret_access_key=key["secret"],
        config=Config(s3={"addressing_style": style}, read_timeout=TIMEOUT_SECONDS, **config),
    )


def swift(key=KEY):
    url = os.environ["SWIFT_URL"] + "/auth/v1.0"
    return swiftclient.Connection(url, key["id"], key["secret"], retries=0)


def hedgerow(*arguments):
    command = [os.environ["HEDGEROW"], *arguments, "--json"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def new_tenant(name, *options):
    """Creates a tenant, and returns an access key of it."""
    hedgerow("tenant", "create", name, *options)
    return hedgerow("key", "create", name, "--tenant", name)


def usage(tenant):
    """What a tenant has used this month, and the gaps, once all that has ended is reported."""
    now = datetime.now(UTC)

    def report():
        return hedgerow("tenant", "usage", tenant)

    wait_until(lambda: datetime.fromisoformat(report()["traffic_counted_until"]) > now)
    counted = report()
    return counted["tenants"][0]["total"], counted["gaps"]


def connect(url):
    return contextlib.closing(
        http.client.HTTPConnection(urlsplit(url).netloc, timeout=TIMEOUT_SECONDS)
    )


def send(method, url, body=None, headers=None):
    """A request without a signature of its own. Returns the response, with its body in `data`."""
    with connect(url) as connection:
        connection.request(method, "/" + url.split("/", 3)[3], body, headers or {})
        response = connection.getresponse()
        response.data = response.read()
        return response


@contextlib.contextmanager
def refused(code):
    with pytest.raises(ClientError) as raised:
        yield
    assert raised.value.response["Error"]["Code"] == code, raised.value


def read(s3, bucket, key, **options):
    return s3.get_object(Bucket=bucket, Key=key, **options)["Body"].read()


def keys(s3, bucket):
    return [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


def noise(size):
    return random.Random(size).randbytes(size)


def wait_until(condition):
    end = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < end, f"not so after {TIMEOUT_SECONDS} s"
        time.sleep(0.2)
