"""Applications get credentials in their usual ways, and reach only their own prefix."""

import json
import os
from pathlib import Path
from typing import Any

import boto3
import pyarrow
import pytest
import requests
from botocore.exceptions import ClientError
from issuer import Issuer
from nodes import NODES, TIMEOUT_SECONDS, Key, hedgerow, refused, wait_for
from pyiceberg.catalog.sql import SqlCatalog

SUBJECT = "system:serviceaccount:shop:orders"


@pytest.fixture(scope="module")
def owner() -> Key:
    key = hedgerow("key create owner")
    s3 = NODES[0].client(key)
    s3.create_bucket(Bucket="lake")
    s3.put_object(Bucket="lake", Key="sales-private/data", Body=b"private")
    return key


@pytest.fixture(scope="module")
def issuer() -> Issuer:
    return Issuer(int(os.environ["ISSUER_PORT"]))


def assume(key: Key, prefix: str) -> Key:
    """The policy has the form that Iceberg's catalogs send."""
    objects = {"Action": ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"]}
    objects["Resource"] = [f"arn:aws:s3:::lake/{prefix}*"]
    listing = {"Action": "s3:ListBucket", "Resource": "arn:aws:s3:::lake"}
    listing["Condition"] = {"StringLike": {"s3:prefix": f"{prefix}*"}}
    statements = [{"Effect": "Allow"} | it for it in [objects, listing]]
    policy = json.dumps({"Version": "2012-10-17", "Statement": statements})
    role = {"RoleArn": "arn:aws:iam::123456789012:role/any", "RoleSessionName": "job"}
    issued = NODES[0].client(key, "sts").assume_role(**role, Policy=policy)["Credentials"]
    names = {"id": "AccessKeyId", "secret": "SecretAccessKey", "token": "SessionToken"}
    return {ours: issued[theirs] for ours, theirs in names.items()}


def check_confined(s3: Any) -> None:
    s3.put_object(Bucket="lake", Key="sales/data", Body=b"own")
    assert s3.get_object(Bucket="lake", Key="sales/data")["Body"].read() == b"own"
    for operation in [s3.get_object, s3.put_object, s3.delete_object]:
        with refused("AccessDenied"):
            operation(Bucket="lake", Key="sales-private/data")
    with refused("AccessDenied"):
        s3.list_objects_v2(Bucket="lake", Prefix="sales")


def test_boto3_assumes_a_role_by_itself_also_after_the_issuers_key_has_changed(
    owner: Key, issuer: Issuer, monkeypatch: pytest.MonkeyPatch
) -> None:
    trust = f"--issuer {issuer.url} --subject system:serviceaccount:shop:*"
    role = hedgerow(f"key create pod --bucket lake/sales/ {trust}")
    file = Path("token").absolute()
    monkeypatch.setenv("AWS_ROLE_ARN", role["role_arn"])
    monkeypatch.setenv("AWS_WEB_IDENTITY_TOKEN_FILE", str(file))

    def start_pod(token: str) -> Any:
        """Its only settings are variables, among them AWS_ENDPOINT_URL."""
        file.write_text(token + "\n")
        session = boto3.Session()
        assert session.get_credentials().method == "assume-role-with-web-identity"
        return session.client("s3")

    old = issuer.token(SUBJECT)
    check_confined(start_pod(old))
    with refused("AccessDenied"):
        start_pod(issuer.token("system:serviceaccount:other:orders")).list_buckets()
    issuer.rotate()
    s3 = start_pod(issuer.token(SUBJECT))

    def is_admitted() -> bool:
        """A node fetches an issuer's keys at most every five seconds."""
        try:
            return bool(s3.list_buckets()["Buckets"])
        except ClientError as error:
            assert error.response["Error"]["Code"] == "InvalidIdentityToken", error
            return False

    wait_for(is_admitted)
    check_confined(s3)
    with refused("InvalidIdentityToken"):
        start_pod(old).list_buckets()


def test_pyiceberg_keeps_a_table_with_temporary_credentials(owner: Key) -> None:
    session = assume(owner, "sales/")
    # Without a region, pyarrow would ask Amazon for the bucket's.
    properties = {"s3.endpoint": f"http://{NODES[1].s3}", "s3.region": "us-east-1"}
    properties["s3.access-key-id"] = session["id"]
    properties["s3.secret-access-key"] = session["secret"]
    properties["s3.session-token"] = session["token"]
    catalog = SqlCatalog("lake", uri="sqlite:///catalog", warehouse="s3://lake/sales", **properties)
    catalog.create_namespace("shop")
    rows = pyarrow.table({"id": range(1000), "item": [f"item {it}" for it in range(1000)]})
    table = catalog.create_table("shop.orders", rows.schema)
    table.append(rows[:600])
    table.append(rows[600:])
    assert catalog.load_table("shop.orders").scan().to_arrow().sort_by("id") == rows

    with pytest.raises(OSError, match="(?i)access.denied"):
        catalog.create_table("shop.stray", rows.schema, location="s3://lake/sales-private/stray")
    with pytest.raises(OSError, match="(?i)access.denied"):
        table.io.new_input("s3://lake/sales-private/data").open()
    check_confined(NODES[2].client(session))
    listing = NODES[0].client(owner).list_objects_v2(Bucket="lake", Prefix="sales-private/")
    assert listing["KeyCount"] == 1


def test_an_imported_key_works_at_every_node(owner: Key) -> None:
    key = {"id": "legacy_app", "secret": "kept/from+another=store"}
    lines = ["[default]", "aws_access_key_id = {id}", "aws_secret_access_key = {secret}", ""]
    Path("credentials").touch(0o600)
    Path("credentials").write_text("\r\n".join(lines).format(**key))
    hedgerow("key import legacy credentials --bucket lake/sales/")
    for node in NODES:
        check_confined(node.client(key))


def test_the_links_and_forms_of_a_session_end_with_its_key(owner: Key) -> None:
    session, uses = assume(hedgerow("key create web"), "uploads/"), []
    for node, version in [(NODES[1], "s3v4"), (NODES[2], "s3")]:
        s3 = node.client(session, signature_version=version)
        form = s3.generate_presigned_post("lake", f"uploads/{version}")
        link = s3.generate_presigned_url(
            "get_object", {"Bucket": "lake", "Key": f"uploads/{version}"}
        )
        post = {"url": form["url"], "data": form["fields"], "files": {"file": b"posted"}}
        uses += [{"method": "POST"} | post, {"method": "GET", "url": link}]

    def use_all() -> list[requests.Response]:
        return [requests.request(**use, timeout=TIMEOUT_SECONDS) for use in uses]

    assert [(it.status_code, it.text) for it in use_all()] == [(204, ""), (200, "posted")] * 2
    hedgerow("key delete web")
    wait_for(lambda: all("<Code>InvalidToken</Code>" in it.text for it in use_all()))
