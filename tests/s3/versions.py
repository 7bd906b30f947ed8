"""Writes and reads the versioned buckets of a fixture, for `xtask/src/upgrade/clients.rs`.

Usage: versions.py ENDPOINT KEY_FILE COMMAND ARGUMENT...
"""

import hashlib
import json
import sys
from pathlib import Path

import boto3
from botocore.exceptions import ClientError

CONTENT_TYPE = "application/x-fixture"
CUSTOMER_KEY = {
    "SSECustomerAlgorithm": "AES256",
    "SSECustomerKey": "the key of the fixture, 32 bytes",
}
# The server-side encryption of an object, by the first component of its key.
ENCRYPTION = {
    "sse-s3": {"ServerSideEncryption": "AES256"},
    "sse-kms": {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "fixture"},
    "sse-c": CUSTOMER_KEY,
}


def encryption(key: str) -> dict[str, str]:
    return ENCRYPTION.get(key.partition("/")[0], {})


def enable(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})


def metadata(body):
    return {"length": str(len(body))}


def put(s3, bucket, key, path):
    body = Path(path).read_bytes()
    attributes = {"ContentType": CONTENT_TYPE, "Metadata": metadata(body)}
    s3.put_object(Bucket=bucket, Key=key, Body=body, **attributes, **encryption(key))


def delete(s3, bucket, key):
    s3.delete_object(Bucket=bucket, Key=key)


def read(s3, bucket, version):
    """Returns a version's bytes, and checks the attributes that its row holds."""
    key = version["Key"]
    customer_key = CUSTOMER_KEY if encryption(key) == CUSTOMER_KEY else {}
    reply = s3.get_object(Bucket=bucket, Key=key, VersionId=version["VersionId"], **customer_key)
    body = reply["Body"].read()
    assert reply["ETag"] == version["ETag"], reply
    # With SSE-C the ETag is not the MD5 of the plaintext.
    assert customer_key or reply["ETag"] == f'"{hashlib.md5(body).hexdigest()}"', reply
    for name, value in encryption(key).items():
        assert name == "SSECustomerKey" or reply[name] == value, reply
    assert (reply["ContentType"], reply["Metadata"]) == (CONTENT_TYPE, metadata(body)), reply
    return list(body)


def objects(s3, bucket):
    """Returns each key's versions, oldest first; None is a delete marker."""
    assert s3.get_bucket_versioning(Bucket=bucket)["Status"] == "Enabled", bucket
    found = {}
    # One entry a page, because boto3 loses the order between versions and delete markers.
    for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket, MaxKeys=1):
        for version in page.get("Versions", []):
            found.setdefault(version["Key"], []).insert(0, read(s3, bucket, version))
        for marker in page.get("DeleteMarkers", []):
            found.setdefault(marker["Key"], []).insert(0, None)
    return found


def dump(s3, path):
    names = [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]]
    Path(path).write_text(json.dumps({name: objects(s3, name) for name in names}))


def check_limits(s3, bucket):
    """The key reads the objects below `shared/`, and is refused the object `private`."""
    for entry in s3.list_objects_v2(Bucket=bucket, Prefix="shared/")["Contents"]:
        assert len(s3.get_object(Bucket=bucket, Key=entry["Key"])["Body"].read()) == entry["Size"]
    refusal = None
    try:
        s3.get_object(Bucket=bucket, Key="private")
    except ClientError as error:
        refusal = error.response["Error"]["Code"]
    assert refusal == "AccessDenied", refusal


def main(endpoint, key_file, command, *arguments):
    key = json.loads(Path(key_file).read_text())
    s3 = boto3.client(
        "s3",
        endpoint_url=endpoint,
        region_name="us-east-1",
        aws_access_key_id=key["id"],
        aws_secret_access_key=key["secret"],
    )
    commands = {each.__name__: each for each in (enable, put, delete, dump, check_limits)}
    commands[command](s3, *arguments)


if __name__ == "__main__":
    main(*sys.argv[1:])
