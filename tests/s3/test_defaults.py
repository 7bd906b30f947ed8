"""Clients that are given only an endpoint and a key, and what they expect of Amazon's S3."""

import re
import subprocess
import sys
from pathlib import Path

import boto3
import pytest
import requests
from harness import HTTP, KEY, MIB, client, hedgerow, keys, noise, read, refused, send


@pytest.mark.parametrize("version", [[], ["--signature-v2"]])
def test_s3cmd(tmp_path, version):
    host, url = HTTP.removeprefix("http://"), f"s3://s3cmd-{len(version)}"
    settings = {"access_key": KEY["id"], "secret_key": KEY["secret"], "use_https": False}
    settings |= {"host_base": host, "host_bucket": host}
    lines = [f"{name} = {value}\n" for name, value in settings.items()]
    (tmp_path / "s3cfg").write_text("".join(["[default]\n", *lines]))

    def s3cmd(*arguments):
        command = [Path(sys.executable).with_name("s3cmd"), "-c", "s3cfg", *version, *arguments]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    # s3cmd sends more than 15 MiB in parts.
    files = {"a b+ü.txt": b"text", "large": noise(16 * MIB)}
    (tmp_path / "up").mkdir()
    for name, data in files.items():
        (tmp_path / "up" / name).write_bytes(data)
    s3cmd("mb", url)
    assert url in s3cmd("ls")
    s3cmd("sync", "up/", url)
    assert "upload" not in s3cmd("sync", "up/", url)
    s3cmd("sync", url, "down/")
    assert {path.name: path.read_bytes() for path in (tmp_path / "down").iterdir()} == files
    s3cmd("mv", f"{url}/a b+ü.txt", f"{url}/moved")
    assert "MD5 sum" in s3cmd("info", f"{url}/moved")
    assert send("GET", s3cmd("signurl", f"{url}/moved", "+600").strip()).data == b"text"
    s3cmd("rb", "--recursive", url)
    assert url not in s3cmd("ls")


def test_the_links_and_forms_of_boto3(bucket):
    s3, at = boto3.client("s3", endpoint_url=HTTP), {"Bucket": bucket, "Key": "a b+c/ü"}
    put = s3.generate_presigned_url("put_object", at)
    assert "AWSAccessKeyId=" in put
    assert send("PUT", put, b"signed").status == 200
    assert send("PUT", put + "&acl", headers={"x-amz-acl": "public-read"}).status == 403
    get = s3.generate_presigned_url("get_object", at | {"ResponseContentType": "text/x y"})
    assert (send("GET", get).data, send("DELETE", put).status) == (b"signed", 403)
    assert send("GET", s3.generate_presigned_url("get_object", at, ExpiresIn=-9)).status == 403
    of_version = at | {"ResponseContentType": "a", "VersionId": "null"}
    link = s3.generate_presigned_url("get_object", of_version)
    names = re.findall(r"(?:response-content-type|versionId)=\w+&", link)
    link = re.sub("|".join(names), "", link) + "&response-content-type%3Da%26versionId=null"
    assert (len(names), send("GET", link).status) == (2, 400)
    of_empty = at | {"ContentMD5": "1B2M2Y8AsgTpgAmY7PhCfg=="}
    assert send("PUT", s3.generate_presigned_url("put_object", of_empty), b"other").status == 400
    form = s3.generate_presigned_post(bucket, "form")
    assert requests.post(form["url"], data=form["fields"], files={"file": b"x"}).status_code == 204


def test_a_key_learns_who_it_is():
    found = boto3.client("sts", endpoint_url=HTTP).get_caller_identity()
    assert (found["UserId"], found["Arn"]) == (KEY["id"], "arn:aws:iam:::user/test")
    wrong = {"aws_access_key_id": KEY["id"], "aws_secret_access_key": "wrong"}
    with refused("SignatureDoesNotMatch"):
        boto3.client("sts", endpoint_url=HTTP, **wrong).get_caller_identity()


@pytest.mark.parametrize("region", ["eu-west-3", "RegionOne"])
def test_a_bucket_reads_back_as_it_was_set(region):
    s3, at = client(region_name=region), {"Bucket": f"in-{region.lower()}"}
    s3.create_bucket(
        **at,
        CreateBucketConfiguration={
            "LocationConstraint": region,
            "Tags": (tags := [{"Key": "team", "Value": "a b"}]),
        },
    )
    assert s3.get_bucket_location(**at)["LocationConstraint"] == region
    assert s3.get_bucket_tagging(**at)["TagSet"] == tags
    rules = [{"ID": "old", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 9}}]
    s3.put_bucket_lifecycle_configuration(**at, LifecycleConfiguration={"Rules": rules})
    found = s3.get_bucket_lifecycle_configuration(**at)
    assert found["Rules"] == rules
    assert found["TransitionDefaultMinimumObjectSize"] == "all_storage_classes_128K"


def test_conditional_deletes(s3, bucket):
    at = {"Bucket": bucket, "Key": "k"}
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    with refused("NoSuchKey"):
        s3.delete_object(**at, IfMatch="*")
    etag = s3.put_object(**at, Body=b"x")["ETag"]
    with refused("PreconditionFailed"):
        s3.delete_object(**at, IfMatch='"other"')
    assert s3.delete_object(**at, IfMatch=etag)["DeleteMarker"]
    with refused("PreconditionFailed"):
        s3.delete_object(**at, IfMatch="*")


def test_a_full_bucket_accepts_an_overwrite_that_does_not_grow_it(s3):
    hedgerow("bucket", "create", "full", "--quota", "2MiB")
    s3.put_object(Bucket="full", Key="k", Body=bytes(2 * MIB))
    s3.put_object(Bucket="full", Key="k", Body=noise(2 * MIB))
    for key, size in [("k", 2 * MIB + 1), ("other", 1)]:
        with refused("QuotaExceeded"):
            s3.put_object(Bucket="full", Key=key, Body=bytes(size))
    assert (keys(s3, "full"), read(s3, "full", "k")) == (["k"], noise(2 * MIB))
