"""Wrong requests get S3's own error, and store nothing."""

import base64
import socket
from urllib.parse import urlsplit

import pytest
from harness import HTTP, HTTPS, KEY, MIB, client, connect, keys, noise, refused, send

DATA = noise(2 * MIB + 1)


@pytest.fixture(autouse=True)
def nothing_is_stored(s3, bucket):
    yield
    assert keys(s3, bucket) == []


def test_a_wrong_key_or_signature(bucket):
    for name, code in [(KEY["id"], "SignatureDoesNotMatch"), ("UNKNOWN", "InvalidAccessKeyId")]:
        stranger = client(key={"id": name, "secret": "wrong"})
        with refused(code):
            stranger.put_object(Bucket=bucket, Key="k", Body=DATA)


def test_a_wrong_checksum(s3, bucket):
    for name, size in [("ContentMD5", 16), ("ChecksumCRC32", 4), ("ChecksumSHA256", 32)]:
        wrong = {name: base64.b64encode(bytes(size)).decode()}
        with refused("BadDigest"):
            s3.put_object(Bucket=bucket, Key="k", Body=DATA, **wrong)


@pytest.mark.parametrize(
    ("url", "code"),
    [(HTTP, "XAmzContentSHA256Mismatch"), (HTTPS, "BadDigest")],
    ids=["signed", "trailer"],
)
def test_a_body_that_was_changed_on_the_way(bucket, url, code):
    def damage(request, **_):
        body = bytearray(request.body.read())
        body[1000] ^= 1
        request.body = bytes(body)

    # Over HTTP only the signed hash is to protect the body.
    checksums = "when_required" if url == HTTP else "when_supported"
    own = client(url, request_checksum_calculation=checksums)
    own.meta.events.register("before-send", damage)
    with refused(code):
        own.put_object(Bucket=bucket, Key="k", Body=DATA)


def test_a_body_that_is_shorter_than_announced(s3, bucket):
    url = urlsplit(s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "k"}))
    with connect(HTTP) as connection:
        length = {"Content-Length": len(DATA) + 1}
        connection.request("PUT", f"{url.path}?{url.query}", DATA, length)
        connection.sock.shutdown(socket.SHUT_WR)
        assert b"<Code>IncompleteBody</Code>" in connection.getresponse().read()


def test_a_refusal_reaches_a_client_that_is_still_sending(bucket):
    answer = send("PUT", f"{HTTP}/{bucket}/k", bytes(32 * MIB))
    assert b"<Code>AccessDenied</Code>" in answer.data


def test_oversized_keys_metadata_headers_and_xml(s3, bucket):
    with refused("KeyTooLongError"):
        s3.put_object(Bucket=bucket, Key="k" * 1025)
    with refused("MetadataTooLarge"):
        s3.put_object(Bucket=bucket, Key="k", Metadata={"large": "x" * 40_000})
    assert send("PUT", f"{HTTP}/{bucket}/k", headers={"X-Large": "x" * 70_000}).status == 431
    with refused("MaxMessageLengthExceeded"):
        s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "k" * 16 * MIB}]})


def test_plain_http_at_the_port_for_https(bucket):
    answer = send("PUT", f"{HTTPS}/{bucket}/k", b"x")
    assert (answer.status, b"use https://" in answer.data) == (400, True)


def test_what_is_not_supported_says_so(s3, bucket):
    website = {"IndexDocument": {"Suffix": "index.html"}}
    with refused("NotImplemented"):
        s3.put_bucket_website(Bucket=bucket, WebsiteConfiguration=website)
    with refused("NotImplemented"):
        s3.put_object(Bucket=bucket, Key="k", Body=b"x", ServerSideEncryption="aws:kms:dsse")
