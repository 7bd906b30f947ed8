"""python-swiftclient against two Swift gateways of one cluster: `cargo xtask e2e swift`."""

import hashlib
import http.client
import json
import os
import pathlib
import random
import socket
import subprocess
import sys
import time
import urllib.parse

import pytest
import requests
from keystone_mock import Keystone
from swiftclient.client import ClientException, Connection
from swiftclient.utils import generate_temp_url

URLS = os.environ["SWIFT_URLS"].split()
MIB = 1 << 20
KEYS = ["a b", "a+b", "100%", "%2F", "a..b", "a//b", "/lead", "?q#f", '<&">', "k" * 1024]
KEYS += ["ü/日本語/🌿"]
# The client's HTTP library would resolve these before it sends them.
DOTTED_KEYS = ["../up", "a/../b"]


def hedgerow(*arguments):
    command = [os.environ["HEDGEROW"], *arguments, "--json"]
    return json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)


def connect(key):
    """Logs in at the first gateway, and returns a connection to each with that one token."""
    first = Connection(f"{URLS[0]}/auth/v1.0", key["id"], key["secret"], retries=0)
    url, token = first.get_auth()
    return first, with_token(url.replace(URLS[0], URLS[1]), token)


def with_token(url, token):
    return Connection(preauthurl=url, preauthtoken=token, retries=0)


def status_of(call, *arguments, **keywords):
    with pytest.raises(ClientException) as refusal:
        call(*arguments, **keywords)
    return refusal.value.http_status


def eventually(condition):
    deadline = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def fails(status, call, *arguments):
    try:
        call(*arguments)
    except ClientException as refusal:
        return refusal.http_status == status
    return False


@pytest.fixture(scope="module")
def key():
    hedgerow("tenant", "create", "acme")
    return hedgerow("key", "create", "test", "--tenant", "acme")


@pytest.fixture(scope="module")
def both(key):
    first, second = connect(key)
    first.put_container("box")
    return first, second


@pytest.fixture(scope="module")
def keystone():
    server = Keystone(int(os.environ["KEYSTONE_PORT"]))
    yield server
    server.shutdown()


def run_command(key, url, *arguments):
    login = ["-A", f"{url}/auth/v1.0", "-U", f"acme:{key['id']}", "-K", key["secret"]]
    command = [sys.executable, "-m", "swiftclient.shell", *login, "--retries=0", *arguments]
    subprocess.run(command, check=True)


def test_the_command_uploads_downloads_and_deletes_a_tree_with_large_objects(key, both):
    def swift(url, *arguments):
        run_command(key, url, *arguments)

    noise = random.Random(1).randbytes
    files = {"tree/static": noise(5 * MIB), "tree/a b/ü+%41": b"text", "tree/empty": b""}
    files["dynamic"] = noise(3 * MIB)
    for name, data in files.items():
        pathlib.Path(name).parent.mkdir(parents=True, exist_ok=True)
        pathlib.Path(name).write_bytes(data)
    swift(URLS[0], "upload", "--use-slo", "-S", str(2 * MIB), "My Files", "tree")
    swift(URLS[1], "upload", "--use-dlo", "-S", str(2 * MIB), "My Files", "dynamic")
    swift(URLS[1], "download", "-D", "down", "My Files")
    for name, data in files.items():
        assert pathlib.Path("down", name).read_bytes() == data

    first, _ = both
    assert first.head_object("My Files", "tree/static")["x-static-large-object"] == "True"
    assert "x-object-manifest" in first.head_object("My Files", "dynamic")
    across = {"Range": f"bytes={2 * MIB - 2}-{4 * MIB + 1}"}
    part = first.get_object("My Files", "tree/static", headers=across)[1]
    assert part == files["tree/static"][2 * MIB - 2 : 4 * MIB + 2]
    first.copy_object("My Files", "tree/static", "/box/whole")
    etag = hashlib.md5(files["tree/static"]).hexdigest()
    assert first.head_object("box", "whole")["etag"] == etag

    assert status_of(first.delete_container, "My Files") == 409
    swift(URLS[0], "delete", "My Files")
    assert status_of(first.head_container, "My Files") == 404
    assert first.get_container("My Files_segments")[1] == []


def test_names_come_back_as_they_went_in_and_are_deleted_in_bulk(both):
    first, second = both
    first.put_container("names")
    for name in KEYS:
        first.put_object("names", name, name.encode(), headers={"X-Object-Meta-A": "ü"})
    for name in KEYS:
        headers, data = second.get_object("names", name)
        assert (data.decode(), headers["x-object-meta-a"]) == (name, "ü")
    raw = http.client.HTTPConnection(URLS[0].removeprefix("http://"), timeout=30)
    for name in DOTTED_KEYS:
        for method, body, answer in [("PUT", name, ""), ("GET", None, name)]:
            raw.request(method, f"/v1/AUTH_acme/names/{name}", body, {"X-Auth-Token": first.token})
            assert raw.getresponse().read().decode() == answer
    keys = KEYS + DOTTED_KEYS
    headers, listing = second.get_container("names", limit=5, full_listing=True)
    assert [entry["name"] for entry in listing] == sorted(keys, key=str.encode)
    assert headers["x-container-object-count"] == str(len(keys))
    listing = second.get_container("names", prefix="a/", delimiter="/")[1]
    assert listing == [{"subdir": "a/../"}, {"subdir": "a//"}]

    names = "\n".join(urllib.parse.quote(f"names/{name}") for name in keys) + "\nnames"
    accept = {"Accept": "application/json"}
    report = json.loads(second.post_account(accept, query_string="bulk-delete", data=names)[1])
    assert (report["Number Deleted"], report["Errors"]) == (len(keys) + 1, [])
    assert status_of(first.head_container, "names") == 404


def test_a_wrong_checksum_or_a_short_body_stores_nothing(both):
    first, second = both
    first.put_object("box", "kept", iter([b"chun", b"ked"]))
    assert status_of(second.put_object, "box", "kept", bytes(3 * MIB), etag="0" * 32) == 422
    absent = {"If-None-Match": "*"}
    assert status_of(second.put_object, "box", "kept", b"", headers=absent) == 412
    url = urllib.parse.urlsplit(second.url)
    with socket.create_connection((url.hostname, url.port), timeout=30) as raw:
        head = f"PUT {url.path}/box/kept HTTP/1.1\r\nHost: h\r\nX-Auth-Token: {second.token}\r\n"
        raw.sendall(f"{head}Content-Length: {3 * MIB}\r\n\r\n".encode() + bytes(2 * MIB))
        raw.shutdown(socket.SHUT_WR)
        assert not raw.recv(100).startswith(b"HTTP/1.1 2")
    assert first.get_object("box", "kept")[1] == b"chunked"


def test_temporary_urls_expiry_and_the_end_of_a_key(both):
    first, second = both
    doomed, _ = connect(hedgerow("key", "create", "doomed", "--tenant", "acme", "--read-only"))
    first.post_account({"X-Account-Meta-Temp-URL-Key": "signing"})
    path = "/v1/AUTH_acme/box/a b"
    for digest in ["sha1", "sha256", "sha512"]:
        put, get = (
            URLS[1] + generate_temp_url(path, 600, "signing", method, digest=digest)
            for method in ["PUT", "GET"]
        )
        assert requests.put(put, data=digest, timeout=30).status_code == 201
        assert requests.get(get, timeout=30).text == digest
        assert requests.delete(put, timeout=30).status_code == 401
    assert doomed.get_object("box", "a b")[1] == b"sha512"
    assert status_of(doomed.delete_object, "box", "a b") == 403

    first.post_object("box", "a b", {"X-Delete-After": "2"})
    hedgerow("key", "delete", "doomed")
    eventually(lambda: fails(404, second.head_object, "box", "a b"))
    eventually(lambda: fails(401, doomed.head_container, "box"))


def test_a_storage_policy_is_a_class_and_a_quota_holds(both):
    first, second = both
    hedgerow("class", "create", "fast")
    policies = second.get_capabilities()["swift"]["policies"]
    assert {"Policy-0", "fast"} <= {policy["name"] for policy in policies}
    first.put_container("limited", {"X-Storage-Policy": "Fast", "X-Container-Meta-Quota-Bytes": 10})
    assert second.head_container("limited")["x-storage-policy"] == "fast"
    assert hedgerow("bucket", "show", "limited")["bucket"]["class"] == "fast"
    assert status_of(second.put_container, "limited", {"X-Storage-Policy": "Policy-0"}) == 409
    assert status_of(second.put_object, "limited", "a", bytes(11)) == 413
    second.put_object("limited", "a", bytes(10))


def test_versions_outlive_overwrites_and_deletes(both):
    first, second = both
    first.put_container("versioned", {"X-Versions-Enabled": "true"})
    assert second.head_container("versioned")["x-versions-enabled"] == "True"
    for text in ["one", "two"]:
        first.put_object("versioned", "a", text)
    second.delete_object("versioned", "a")
    assert status_of(first.head_object, "versioned", "a") == 404
    versions = second.get_container("versioned", query_string="versions")[1]
    shown = [(it["bytes"], it["is_latest"]) for it in versions]
    assert shown == [(0, True), (3, False), (3, False)]
    marker, _, oldest = (f"version-id={it['version_id']}" for it in versions)
    assert first.get_object("versioned", "a", query_string=oldest)[1] == b"one"
    first.delete_object("versioned", "a", query_string=marker)
    assert second.get_object("versioned", "a")[1] == b"two"

    first.post_container("versioned", {"X-Container-Read": ".r:*"})
    url = f"{URLS[0]}/v1/AUTH_acme/versioned/a"
    answers = [requests.get(it, timeout=30) for it in [url, f"{url}?{oldest}"]]
    assert [answer.status_code for answer in answers] == [200, 401]


def test_the_command_leaves_the_segments_of_older_versions(key, both):
    first, _ = both
    first.put_container("images", {"X-Versions-Enabled": "true"})
    versions = {}
    for data in [b"a" * 1500, b"b" * 1600]:
        pathlib.Path("image").write_bytes(data)
        run_command(key, URLS[0], "upload", "--use-slo", "-S", "1024", "images", "image")
        versions[first.head_object("images", "image")["x-object-version-id"]] = data
    run_command(key, URLS[0], "delete", "images", "image")
    assert status_of(first.head_object, "images", "image") == 404
    for version, data in versions.items():
        assert first.get_object("images", "image", query_string=f"version-id={version}")[1] == data


def test_keystone_gives_each_project_its_tenant(both, keystone):
    def user(project, role, account=None, **keywords):
        token = keystone.issue(project, role, **keywords)
        return with_token(f"{URLS[0]}/v1/AUTH_{account or project}", token)

    first, _ = both
    first.put_object("box", "shared", b"acme's")
    assert user("MAPPED", "SwiftOperator").get_object("box", "shared")[1] == b"acme's"
    reader = user("MAPPED", "reader", "acme")
    assert reader.get_object("box", "shared")[1] == b"acme's"
    assert status_of(reader.delete_object, "box", "shared") == 403
    assert status_of(user("MAPPED", "member").head_container, "box") == 403
    assert status_of(user("none", "admin").head_account) == 403
    assert status_of(user("MAPPED", "admin", expires="2020-01-01T00:00:00Z").head_account) == 401
    assert status_of(with_token(first.url, "forged").head_account) == 401

    operator = user("0a1b", "admin")
    assert status_of(operator.head_account) == 403
    hedgerow("tenant", "create", "0a1b")
    operator.put_container("box")
    assert status_of(operator.head_object, "box", "shared") == 404
    guest = with_token(first.url, operator.token)
    assert status_of(guest.head_object, "box", "shared") == 403
    first.post_container("box", {"X-Container-Read": f"0a1b:{operator.token}"})
    assert guest.get_object("box", "shared")[1] == b"acme's"


def test_keystone_is_asked_once_and_its_failures_pass(both, keystone):
    url = both[0].url
    known, new = (with_token(url, keystone.issue("MAPPED", "admin")) for _ in range(2))
    known.head_account()
    keystone.is_failing, validations = True, keystone.validations
    known.head_account()
    assert keystone.validations == validations
    assert status_of(new.head_account) == 503
    keystone.is_failing, keystone.service_token = False, "service-1"
    new.head_account()
