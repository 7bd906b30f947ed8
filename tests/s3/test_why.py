"""`hedgerow why` sees the time that a request spends at its gateway, in either protocol."""

import time
from collections.abc import Iterator
from urllib.parse import urlsplit

from harness import HTTP, MIB, connect, hedgerow, send, swift

PAUSE_SECONDS = 3


def slowly() -> Iterator[bytes]:
    yield b"a"
    time.sleep(PAUSE_SECONDS)
    yield b"b"


def check_client_is_named(bucket: str, operation: str) -> None:
    why = hedgerow("why", bucket)
    request = next(it for it in why["slowest"] if it["operation"] == operation)
    waited = sum(it["duration_seconds"] for it in request["stages"] if it["stage"] == "client")
    # The gateway waits for the client only once it has found the bucket.
    assert waited > PAUSE_SECONDS / 3, why


def test_a_slow_upload_through_s3(s3, bucket: str) -> None:
    s3.head_bucket(Bucket=bucket)
    url = s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "k"})
    assert send("PUT", url, slowly(), {"Content-Length": "2"}).status == 200
    check_client_is_named(bucket, "write")


def test_a_slow_upload_through_swift(s3, bucket: str) -> None:
    s3.head_bucket(Bucket=bucket)
    swift().put_object(bucket, "k", slowly())
    check_client_is_named(bucket, "write")


def test_a_slow_download(s3, bucket: str) -> None:
    # More than the sockets' buffers take.
    s3.put_object(Bucket=bucket, Key="k", Body=bytes(24 * MIB))
    url = urlsplit(s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "k"}))
    with connect(HTTP) as connection:
        connection.request("GET", f"{url.path}?{url.query}")
        response = connection.getresponse()
        time.sleep(PAUSE_SECONDS)
        assert len(response.read()) == 24 * MIB
    check_client_is_named(bucket, "read")
