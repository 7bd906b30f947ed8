"""What the table does not say: how to set and read the settings that need more than their flag."""

import json
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

# They get a second disk or bucket. In order, they exclude blocks of 64 KiB, a revert to a smaller
# size, ACLs, `bucket create`, and Swift.
APART = {"csv", "rdm", "ownership_controls", "location", "policy"}
# Each needs a file with a secret.
SECRET_FLAGS = {
    "--chap-user": "--chap-secret-file",
    "--mutual-chap-user": "--mutual-chap-secret-file",
}

# The files that the examples of NVMe's flags name.
NVME_SECRETS = {
    "host.key": "DHHC-1:00:AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQHMnzFi:",
    "controller.key": "DHHC-1:00:AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgJvwX3v:",
}


@dataclass(frozen=True)
class Example:
    # Sets it on a disk. Without this, the row's flag does.
    give: Callable | None = None
    # Its value in a disk. Without this, the row says where that is shown.
    read: Callable | None = None
    # How a warning names it. Without this, by its flag.
    called: str | None = None
    # Whether a copy's value grants at most what the original's does. Most narrowed settings are
    # restrictions, which the copy must keep.
    is_within: Callable = lambda copy, original: copy == original


def give_backup_schedule(disk):
    # No backup falls due during the test.
    at, keep = time.strftime("%H:%M", time.gmtime(time.time() + 12 * 3600)), "--keep-last 1"
    disk.site.cli("backup schedule set", disk.name, f"--target vault --every 1d --at {at}", keep)


def has_backup_schedule(disk):
    schedules = disk.site.cli("backup schedule list")["schedules"]
    return any(schedule["name"] == disk.name for schedule in schedules)


def give_object_lock(disk):
    disk.site.cli("bucket set", disk.name, "--versioning on")
    lock = {"ObjectLockEnabled": "Enabled"}
    disk.s3("put_object_lock_configuration", ObjectLockConfiguration=lock)


def give_policy(disk):
    common = {"Principal": {"AWS": "arn:aws:iam::partner:root"}}
    common["Resource"] = f"arn:aws:s3:::{disk.name}/*"
    statements = [
        common | {"Effect": "Allow", "Action": "s3:GetObject"},
        common | {"Effect": "Deny", "Action": "s3:DeleteObject"},
    ]
    file = Path(f"{disk.name}.json")
    file.write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
    disk.site.cli(f"bucket set {disk.name} --policy {file}")


def read_policy(disk):
    policy = json.loads(disk.shown_as_bucket["settings"].get("policy") or "{}")
    return {statement["Effect"] for statement in policy.get("Statement", [])}


def read_acl(disk):
    acl = disk.s3("get_bucket_acl")
    return {grant["Grantee"]["ID"] for grant in acl["Grants"]} - {acl["Owner"]["ID"]}


def give_location(disk):
    location = {"LocationConstraint": "eu-west-1"}
    disk.owner.s3.create_bucket(Bucket=disk.name, CreateBucketConfiguration=location)


def subresource(name, parameter, value, answer=None, **example):
    """A part of a bucket's configuration that S3's `put_NAME` sets and `get_NAME` returns."""
    return Example(
        give=lambda disk: disk.s3(f"put_{name}", **{parameter: value}),
        read=lambda disk: disk.s3(f"get_{name}").get(answer or parameter),
        **example,
    )


def swift_header(name, value, **example):
    return Example(
        give=lambda disk: disk.post_swift(name, value),
        read=lambda disk: set(filter(None, disk.swift_headers.get(name, "").split(","))),
        is_within=set.issubset,
        **example,
    )


BLOCKS = ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"]
EXPIRY = {"ID": "old", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 30}}
# The bucket key tells it from the rule that S3 reports for any encrypted bucket.
ENCRYPTION = {
    "ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms"},
    "BucketKeyEnabled": True,
}

EXAMPLES = {
    "size_bytes": Example(give=lambda disk: disk.site.cli("disk resize", disk.name, "2GiB")),
    "backup_schedule": Example(give_backup_schedule, has_backup_schedule, "backup schedule"),
    "location": Example(
        give_location, lambda disk: disk.s3("get_bucket_location")["LocationConstraint"]
    ),
    "object_lock": Example(give_object_lock),
    "policy": Example(give_policy, read_policy, is_within=lambda copy, _: "Deny" in copy),
    "acl": Example(
        lambda disk: disk.s3("put_bucket_acl", GrantRead="id=partner"),
        read_acl,
        "the ACL",
        set.issubset,
    ),
    "public_access_block": subresource(
        "public_access_block", "PublicAccessBlockConfiguration", dict.fromkeys(BLOCKS, True)
    ),
    "ownership_controls": subresource(
        "bucket_ownership_controls",
        "OwnershipControls",
        {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]},
    ),
    "cors": subresource(
        "bucket_cors",
        "CORSConfiguration",
        {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["https://example.org"]}]},
        answer="CORSRules",
        called="CORS",
        is_within=lambda copy, original: copy in (None, original),
    ),
    "lifecycle": Example(
        lambda disk: disk.s3(
            "put_bucket_lifecycle_configuration", LifecycleConfiguration={"Rules": [EXPIRY]}
        )
    ),
    "notifications": Example(
        give=lambda disk: disk.site.cli("bucket notify add", disk.name, "hook --id all"),
        called="notification rules",
    ),
    "tagging": subresource(
        "bucket_tagging", "Tagging", {"TagSet": [{"Key": "team", "Value": "web"}]}, "TagSet"
    ),
    "default_encryption": subresource(
        "bucket_encryption", "ServerSideEncryptionConfiguration", {"Rules": [ENCRYPTION]}
    ),
    "swift_acls": swift_header("x-container-read", "partner:*,reader", called="Swift ACLs"),
    "swift_temporary_url_keys": swift_header(
        "x-container-meta-temp-url-key", "signing-key", called="keys of temporary URLs"
    ),
    "swift_metadata": swift_header("x-container-meta-team", "web"),
}


def example_of(row):
    example = EXAMPLES.get(row.key, Example())
    assert row.flag or example.give, f"examples.py does not say how to set {row.key}"
    assert row.shown or example.read, f"examples.py does not say how to read {row.key}"
    return example


def arguments(row, is_change=False):
    """The row's flag with its example. The `set` commands want a value for a switch."""
    if row.key == "rdm":
        return "--rdm --allow-initiator iqn.2026-01.org.example:raw"
    if is_change and len(row.usage) == 1:
        return f"{row.flag}=true"
    if secret := SECRET_FLAGS.get(row.flag):
        return " ".join([*row.usage, secret, secret.lstrip("-")])
    return " ".join(row.usage)


def write_secrets():
    for flag in SECRET_FLAGS.values():
        file = Path(flag.lstrip("-"))
        file.touch(0o600)
        file.write_text(f"example{flag}\n")
    for name, secret in NVME_SECRETS.items():
        Path(name).touch(0o600)
        Path(name).write_text(f"{secret}\n")


def values(disk, rows):
    """The disk's value of each of `rows`."""

    def value(row):
        if read := example_of(row).read:
            return read(disk)
        part = disk.shown_as_bucket if row.kinds == ("bucket",) else disk.shown
        for key in row.shown.split("."):
            part = (part or {}).get(key)
        return part

    return {row: value(row) for row in rows}
