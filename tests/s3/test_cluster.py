"""Buckets as disks of the cluster: tenants, clones, space, Swift, and the nodes' memory."""

import json
import os
import time
from pathlib import Path

from harness import (
    HTTP,
    MIB,
    THIRD,
    client,
    connect,
    hedgerow,
    keys,
    noise,
    read,
    refused,
    send,
    swift,
    wait_until,
)

STREAMED_MIB = 256
# A node that held the object would grow by all of it.
GROWTH_MIB_MAX = 128


def test_a_tenant_is_held_to_its_quota_and_its_own_buckets(s3, bucket):
    hedgerow("tenant", "create", "acme", "--quota", "8MiB")
    acme = client(THIRD, hedgerow("key", "create", "acme", "--tenant", "acme"))
    acme.create_bucket(Bucket="acme")
    acme.put_object(Bucket="acme", Key="fits", Body=noise(5 * MIB))
    with refused("QuotaExceeded"):
        acme.put_object(Bucket="acme", Key="beyond", Body=noise(5 * MIB))
    assert keys(acme, "acme") == ["fits"]
    assert [entry["Name"] for entry in acme.list_buckets()["Buckets"]] == ["acme"]
    for stranger, name in [(acme, bucket), (s3, "acme")]:
        with refused("AccessDenied"):
            keys(stranger, name)


def test_the_class_of_a_key_limits_its_buckets():
    hedgerow("class", "create", "slow", "--max-bandwidth", "2MiB")
    slow = client(key=hedgerow("key", "create", "slow", "--class", "slow"))
    slow.create_bucket(Bucket="slow")
    began = time.monotonic()
    slow.put_object(Bucket="slow", Key="k", Body=noise(4 * MIB))
    assert read(slow, "slow", "k") == noise(4 * MIB)
    # 4 s at that rate, less a burst.
    assert time.monotonic() - began > 2


def test_a_cloned_snapshot_is_a_bucket(s3, bucket):
    data = noise(2 * MIB)
    s3.put_object(Bucket=bucket, Key="kept", Body=data)
    hedgerow("snapshot", "create", bucket, "before")
    s3.delete_object(Bucket=bucket, Key="kept")
    s3.put_object(Bucket=bucket, Key="later", Body=b"parent")
    hedgerow("disk", "clone", f"{bucket}@before", "cloned")
    s3.put_object(Bucket="cloned", Key="own", Body=b"clone")
    assert (keys(s3, bucket), keys(s3, "cloned")) == (["later"], ["kept", "own"])
    assert read(s3, "cloned", "kept") == data


def test_swift_and_s3_share_their_objects(s3, bucket):
    data = noise(MIB + 1)
    s3.put_object(Bucket=bucket, Key="from s3/ü", Body=data, Metadata={"colour": "green"})
    headers, body = swift().get_object(bucket, "from s3/ü")
    assert (body == data, headers["x-object-meta-colour"]) == (True, "green")
    swift().put_object(bucket, "from swift", b"hello")
    assert read(s3, bucket, "from swift") == b"hello"


def test_a_large_object_of_swift_has_its_size_and_bytes(s3, bucket):
    other, segments, data = swift(), f"{bucket}-segments", noise(3000)
    other.put_container(segments)
    for number in range(3):
        other.put_object(segments, f"part/{number}", data[number * 1000 :][:1000])
    manifest = json.dumps([{"path": f"/{segments}/part/{number}"} for number in range(3)])
    other.put_object(bucket, "static", manifest, query_string="multipart-manifest=put")
    other.put_object(bucket, "dynamic", b"", headers={"X-Object-Manifest": f"{segments}/part/"})
    for entry in s3.list_objects_v2(Bucket=bucket)["Contents"]:
        key = entry["Key"]
        assert entry["Size"] == s3.head_object(Bucket=bucket, Key=key)["ContentLength"] == 3000
        part = read(s3, bucket, key, Range="bytes=990-2009", IfMatch=entry["ETag"])
        assert part == data[990:2010]
        s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/{key}")
        assert read(s3, bucket, "copy") == data
        # Its ACL does not open the segments.
        s3.put_object_acl(Bucket=bucket, Key=key, ACL="public-read")
        assert send("GET", f"{HTTP}/{bucket}/{key}").status == 403


def test_a_lifecycle_rule_expires_what_it_names(s3, bucket):
    for key in ["logs/a", "other"]:
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    rule = {
        "Status": "Enabled",
        "Filter": {"Prefix": "logs/"},
        "Expiration": {"Date": "2020-01-01"},
    }
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    wait_until(lambda: keys(s3, bucket) == ["other"])


def resident_mib():
    """Of each node."""
    pids = os.environ["NODE_PIDS"].split()
    pages = [int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in pids]
    return [count * os.sysconf("SC_PAGESIZE") // MIB for count in pages]


def stored_mib(bucket):
    return hedgerow("disk", "show", bucket)["disk"]["stored_bytes"] / MIB


def test_a_large_object_streams_in_bounded_memory_and_its_space_comes_back(s3, bucket):
    at, block, samples = {"Bucket": bucket, "Key": "large"}, noise(MIB - 4), [resident_mib()]

    def pieces():
        for number in range(STREAMED_MIB):
            samples.append(resident_mib())
            yield number.to_bytes(4) + block

    # The third node holds the bucket, so that the first passes the body on.
    client(THIRD).put_object(**at, Body=noise(4 * MIB))
    length = {"Content-Length": STREAMED_MIB * MIB}
    assert send("PUT", s3.generate_presigned_url("put_object", at), pieces(), length).status == 200
    with connect(HTTP) as connection:
        connection.request("GET", s3.generate_presigned_url("get_object", at).removeprefix(HTTP))
        response = connection.getresponse()
        assert all(response.read(MIB) == piece for piece in pieces())
    growth = [max(node) - node[0] for node in zip(*samples, strict=True)]
    assert max(growth) < GROWTH_MIB_MAX, growth

    part = {"Bucket": bucket, "Key": "abandoned"}
    part["UploadId"] = s3.create_multipart_upload(**part)["UploadId"]
    s3.upload_part(**part, PartNumber=1, Body=noise(4 * MIB))
    with refused("BadDigest"):
        s3.put_object(**at, Body=noise(4 * MIB), ChecksumCRC32="AAAAAA==")
    assert stored_mib(bucket) >= STREAMED_MIB
    s3.abort_multipart_upload(**part)
    s3.delete_object(**at)
    wait_until(lambda: stored_mib(bucket) < 1)
