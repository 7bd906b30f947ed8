"""Server-side encryption of single objects, through every way in and out of a bucket."""

import base64
import gzip
import hashlib
import io
import json
from pathlib import Path

import pytest
import swiftclient
from boto3.s3.transfer import TransferConfig
from harness import MIB, THIRD, client, hedgerow, noise, read, refused, swift

OWN = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
OTHER = OWN | {"SSECustomerKey": "x" * 32}
MODES = {
    "s3": {"ServerSideEncryption": "AES256"},
    "kms": {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "alias/app"},
    "customer": OWN,
}
IN_PARTS = TransferConfig(multipart_threshold=5 * MIB, multipart_chunksize=5 * MIB)


def is_in_files(folder, text):
    files = (path.read_bytes() for path in Path(folder).rglob("*") if path.is_file())
    return any(text in (gzip.decompress(it) if it[:2] == b"\x1f\x8b" else it) for it in files)


def encoded(key):
    """botocore encodes a client's key and adds its MD5 for most requests, but not for ListParts."""
    raw = key["SSECustomerKey"].encode()
    fields = {"SSECustomerKey": raw, "SSECustomerKeyMD5": hashlib.md5(raw).digest()}
    return key | {name: base64.b64encode(value).decode() for name, value in fields.items()}


def set_default(s3, bucket):
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})


@pytest.mark.parametrize("mode", MODES)
def test_parts_ranges_and_copies(s3, bucket, mode):
    data, write = noise(6 * MIB + 7), MODES[mode]
    key = OWN if mode == "customer" else {}
    s3.upload_fileobj(io.BytesIO(data), bucket, "large", dict(write), Config=IN_PARTS)
    head = s3.head_object(Bucket=bucket, Key="large", **key)
    assert all(head[name] == value for name, value in write.items() if name != "SSECustomerKey")
    assert read(client(THIRD), bucket, "large", **key) == data
    for start, end in [(1, 18), (5 * MIB - 3, 5 * MIB + 20), (6 * MIB, 6 * MIB + 7)]:
        assert read(s3, bucket, "large", Range=f"bytes={start}-{end - 1}", **key) == data[start:end]

    source = {"CopySource" + name: value for name, value in key.items()}
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/large", **source, **OTHER)
    assert read(s3, bucket, "copy", **OTHER) == data
    s3.copy_object(Bucket=bucket, Key="large", CopySource=f"{bucket}/large", **source, **OTHER)
    assert read(s3, bucket, "large", **OTHER) == data


def test_only_the_clients_key_opens_its_object(s3, bucket):
    etag = s3.put_object(Bucket=bucket, Key="k", Body=b"guess", **OWN)["ETag"]
    assert hashlib.md5(b"guess").hexdigest() not in etag
    for key in [{}, OTHER]:
        with refused("InvalidRequest"):
            read(s3, bucket, "k", **key)
    with pytest.raises(swiftclient.ClientException, match="400"):
        swift().get_object(bucket, "k")


def test_only_the_clients_key_shows_the_checksums_of_parts(s3, bucket):
    def begin(**algorithm):
        at = {"Bucket": bucket, "Key": "k"}
        at["UploadId"] = s3.create_multipart_upload(**at, **algorithm, **OWN)["UploadId"]
        part = s3.upload_part(**at, PartNumber=1, Body=b"guess", ChecksumAlgorithm="SHA256", **OWN)
        [listed] = s3.list_parts(**at, **encoded(OWN))["Parts"]
        assert listed["ChecksumSHA256"] == part["ChecksumSHA256"]
        plain = {"PartNumber": 1, "ETag": part["ETag"]}
        summed = plain | {"ChecksumSHA256": part["ChecksumSHA256"]}
        return at, {"Parts": [plain]}, {"Parts": [summed]}

    at, plain, summed = begin(ChecksumAlgorithm="SHA256")
    for key in [{}, encoded(OTHER)]:
        with refused("InvalidRequest"):
            s3.list_parts(**at, **key)
        with refused("InvalidRequest"):
            s3.complete_multipart_upload(**at, MultipartUpload=plain, **key)
    completed = s3.complete_multipart_upload(**at, MultipartUpload=summed, **encoded(OWN))
    assert "ChecksumSHA256" in completed
    assert "ChecksumSHA256" not in s3.complete_multipart_upload(**at, MultipartUpload=summed)

    at, plain, summed = begin()
    assert "ChecksumSHA256" not in s3.list_parts(**at)["Parts"][0]
    with refused("InvalidRequest"):
        s3.complete_multipart_upload(**at, MultipartUpload=summed)
    s3.complete_multipart_upload(**at, MultipartUpload=plain)


def test_no_copy_that_cannot_ask_for_encryption_loses_it(s3, bucket):
    at = {"Bucket": bucket, "Key": "k"}
    s3.put_object(**at, Body=b"x", **MODES["kms"])
    s3.copy_object(**at, CopySource=at, MetadataDirective="REPLACE", ContentType="text/x")
    swift().copy_object(bucket, "k", f"/{bucket}/by-swift")
    assert s3.head_object(Bucket=bucket, Key="by-swift")["SSEKMSKeyId"] == "alias/app"


def test_no_earlier_release_restores_objects_under_a_clients_key(s3, bucket, tmp_path):
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", **OWN)
    hedgerow("backup", "create", bucket, str(tmp_path))
    assert is_in_files(tmp_path, b'{"version":5,')
    hedgerow("backup", "restore", str(tmp_path), bucket, "customers-restore")
    assert read(s3, "customers-restore", "k", **OWN) == b"x"


def test_a_policy_that_demands_the_header_admits_parts(s3, bucket):
    deny = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:PutObject",
        "Resource": f"arn:aws:s3:::{bucket}/*",
        "Condition": {"StringNotEquals": {"s3:x-amz-server-side-encryption": "AES256"}},
    }
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [deny]}))
    s3.upload_fileobj(io.BytesIO(bytes(6 * MIB)), bucket, "k", dict(MODES["s3"]), Config=IN_PARTS)
    with refused("AccessDenied"):
        s3.create_multipart_upload(Bucket=bucket, Key="clear")


def test_a_default_covers_both_protocols_and_its_key_follows_the_data(s3, bucket, tmp_path):
    texts = {key: noise(4096 + size) for size, key in enumerate(["before", "by-s3", "by-swift"])}
    s3.put_object(Bucket=bucket, Key="before", Body=texts["before"])
    set_default(s3, bucket)
    s3.put_object(Bucket=bucket, Key="by-s3", Body=texts["by-s3"])
    swift().put_object(bucket, "by-swift", texts["by-swift"])
    assert swift().get_object(bucket, "by-s3")[1] == texts["by-s3"]

    hedgerow("snapshot", "create", bucket, "monday")
    hedgerow("backup", "create", bucket, str(tmp_path))
    assert [key for key, text in texts.items() if is_in_files(tmp_path, text[:64])] == ["before"]
    hedgerow("kms", "rotate")
    hedgerow("disk", "clone", f"{bucket}@monday", "encrypted-clone")
    hedgerow("backup", "restore", str(tmp_path), bucket, "encrypted-restore")
    for name in [bucket, "encrypted-clone", "encrypted-restore"]:
        assert {key: read(client(THIRD), name, key) for key in texts} == texts, name
        assert s3.put_object(Bucket=name, Key="new")["ServerSideEncryption"] == "AES256"
