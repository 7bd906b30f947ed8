"""Object lock against Swift and the command line, and holds against a deletion."""

import json
import os
import subprocess
import time

import pytest
import swiftclient
from harness import KEY, hedgerow, read, refused

DAY_SECONDS = 86_400


@pytest.fixture
def worm(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object_lock_configuration(
        Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"}
    )
    return bucket


@pytest.fixture
def swift():
    url = f"{os.environ['SWIFT_URL']}/auth/v1.0"
    return swiftclient.Connection(url, KEY["id"], KEY["secret"], retries=0)


def refusal_of(*arguments):
    command = [os.environ["HEDGEROW"], *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode != 0, done.stdout
    return done.stderr


def test_swift_changes_no_locked_version(s3, swift, worm):
    lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": time.time() + DAY_SECONDS}
    put = s3.put_object(Bucket=worm, Key="k", Body=b"kept", Metadata={"a": "1"}, **lock)
    for headers in [{"X-Object-Meta-B": "2"}, {"X-Object-Manifest": f"{worm}/parts"}]:
        with pytest.raises(swiftclient.ClientException) as refusal:
            swift.post_object(worm, "k", headers)
        assert refusal.value.http_status == 403
    swift.put_object(worm, "k", b"newer")
    swift.delete_object(worm, "k")
    version = {"VersionId": put["VersionId"]}
    assert read(s3, worm, "k", **version) == b"kept"
    assert s3.head_object(Bucket=worm, Key="k", **version)["Metadata"] == {"a": "1"}

    swift.put_object(worm, "large", b"", headers={"X-Object-Manifest": f"{worm}/parts"})
    with refused("InvalidRequest"):
        s3.put_object_legal_hold(Bucket=worm, Key="large", LegalHold={"Status": "ON"})


def test_an_operator_sees_the_lock_and_is_warned_of_an_override(s3, worm):
    rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Years": 2}}
    s3.put_object_lock_configuration(
        Bucket=worm, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
    )
    hedgerow("snapshot", "create", worm, "empty")
    hedgerow("snapshot", "hold", worm, "empty", "--by", "audit")
    s3.put_object(Bucket=worm, Key="k", Body=b"x")
    lock = hedgerow("bucket", "show", worm)["bucket"]["object_lock"]
    assert (lock["default_mode"], lock["default_years"], lock["locked"]) == ("compliance", 2, True)

    for command in [("snapshot", "revert", worm, "empty"), ("bucket", "delete", worm, "--force")]:
        assert "cluster set lock-override on" in refusal_of(*command)
    hedgerow("cluster", "set", "lock-override", "on")
    [override] = hedgerow("snapshot", "revert", worm, "empty")["warnings"]
    assert "overrides its object lock" in override and lock["compliance_until"] in override
    s3.put_object(Bucket=worm, Key="k", Body=b"x")
    override, hold = hedgerow("bucket", "delete", worm, "--force")["warnings"]
    assert "overrides its object lock" in override and "held by audit" in hold
    assert json.dumps(hedgerow("audit", "--target", worm)).count("bucket.override-lock") == 2


def test_a_script_must_confirm_the_end_of_the_override():
    assert "--yes" in refusal_of("cluster", "set", "lock-override", "off")
    assert hedgerow("cluster", "get")["settings"]["lock_override"] is not False
