"""No clone, revert, restore, change of owner or reused name widens access to a bucket."""

import json
import os
import subprocess
from pathlib import Path

import pytest
import swiftclient
from harness import HTTP, client, hedgerow, read, refused, send, wait_until
from swiftclient.utils import generate_temp_url


def tenant(name):
    """Creates it, and returns its key `app`."""
    hedgerow("tenant", "create", name)
    return hedgerow("key", "create", "app", "--tenant", name)


def policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": list(statements)})


def rule(effect, principal, path):
    resource = f"arn:aws:s3:::{path}"
    return {"Effect": effect, "Principal": principal, "Action": "s3:Get*", "Resource": resource}


def public(bucket, *keys):
    return [key for key in keys if send("GET", f"{HTTP}/{bucket}/{key}").status == 200]


def warnings(answer):
    return " ".join(answer["disk"]["warnings"])


def refusal(*arguments: str) -> str:
    command = [os.environ["HEDGEROW"], *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode != 0, done.stdout
    return done.stderr


def swift(key, account):
    url, user = os.environ["SWIFT_URL"] + "/auth/v1.0", f"{account}:{key['id']}"
    return swiftclient.Connection(url, user, key["secret"], retries=0)


def test_copies_and_reverts_are_as_closed_as_the_bucket(s3, bucket, tmp_path):
    names = ("by-policy", "denied", "tightened", "denied-later", "open")
    s3.put_object(Bucket=bucket, Key=names[0], Body=b"x")
    for key in names[1:]:
        s3.put_object(Bucket=bucket, Key=key, Body=b"x", ACL="public-read")
    deny, later = (rule("Deny", "*", f"{bucket}/{key}") for key in ("denied", "denied-later"))
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(deny, rule("Allow", "*", "*/by-policy")))
    assert public(bucket, *names) == ["by-policy", "tightened", "denied-later", "open"]
    hedgerow("snapshot", "create", bucket, "monday")
    hedgerow("backup", "create", bucket, str(tmp_path))
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(deny, later))
    s3.put_object_acl(Bucket=bucket, Key="tightened", ACL="private")

    for name, command in [
        ("closed-clone", ("disk", "clone", f"{bucket}@monday", "closed-clone")),
        ("closed-restore", ("backup", "restore", str(tmp_path), bucket, "closed-restore")),
        (bucket, ("snapshot", "revert", bucket, "monday")),
    ]:
        assert "1 in all" in warnings(hedgerow(*command))
        assert public(name, *names) == ["open"], name
        assert read(s3, name, "tightened") == b"x"


def test_a_restore_that_cannot_read_the_original_grants_nothing(tmp_path):
    s3 = client(key=tenant("crowded"))
    s3.create_bucket(Bucket="crowded")
    s3.put_object(Bucket="crowded", Key="by-acl", Body=b"x", ACL="public-read")
    s3.put_object(Bucket="crowded", Key="by-policy", Body=b"x")
    s3.put_bucket_policy(Bucket="crowded", Policy=policy(rule("Allow", "*", "*/by-policy")))
    hedgerow("backup", "create", "crowded", str(tmp_path))
    # The restore reads the original through a snapshot, for which the quota has no room.
    hedgerow("tenant", "set", "crowded", "--quota-counts-snapshots", "true", "--quota", "1")
    restored = hedgerow(
        "backup", "restore", str(tmp_path), "crowded", "uncertain", "--tenant=none", "--keep-access"
    )
    assert "grants nothing" in warnings(restored)
    assert public("crowded", "by-acl", "by-policy") == ["by-acl", "by-policy"]
    assert public("uncertain", "by-acl", "by-policy") == []


def test_successors_of_a_tenant_and_a_key_inherit_nothing(s3, bucket, tmp_path):
    first = tenant("guest")
    s3.put_object(Bucket=bucket, Key="by-acl", Body=b"x", GrantRead="id=guest")
    s3.put_object(Bucket=bucket, Key="by-key", Body=b"x")
    allow = rule("Allow", {"AWS": "arn:aws:iam::guest:user/app"}, f"{bucket}/by-key")
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(allow))
    owner = swift(hedgerow("key", "create", "host"), "none")
    owner.post_container(bucket, {"X-Container-Read": "guest:*"})
    assert read(client(key=first), bucket, "by-key") == b"x"
    assert swift(first, "none").get_object(bucket, "by-key")[1] == b"x"
    hedgerow("backup", "create", bucket, str(tmp_path))

    hedgerow("key", "delete", "app", "--tenant", "guest")
    second = client(key=hedgerow("key", "create", "app", "--tenant", "guest"))
    assert read(second, bucket, "by-acl") == b"x"
    with refused("AccessDenied"):
        read(second, bucket, "by-key")
    assert "grants nothing to guest/app" in json.dumps(hedgerow("bucket", "show", bucket))

    hedgerow("tenant", "delete", "guest")
    third = tenant("guest")
    restored = hedgerow("backup", "restore", str(tmp_path), bucket, "for-guest")
    assert "lost their grants to guest" in warnings(restored)
    for name in (bucket, "for-guest"):
        with refused("AccessDenied"):
            read(client(key=third), name, "by-acl")
        with pytest.raises(swiftclient.ClientException, match="403"):
            swift(third, "none").get_object(name, "by-acl")


def test_a_former_owner_signs_no_temporary_url():
    seller, buyer = (swift(tenant(name), name) for name in ("seller", "buyer"))
    seller.put_container("sold", {"X-Container-Meta-Temp-URL-Key": "known"})
    seller.put_object("sold", "k", b"x")

    def status(account):
        path = generate_temp_url(f"/v1/AUTH_{account}/sold/k", 600, "known", "GET")
        return send("GET", os.environ["SWIFT_URL"] + path).status

    assert status("seller") == 200
    assert "temporary URLs" in warnings(hedgerow("disk", "set", "sold", "--tenant", "buyer"))
    wait_until(lambda: status("seller") == 401)
    assert "x-container-meta-temp-url-key" not in buyer.head_container("sold")
    assert status("buyer") == 401


def test_another_tenant_gets_grants_only_on_request(tmp_path: Path) -> None:
    giver, taker = tenant("giver"), client(key=tenant("taker"))
    s3, names = client(key=giver), ("by-acl", "by-policy", "denied")
    limited = client(key=hedgerow("key", "create", "limited", "--tenant=giver", "--bucket=gift"))
    s3.create_bucket(Bucket="gift")
    for key in names:
        s3.put_object(Bucket="gift", Key=key, Body=b"x")
    s3.put_object_acl(Bucket="gift", Key="by-acl", ACL="public-read")
    upload = {"Bucket": "gift", "Key": "late"}
    upload["UploadId"] = s3.create_multipart_upload(**upload, ACL="public-read")["UploadId"]
    parts = [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}]
    assert "ACLs of objects" in refusal("bucket", "set", "gift", "--tenant=taker")
    swift(giver, "giver").post_container("gift", {"X-Container-Read": "giver:*"})
    statements = rule("Allow", "*", "*/by-policy"), rule("Deny", "*", "gift/denied")
    s3.put_bucket_policy(Bucket="gift", Policy=policy(*statements))
    hedgerow("backup", "create", "gift", f"{tmp_path}/backups")

    restore = ("backup", "restore", f"{tmp_path}/backups", "gift")
    for kind, command in [("clone", ("disk", "clone", "gift")), ("restore", restore)]:
        assert "--keep-access" in refusal(*command, "unsaid", "--tenant=taker")
        for choice, shared in [("keep", ["by-acl", "by-policy"]), ("drop", [])]:
            hedgerow(*command, f"{choice}-{kind}", "--tenant=taker", f"--{choice}-access")
            assert public(f"{choice}-{kind}", *names) == shared

    assert "Swift ACLs" in refusal("bucket", "set", "gift", "--tenant=none")
    hedgerow("bucket", "set", "gift", "--tenant=taker", "--drop-access")
    taker.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    assert read(taker, "gift", "by-acl") == b"x"
    assert public("gift", *names, "late") == []
    for caller, key in [(s3, "by-acl"), (limited, "by-acl"), (taker, "denied")]:
        with refused("AccessDenied"):
            read(caller, "gift", key)
    # Swift serves no bucket that has a Deny.
    taker.delete_bucket_policy(Bucket="gift")
    with pytest.raises(swiftclient.ClientException, match="403"):
        swift(giver, "taker").get_object("gift", "by-acl")
    taker.put_object_acl(Bucket="gift", Key="by-policy", ACL="public-read")
    assert public("gift", *names) == ["by-policy"]

    (tmp_path / "policy.json").write_text(policy(rule("Allow", "*", "keep-clone/denied")))
    hedgerow("bucket", "set", "keep-clone", "--tenant=giver", f"--policy={tmp_path}/policy.json")
    assert public("keep-clone", *names) == ["denied"]

    assert "--tenant" in refusal(*restore, "unsaid")
    hedgerow(*restore, "former-gift", "--tenant=taker")
    assert public("former-gift", *names) == []


def test_a_restore_keeps_its_tenant_by_id(s3, tmp_path: Path) -> None:
    owner = client(key=tenant("payer"))
    owner.create_bucket(Bucket="payroll")
    owner.put_object(Bucket="payroll", Key="file", Body=b"x")
    hedgerow("backup", "create", "payroll", str(tmp_path))
    restore = ("backup", "restore", str(tmp_path), "payroll")
    for former, name in [("payroll", "with-original"), ("with-original", "without-original")]:
        hedgerow(*restore, name)
        assert read(owner, name, "file") == b"x"
        with refused("AccessDenied"):
            read(s3, name, "file")
        hedgerow("bucket", "delete", former, "--force")
    hedgerow("bucket", "delete", "without-original", "--force")

    assert "--purge" in refusal("tenant", "delete", "payer")
    hedgerow("tenant", "delete", "payer", "--purge")
    namesake = client(key=tenant("payer"))
    assert "has been deleted" in refusal(*restore, "chosen")
    hedgerow(*restore, "chosen", "--tenant=payer")
    assert read(namesake, "chosen", "file") == b"x"
