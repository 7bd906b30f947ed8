"""A tenant through S3 and Swift: its suspension, its classes, and the access log."""

import json
from pathlib import Path

import pytest
import swiftclient
from harness import (
    HTTP,
    THIRD,
    client,
    hedgerow,
    new_tenant,
    read,
    refused,
    send,
    swift,
    wait_until,
)


def logged(bucket):
    files = Path().glob("**/access-log/access.log")
    lines = [json.loads(line) for file in files for line in file.read_text().splitlines()]
    return sorted((it for it in lines if it.get("bucket") == bucket), key=lambda it: it["time"])


def test_no_path_leads_to_a_suspended_tenants_data(s3):
    key = new_tenant("overdue")
    own = client(key=key)
    own.create_bucket(Bucket="overdue")
    own.put_object(Bucket="overdue", Key="k", Body=b"data")
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    policy = {"Statement": [statement | {"Resource": "arn:aws:s3:::overdue/*"}]}
    own.put_bucket_policy(Bucket="overdue", Policy=json.dumps(policy))
    presigned = own.generate_presigned_url("get_object", {"Bucket": "overdue", "Key": "k"})
    urls = [presigned, f"{HTTP}/overdue/k", f"{THIRD}/overdue/k"]
    signed_in = swift(key)
    assert signed_in.get_object("overdue", "k")[1] == b"data"
    s3.create_bucket(Bucket="loot")

    def all_answer(status):
        return all(send("GET", url).status == status for url in urls)

    wait_until(lambda: all_answer(200))
    hedgerow("tenant", "suspend", "overdue")
    wait_until(lambda: all_answer(403))
    with refused("AccessDenied"):
        read(s3, "overdue", "k")
    with refused("AccessDenied"):
        s3.copy_object(Bucket="loot", Key="k", CopySource="overdue/k")
    with pytest.raises(swiftclient.ClientException):
        signed_in.get_object("overdue", "k")
    assert hedgerow("bucket", "show", "overdue")["bucket"]["tenant"] == "overdue"
    assert "suspended" in json.dumps(hedgerow("bucket", "show", "overdue"))

    hedgerow("tenant", "resume", "overdue")
    wait_until(lambda: all_answer(200))


def test_a_confined_tenants_buckets_have_its_class():
    hedgerow("class", "create", "pair", "--replication-factor", "2")
    key = new_tenant("confined", "--classes", "pair")
    client(key=key).create_bucket(Bucket="by-s3")
    swift(key).put_container("by-swift")
    with pytest.raises(swiftclient.ClientException):
        swift(key).put_container("chosen", {"X-Storage-Policy": "bronze"})
    buckets = hedgerow("bucket", "list")["buckets"]
    assert [it["class"] for it in buckets if it["tenant"] == "confined"] == ["pair", "pair"]


def test_the_access_log_has_each_request_and_no_secret():
    key, name = new_tenant("logged"), 'a "name"\nwith\\ ü'
    own = client(key=key)
    own.create_bucket(Bucket="logged")
    own.put_object(Bucket="logged", Key=name, Body=b"12345")
    url = own.generate_presigned_url("get_object", {"Bucket": "logged", "Key": name})
    assert send("GET", url).status == 200
    assert swift(key).get_object("logged", name)[1] == b"12345"
    with refused("SignatureDoesNotMatch"):
        read(client(key=key | {"secret": "wrong"}), "logged", name)
    assert send("GET", f"{HTTP}/logged/k").status == 403

    wait_until(lambda: len(logged("logged")) == 6)
    lines = logged("logged")
    assert [(it["protocol"], it["operation"], it["status"], it["key"]) for it in lines] == [
        ("s3", "CreateBucket", 200, key["id"]),
        ("s3", "PutObject", 200, key["id"]),
        ("s3", "GetObject", 200, key["id"]),
        ("swift", "GetObject", 200, key["id"]),
        ("s3", "GetObject", 403, key["id"]),
        ("s3", "GetObject", 403, None),
    ]
    assert [it["authenticated"] for it in lines] == [True] * 4 + [False] * 2
    for line in lines[2:4]:
        facts = [line[it] for it in ("object", "tenant", "address", "sent_bytes")]
        assert facts == [name, "logged", "127.0.0.1", 5]
    text = json.dumps(lines)
    assert key["secret"] not in text
    assert url.partition("X-Amz-Signature=")[2] not in text
    own.copy_object(Bucket="logged", Key="copy", CopySource={"Bucket": "logged", "Key": name})
    wait_until(lambda: logged("logged")[-1].get("source_object") == name)
    listed = hedgerow("key", "list")["keys"]
    assert next(it for it in listed if it["id"] == key["id"])["last_used_at"]


def test_the_audit_log_has_what_clients_do_to_a_bucket():
    key = new_tenant("audited")
    own = client(key=key)
    own.create_bucket(Bucket="audited")
    own.put_bucket_versioning(Bucket="audited", VersioningConfiguration={"Status": "Suspended"})
    own.list_objects_v2(Bucket="audited")
    swift(key).delete_container("audited")

    def actions():
        entries = hedgerow("audit", "--actor", "key:audited")["entries"]
        return sorted((it["action"], it["target"]) for it in entries)

    wait_until(lambda: len(actions()) == 3)
    assert actions() == [(f"bucket.{it}", "audited") for it in ("create", "delete", "set")]


def test_swifts_lines_name_the_bucket_of_a_container():
    key = new_tenant("boxed")
    swift(key).put_container("My Box")
    swift(key).put_object("My Box", "k", b"data")
    buckets = hedgerow("bucket", "list")["buckets"]
    name = next(it["name"] for it in buckets if it["tenant"] == "boxed")
    wait_until(lambda: "/v1/AUTH_boxed/My%20Box/k" in [it["path"] for it in logged(name)])
