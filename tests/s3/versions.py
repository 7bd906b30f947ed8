"""Writes and reads the versioned buckets of a fixture, for `xtask/src/upgrade/clients.rs`.

Usage: versions.py ENDPOINT KEY_FILE COMMAND ARGUMENT...
"""

import hashlib
import json
import sys
from pathlib import Path

import boto3

CONTENT_TYPE = "application/x-fixture"


def enable(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})


def metadata(body):
    return {"length": str(len(body))}


def put(s3, bucket, key, path):
    body = Path(path).read_bytes()
    attributes = {"ContentType": CONTENT_TYPE, "Metadata": metadata(body)}
    s3.put_object(Bucket=bucket, Key=key, Body=body, **attributes)


def delete(s3, bucket, key):
    s3.delete_object(Bucket=bucket, Key=key)


def read(s3, bucket, version):
    """Returns a version's bytes, and checks the attributes that its row holds."""
    reply = s3.get_object(Bucket=bucket, Key=version["Key"], VersionId=version["VersionId"])
    body = reply["Body"].read()
    assert reply["ETag"] == version["ETag"] == f'"{hashlib.md5(body).hexdigest()}"', reply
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


def main(endpoint, key_file, command, *arguments):
    key = json.loads(Path(key_file).read_text())
    s3 = boto3.client(
        "s3",
        endpoint_url=endpoint,
        region_name="us-east-1",
        aws_access_key_id=key["id"],
        aws_secret_access_key=key["secret"],
    )
    {"enable": enable, "put": put, "delete": delete, "dump": dump}[command](s3, *arguments)


if __name__ == "__main__":
    main(*sys.argv[1:])
