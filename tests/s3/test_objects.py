"""What boto3 does with buckets and objects."""

import base64
import hashlib
import json
import zlib

import pytest
import requests
from harness import DOMAIN, HTTP, HTTPS, MIB, THIRD, client, keys, noise, read, refused, send

AWKWARD_KEYS = [
    "a b",
    " padded ",
    "a+b",
    "100%",
    "%41%2F",
    "..",
    "a/../b",
    "./a",
    "a//b",
    "/leading",
    "trailing/",
    "a?b#c&d=e",
    "<tag>&amp;\"'\\",
    "line\nfeed\ttab\rreturn",
    "\u00e9",
    "e\u0301",
    "日本語/🦔",
    "k" * 1024,
    "ü" * 512,
]


@pytest.mark.parametrize("style", ["path", "virtual"])
@pytest.mark.parametrize("url", [HTTP, HTTPS], ids=["http", "https"])
def test_a_bucket_lives_and_every_node_serves_it(s3, url, style):
    own, name, data = client(url, style=style), f"{style}-{url.split(':')[0]}", noise(MIB + 7)
    own.create_bucket(Bucket=name)
    assert name in [entry["Name"] for entry in own.list_buckets()["Buckets"]]
    put = own.put_object(Bucket=name, Key="a/b", Body=data)
    assert put["ETag"] == f'"{hashlib.md5(data).hexdigest()}"'
    assert read(own, name, "a/b") == read(s3, name, "a/b") == data
    with refused("BucketNotEmpty"):
        own.delete_bucket(Bucket=name)
    s3.delete_object(Bucket=name, Key="a/b")
    with refused("NoSuchKey"):
        read(own, name, "a/b")
    own.delete_bucket(Bucket=name)
    with refused("NoSuchBucket"):
        keys(s3, name)


def test_the_default_checksum_arrives_in_a_trailer_and_comes_back(bucket):
    secure, sent, data = client(HTTPS), {}, noise(2 * MIB + 1)
    secure.meta.events.register("before-send", lambda request, **_: sent.update(request.headers))
    secure.put_object(Bucket=bucket, Key="k", Body=data)
    assert sent["X-Amz-Trailer"] == b"x-amz-checksum-crc32"
    got = secure.get_object(Bucket=bucket, Key="k", ChecksumMode="ENABLED")
    assert base64.b64decode(got["ChecksumCRC32"]) == zlib.crc32(data).to_bytes(4)
    assert "ContentEncoding" not in got
    assert got["Body"].read() == data


def test_awkward_keys_come_back_as_they_went_in(s3, bucket):
    for key in AWKWARD_KEYS:
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
    ordered, other = sorted(AWKWARD_KEYS, key=str.encode), client(HTTPS, style="virtual")
    for listing in ["list_objects", "list_objects_v2"]:
        pages = s3.get_paginator(listing).paginate(Bucket=bucket, MaxKeys=3)
        assert [entry["Key"] for page in pages for entry in page["Contents"]] == ordered
    for key in AWKWARD_KEYS:
        s3.copy_object(Bucket=bucket, Key="copy", CopySource={"Bucket": bucket, "Key": key})
        assert read(other, bucket, key) == read(s3, bucket, "copy") == key.encode()
    everything = [{"Key": key} for key in [*AWKWARD_KEYS, "copy"]]
    deleted = s3.delete_objects(Bucket=bucket, Delete={"Objects": everything})["Deleted"]
    assert sorted(entry["Key"] for entry in deleted) == sorted([*AWKWARD_KEYS, "copy"])
    assert keys(s3, bucket) == []


def test_listings_group_by_delimiter_below_a_prefix(s3, bucket):
    for key in ["a", "d/1", "d/e/1", "d/e/2", "d/f/1", "d/g", "z/1"]:
        s3.put_object(Bucket=bucket, Key=key)
    for listing in ["list_objects", "list_objects_v2"]:
        pages = s3.get_paginator(listing)
        found = pages.paginate(Bucket=bucket, Prefix="d/", Delimiter="/", MaxKeys=1)
        names = found.search("[Contents[].Key, CommonPrefixes[].Prefix][]")
        assert [name for name in names if name] == ["d/1", "d/e/", "d/f/", "d/g"]


def test_ranges_and_conditions(s3, bucket):
    data, at = noise(2 * MIB), {"Bucket": bucket, "Key": "k"}
    etag = s3.put_object(**at, Body=data, IfNoneMatch="*")["ETag"]
    assert read(s3, bucket, "k", Range=f"bytes={MIB - 5}-{MIB + 4}") == data[MIB - 5 : MIB + 5]
    assert read(s3, bucket, "k", Range="bytes=-3", IfMatch=etag) == data[-3:]
    with refused("InvalidRange"):
        s3.get_object(**at, Range=f"bytes={len(data)}-")
    with refused("304"):
        s3.get_object(**at, IfNoneMatch=etag)
    for condition in [{"IfNoneMatch": "*"}, {"IfMatch": '"0"'}]:
        with refused("PreconditionFailed"):
            s3.put_object(**at, Body=b"lost", **condition)
    s3.put_object(**at, Body=b"new", IfMatch=etag)
    with refused("PreconditionFailed"):
        s3.get_object(**at, IfMatch=etag)


def test_metadata_and_tags_are_kept_and_copied(s3, bucket):
    given = {"Metadata": {"colour": "green"}, "ContentType": "text/x", "CacheControl": "no-store"}
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", Tagging="a=1&b=two%20words", **given)
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/k")
    head = s3.head_object(Bucket=bucket, Key="copy")
    assert {name: head[name] for name in given} == given
    tags = s3.get_object_tagging(Bucket=bucket, Key="copy")["TagSet"]
    assert tags == [{"Key": "a", "Value": "1"}, {"Key": "b", "Value": "two words"}]


def test_multipart_with_a_copied_part(s3, bucket):
    data, at = noise(5 * MIB + 1), {"Bucket": bucket, "Key": "whole"}
    s3.put_object(Bucket=bucket, Key="source", Body=data)
    at["UploadId"] = s3.create_multipart_upload(**at)["UploadId"]
    copied = s3.upload_part_copy(
        **at, PartNumber=1, CopySource=f"{bucket}/source", CopySourceRange=f"bytes=1-{5 * MIB}"
    )
    last = client(THIRD).upload_part(**at, PartNumber=2, Body=b"end")
    assert [part["Size"] for part in s3.list_parts(**at)["Parts"]] == [5 * MIB, 3]
    tags = enumerate([copied["CopyPartResult"]["ETag"], last["ETag"]], 1)
    parts = [{"PartNumber": number, "ETag": tag} for number, tag in tags]
    done = s3.complete_multipart_upload(**at, MultipartUpload={"Parts": parts})
    assert done["ETag"].endswith('-2"')
    assert read(s3, bucket, "whole") == data[1:] + b"end"
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)


def test_versions_outlive_overwrites_and_deletes(s3, bucket):
    at = {"Bucket": bucket, "Key": "k"}
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    old, new = (s3.put_object(**at, Body=body)["VersionId"] for body in [b"old", b"new"])
    marker = s3.delete_object(**at)["VersionId"]
    assert keys(s3, bucket) == []
    listed = s3.list_object_versions(Bucket=bucket)
    assert [entry["VersionId"] for entry in listed["Versions"]] == [new, old]
    assert read(s3, bucket, "k", VersionId=old) == b"old"
    s3.delete_object(**at, VersionId=marker)
    assert read(s3, bucket, "k") == b"new"


def test_presigned_urls_and_forms(s3, bucket):
    at = {"Bucket": bucket, "Key": "a b+c"}
    assert send("PUT", s3.generate_presigned_url("put_object", at), b"signed").status == 200
    assert send("GET", s3.generate_presigned_url("get_object", at)).data == b"signed"
    form = s3.generate_presigned_post(bucket, "form", Conditions=[["content-length-range", 1, 6]])
    for body, status in [(b"posted", 204), (b"too long", 400)]:
        answer = requests.post(form["url"], data=form["fields"], files={"file": body})
        assert answer.status_code == status, answer.text
    assert read(s3, bucket, "form") == b"posted"


def test_cors_admits_only_the_listed_origin(s3, bucket):
    rule = {"AllowedOrigins": ["https://app.test"], "AllowedMethods": ["PUT"]}
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [rule]})
    for origin, allowed in [("https://app.test", "https://app.test"), ("https://b.test", None)]:
        headers = {"Origin": origin, "Access-Control-Request-Method": "PUT"}
        answer = send("OPTIONS", f"{HTTP}/{bucket}/k", headers=headers)
        assert answer.headers["Access-Control-Allow-Origin"] == allowed


def test_acls_and_policies_open_only_what_they_name(s3, bucket):
    for key, acl in [("open", "public-read"), ("closed", "private"), ("site/a", "private")]:
        s3.put_object(Bucket=bucket, Key=key, Body=b"x", ACL=acl)

    def anonymous():
        return [
            send("GET", f"{HTTP}/{bucket}/{key}").status for key in ["open", "closed", "site/a"]
        ]

    assert anonymous() == [200, 403, 403]
    statement = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::{bucket}/site/*",
    }
    policy = {"Version": "2012-10-17", "Statement": [statement]}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps(policy))
    assert anonymous() == [200, 403, 200]
    assert send("PUT", f"{HTTP}/{bucket}/site/b", b"x").status == 403


def test_a_storage_class_reads_back(s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", StorageClass="STANDARD_IA")
    assert s3.head_object(Bucket=bucket, Key="k")["StorageClass"] == "STANDARD_IA"
    assert s3.list_objects_v2(Bucket=bucket)["Contents"][0]["StorageClass"] == "STANDARD_IA"


def test_a_nodes_name_below_the_domain_is_no_bucket(s3, bucket):
    by_name = client(HTTP.replace("127.0.0.1", f"node-1.{DOMAIN}"))
    by_name.put_object(Bucket=bucket, Key="k", Body=b"x")
    assert read(s3, bucket, "k") == b"x"
