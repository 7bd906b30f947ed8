"""clients.py COMMAND ARGUMENT...: an application that uses a disk, a share and a bucket together.

It writes numbered records in named batches. Each record is a row in SQLite, then a file through
libnfs, then a version of an object through boto3. `cargo xtask e2e mirror` sets the environment.
"""

import hashlib
import json
import os
import sqlite3
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

import boto3
import botocore
from botocore.config import Config
from botocore.exceptions import ClientError

SHARE, BUCKET = (name + os.environ["SUFFIX"] for name in ["files", "photos"])
RECORD_BYTES = 6000
# Keeps the records few, since each comparison reads all of them.
PAUSE_SECONDS = 0.2
# Only bounds a hang.
TIMEOUT_SECONDS = 120


def contents(name, size=RECORD_BYTES):
    return hashlib.shake_128(name.encode()).digest(size)


BALLAST = contents("ballast", 2 << 20)


def connect(attempts=10, **options):
    retries = {"total_max_attempts": attempts}
    config = Config(read_timeout=TIMEOUT_SECONDS, retries=retries, **options)
    return boto3.client("s3", endpoint_url=os.environ["S3"], verify="ca.pem", config=config)


def nfs(*command):
    """Runs a tool of libnfs. The last argument is a path in the share."""
    port = os.environ["NFS_PORT"]
    url = f"nfs://127.0.0.1/{SHARE}{command[-1]}?nfsport={port}&mountport={port}"
    return subprocess.check_output([*command[:-1], url], timeout=TIMEOUT_SECONDS)


def write_file(name, data):
    Path("upload").write_bytes(data)
    nfs("nfs-cp", "upload", f"/{name}")


def database():
    # In the default mode a commit is the journal's removal, which only EXTRA syncs.
    connection = sqlite3.connect("mount/shop.db", isolation_level=None)
    connection.execute("pragma synchronous = extra")
    return closing(connection)


def prepare():
    """Creates the table, and data that never changes and so must not travel twice."""
    with database() as db:
        db.execute("create table records (batch, number, data, primary key (batch, number))")
    write_file("ballast", BALLAST)
    s3 = connect()
    s3.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=BUCKET, Key="ballast", Body=BALLAST, ServerSideEncryption="AES256")
    s3.put_object(Bucket=BUCKET, Key="public", Body=b"for everybody")
    s3.delete_object(Bucket=BUCKET, Key="deleted")
    grant = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    grant["Resource"] = f"arn:aws:s3:::{BUCKET}/public"
    policy = {"Version": "2012-10-17", "Statement": [grant]}
    s3.put_bucket_policy(Bucket=BUCKET, Policy=json.dumps(policy))


def write(batch, count):
    """The length of the file BATCH.done is the number of acknowledged records."""
    s3 = connect()
    with database() as db, open(f"{batch}.done", "wb", buffering=0) as done:
        for number in range(int(count)):
            data = contents(f"{batch}-{number}")
            db.execute("insert into records values (?, ?, ?)", (batch, number, data))
            write_file(f"{batch}-{number}", data)
            s3.put_object(Bucket=BUCKET, Key=batch, Body=data, ServerSideEncryption="AES256")
            done.write(b".")
            time.sleep(PAUSE_SECONDS)


def read_object(s3, key, **version):
    reply = s3.get_object(Bucket=BUCKET, Key=key, **version)
    assert reply["ServerSideEncryption"] == "AES256", reply
    return reply["Body"].read()


def read_batch(s3, batch, rows, names, ids):
    """Checks that all three have the batch as it was at one moment."""
    expected = [contents(f"{batch}-{number}") for number in range(len(rows))]
    assert rows == expected, f"{batch}: the rows differ"
    files = [nfs("nfs-cat", f"/{batch}-{number}") for number in range(len(names))]
    # A PUT that was retried may have left two equal versions.
    objects = list(dict.fromkeys(read_object(s3, batch, VersionId=one) for one in ids))
    counts = {"rows": len(rows), "files": len(files), "records": len(objects)}
    assert len(rows) >= len(files) >= len(objects) >= len(rows) - 1, (batch, counts)
    assert objects == expected[: len(objects)], f"{batch}: the versions differ"
    # The file of an unfinished record may be incomplete.
    assert files[: len(objects)] == objects, f"{batch}: the files differ"
    return {**counts, "versions": ids, "digest": hashlib.sha256(b"".join(files)).hexdigest()}


def read():
    """Verifies everything, and describes each batch."""
    s3, rows, ids, names = connect(), {}, {}, {}
    with database() as db:
        assert db.execute("pragma integrity_check").fetchall() == [("ok",)]
        for batch, data in db.execute("select batch, data from records order by number"):
            rows.setdefault(batch, []).append(data)
    for line in nfs("nfs-ls", "").decode().splitlines():
        name = line.split()[-1]
        names.setdefault(name.split("-")[0], []).append(name)
    listing = s3.get_paginator("list_object_versions").paginate(Bucket=BUCKET).build_full_result()
    for version in reversed(listing["Versions"]):
        ids.setdefault(version["Key"], []).append(version["VersionId"])
    assert set(names) - set(rows) == {"ballast"}, names
    assert set(ids) - set(rows) == {"ballast", "public"}, ids
    assert [marker["Key"] for marker in listing["DeleteMarkers"]] == ["deleted"]
    assert s3.get_bucket_versioning(Bucket=BUCKET)["Status"] == "Enabled"
    assert nfs("nfs-cat", "/ballast") == read_object(s3, "ballast") == BALLAST
    return {
        batch: read_batch(s3, batch, rows[batch], names.get(batch, []), ids.get(batch, []))
        for batch in rows
    }


def probe():
    """The HTTP status of one GET of the public object, by its owner and by anybody."""

    def status(**options):
        try:
            reply = connect(1, **options).get_object(Bucket=BUCKET, Key="public")
        except ClientError as error:
            reply = error.response
        return reply["ResponseMetadata"]["HTTPStatusCode"]

    return {"owner": status(), "anybody": status(signature_version=botocore.UNSIGNED)}


if __name__ == "__main__":
    commands = {command.__name__: command for command in [prepare, write, read, probe]}
    print(json.dumps(commands[sys.argv[1]](*sys.argv[2:])))
