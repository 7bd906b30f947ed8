"""Getting objects back from versions and backups, and importing a bucket from this cluster."""

import base64
import hashlib
import json
import os
import subprocess
import time
from datetime import UTC, datetime

import pytest
from harness import HTTP, MIB, THIRD, client, hedgerow, keys, noise, read

ODD_KEYS = ["a b+c %41 ü", "../up", "/", "a//b", "dir/", "x\n<y>&"]
DAY_SECONDS = 86_400


def run(*arguments):
    command = [os.environ["HEDGEROW"], *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def refusal(*arguments):
    done = run(*arguments)
    assert done.returncode != 0, done.stdout
    return done.stdout + done.stderr


@pytest.fixture
def versioned(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    return bucket


@pytest.fixture
def importing(bucket, tmp_path):
    """The command that imports the test's bucket."""
    flags = ["--s3-endpoint", HTTP, "--save-to", str(tmp_path)]
    return ["bucket", "import", f"s3://{bucket}", f"{bucket}-copy", *flags]


def put_parts(s3, bucket, key, sizes, **options):
    upload = s3.create_multipart_upload(Bucket=bucket, Key=key, **options)["UploadId"]
    where = {"Bucket": bucket, "Key": key, "UploadId": upload}
    parts = [
        {"PartNumber": n, "ETag": s3.upload_part(PartNumber=n, Body=noise(size), **where)["ETag"]}
        for n, size in enumerate(sizes, 1)
    ]
    done = s3.complete_multipart_upload(MultipartUpload={"Parts": parts}, **where)
    return done, b"".join(map(noise, sizes))


def history(s3, bucket):
    """For each key, all that a client can tell of each version, newest first."""
    found = {}
    for entry in hedgerow("bucket", "versions", bucket)["versions"]:
        where = {"Bucket": bucket, "Key": entry["key"], "VersionId": entry["version"]}
        facts = None
        if not entry["delete_marker"]:
            got = s3.get_object(**where)
            names = ["ETag", "Metadata", "ContentType", "CacheControl", "ServerSideEncryption"]
            facts = [got.get(name) for name in names]
            facts += [hashlib.sha256(got["Body"].read()).digest()]
            facts += s3.get_object_tagging(**where)["TagSet"]
        found.setdefault(entry["key"], []).append(facts)
    return found


def test_an_overwritten_multipart_object_comes_back_the_same(s3, versioned, tmp_path):
    options = {"Metadata": {"a": "1"}, "Tagging": "t=1", "ServerSideEncryption": "AES256"}
    old, data = put_parts(s3, versioned, "k", [6 * MIB, 5 * MIB, 7], **options)
    s3.put_object(Bucket=versioned, Key="k", Body=b"bad")
    s3.delete_object(Bucket=versioned, Key="k")
    deleted = hedgerow("bucket", "versions", versioned, "--deleted")["versions"]
    assert [entry["key"] for entry in deleted] == ["k"]
    file = tmp_path / "file"
    assert "bucket versions" in refusal("bucket", "get", versioned, "k", file)
    hedgerow("bucket", "get", versioned, "k", str(file), "--version-id", old["VersionId"])
    assert file.read_bytes() == data

    hedgerow("bucket", "restore", versioned, "k")
    assert read(s3, versioned, "k") == b"bad"
    for _ in range(2):
        hedgerow("bucket", "restore", versioned, "k", "--version-id", old["VersionId"])
    copy, _, original = history(s3, versioned)["k"]
    assert copy == original
    assert read(s3, versioned, "k", Range=f"bytes={7 * MIB}-") == data[7 * MIB :]


def test_a_prefix_returns_to_a_time_across_pages(s3, versioned):
    for key in ["p/a", "p/z"]:
        s3.put_object(Bucket=versioned, Key=key, Body=b"good")
    time.sleep(0.3)
    then = datetime.now(UTC).isoformat()
    time.sleep(0.3)
    s3.put_object(Bucket=versioned, Key="p/z", Body=b"bad")
    # More than one page of a listing.
    for _ in range(2):
        s3.delete_objects(Bucket=versioned, Delete={"Objects": [{"Key": "p/a"}] * 600})
    done = hedgerow("bucket", "restore", versioned, "--prefix", "p/", "--as-of", then)
    assert [entry["key"] for entry in done["objects"]] == ["p/a", "p/z"]
    assert [read(s3, versioned, key) for key in ["p/a", "p/z"]] == [b"good"] * 2


def test_objects_come_out_of_a_backup_and_stay_in_the_new_folder(s3, bucket, tmp_path):
    _, data = put_parts(s3, bucket, "big/one", [5 * MIB, 9], ServerSideEncryption="AES256")
    for key in ["big", "../up", "big/../../out", "docs/a", "docs/b"]:
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
    target = str(tmp_path / "repository")
    hedgerow("backup", "create", bucket, target)
    listed = hedgerow("backup", "files", target, bucket, "docs/")["entries"]
    assert sorted(entry["path"] for entry in listed) == ["docs/a", "docs/b"]

    done = hedgerow("backup", "extract", target, bucket, "", str(tmp_path / "all"))
    assert (done["files"], done["left"]) == (6, [])
    assert sorted(path.name for path in tmp_path.iterdir()) == ["all", "repository"]
    assert (tmp_path / "all/big/one").read_bytes() == data
    contents = {path.read_bytes() for path in (tmp_path / "all").rglob("*") if path.is_file()}
    assert {b"big", b"../up", b"big/../../out"} <= contents

    away = ["--connect", "127.0.0.1:1"]
    hedgerow("backup", "extract", target, bucket, "docs/a", str(tmp_path / "one"), *away)
    assert [path.name for path in (tmp_path / "one/docs").iterdir()] == ["a"]
    text = refusal("backup", "extract", target, bucket, "big/", tmp_path / "sealed", *away)
    assert 'LEFT OUT "big/one": it is encrypted' in text
    assert "new folder" in refusal("backup", "extract", target, bucket, "", tmp_path / "one")
    assert "no object or prefix" in refusal("backup", "files", target, bucket, "nothing")


def test_an_import_copies_histories_and_catches_up(s3, versioned, importing, tmp_path):
    details = {"Metadata": {"a": "1"}, "Tagging": "t=a%20b", "CacheControl": "no-store"}
    for key in ODD_KEYS:
        s3.put_object(Bucket=versioned, Key=key, Body=b"", **details)
        s3.put_object(Bucket=versioned, Key=key, Body=key.encode(), ContentType="text/x")
    s3.put_object(Bucket=versioned, Key="sealed", Body=noise(9 * MIB), ServerSideEncryption="AES256")
    put_parts(s3, versioned, "parts", [6 * MIB, 5 * MIB + 1, 3], **details)
    marker = s3.delete_object(Bucket=versioned, Key="parts")["VersionId"]
    rule = {"ID": "r", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 400}}
    s3.put_bucket_lifecycle_configuration(Bucket=versioned, LifecycleConfiguration={"Rules": [rule]})

    report, copy = hedgerow(*importing)["import"], f"{versioned}-copy"
    assert history(s3, copy) == history(s3, versioned)
    assert (report["versions"], report["delete_markers"], report["checked_by_length"]) == (14, 1, 0)
    assert "<Days>400</Days>" in (tmp_path / "lifecycle.xml").read_text()
    assert hedgerow("bucket", "show", copy)["settings"]["lifecycle"] == []

    s3.put_object(Bucket=versioned, Key="/", Body=b"third")
    s3.delete_object(Bucket=versioned, Key="dir/")
    report = hedgerow(*importing)["import"]
    assert (report["versions"], report["delete_markers"], report["present"]) == (1, 1, 15)
    assert history(s3, copy) == history(s3, versioned)

    # The source removes a marker. The copy removes nothing, and shows the object again.
    s3.delete_object(Bucket=versioned, Key="parts", VersionId=marker)
    hedgerow(*importing)
    again, gone, first = history(s3, copy)["parts"]
    assert (again, gone) == (first, None)

    s3.delete_object(Bucket=copy, Key="sealed")
    assert "somebody else has written" in refusal(*importing)
    assert "import into a new bucket" in refusal(*importing[:3], versioned, *importing[4:])


def test_a_repeat_keeps_what_a_source_without_versions_has_dropped(s3, bucket, importing):
    for key in ["changed", "deleted"]:
        s3.put_object(Bucket=bucket, Key=key, Body=b"one")
    assert hedgerow(*importing)["import"]["warnings"] == []
    copy = f"{bucket}-copy"
    assert "Status" not in s3.get_bucket_versioning(Bucket=copy)
    s3.put_object(Bucket=bucket, Key="changed", Body=b"two")
    s3.delete_object(Bucket=bucket, Key="deleted")
    assert "now has versioning" in hedgerow(*importing)["import"]["warnings"][0]
    assert (keys(s3, copy), read(s3, copy, "changed")) == (["changed"], b"two")
    assert read(s3, copy, "deleted", VersionId="null") == b"one"


def test_locks_need_a_choice_and_what_stays_behind_is_named(s3, versioned, importing, tmp_path):
    lock = {"ObjectLockEnabled": "Enabled"}
    s3.put_object_lock_configuration(Bucket=versioned, ObjectLockConfiguration=lock)
    until = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": time.time() + DAY_SECONDS}
    s3.put_object(Bucket=versioned, Key="kept", Body=b"1", ObjectLockLegalHoldStatus="ON", **until)
    secret = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": base64.b16encode(noise(16))}
    client(os.environ["S3_URLS"].split()[1]).put_object(
        Bucket=versioned, Key="secret", Body=b"2", **secret
    )
    assert "--with-locks" in refusal(*importing)
    assert "client's own key" in refusal(*importing, "--with-locks")
    left = json.loads((tmp_path / "left.jsonl").read_text())
    assert (left["key"], left["current"]) == ("secret", True)
    head = client(THIRD).head_object(Bucket=f"{versioned}-copy", Key="kept")
    assert (head["ObjectLockMode"], head["ObjectLockLegalHoldStatus"]) == ("GOVERNANCE", "ON")
    assert s3.get_object_lock_configuration(Bucket=f"{versioned}-copy")


def test_snapshots_expire_by_tiers_and_a_hold_comes_first(bucket):
    for name in ["t1", "t2", "t3", "t4", "other"]:
        hedgerow("snapshot", "create", bucket, name)
    hedgerow("snapshot", "hold", bucket, "t2", "--by", "audit")
    expire = ["snapshot", "expire", bucket, "--prefix", "t", "--keep-yearly", "5"]
    assert "every count is 0" in refusal(*expire[:-1], "0")
    plan = hedgerow(*expire, "--dry-run")
    assert {it["name"]: it["reasons"] for it in plan["kept"]} == {
        "t1": ["oldest yearly"],
        "t2": ["held by audit"],
        "t4": ["last", "yearly"],
    }
    assert hedgerow(*expire)["deleted"] == plan["deleted"] == ["t3"]
    left = hedgerow("snapshot", "list", bucket)["snapshots"]
    assert [it["name"] for it in left] == ["t1", "t2", "t4", "other"]
    hedgerow("snapshot", "release", bucket, "t2", "--by", "audit")


def test_a_repeat_does_not_bring_back_what_was_deleted_here(s3, bucket, importing):
    s3.put_object(Bucket=bucket, Key="k", Body=b"1")
    hedgerow(*importing)
    assert "another tenant" in refusal(*importing, "--tenant", "other")
    s3.delete_object(Bucket=f"{bucket}-copy", Key="k")
    assert "has deleted objects" in refusal(*importing)
    assert keys(s3, f"{bucket}-copy") == []
