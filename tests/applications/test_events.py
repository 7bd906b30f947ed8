"""Events reach a webhook, whatever happens to it or to the bucket's holder."""

import base64
import hashlib
import hmac
import http.client
import threading
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from email.utils import formatdate
from pathlib import Path
from typing import Any

import pytest
from nodes import NODES, TIMEOUT_SECONDS, Key, Node, hedgerow, holder_of, refused, wait_for
from webhook import Record, Webhook

QUEUE_LIMIT = 5
KEYS, VERSIONS = 2500, 4
UPLOADERS = 24


@pytest.fixture(scope="module")
def key() -> Key:
    return hedgerow("key create uploader")


@pytest.fixture(scope="module")
def viewer() -> str:
    return hedgerow("token create viewer --role viewer")["secret"]


def notify(s3: Any, bucket: str, destination: str) -> None:
    rule = {"TopicArn": f"arn:aws:sns:::{destination}", "Events": ["s3:ObjectCreated:*"]}
    rules = {"TopicConfigurations": [rule]}
    s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration=rules)


def queued(node: Node, viewer: str, bucket: str) -> int:
    answer = node.http(viewer, f"GET /api/v1/buckets/{bucket}/settings")
    assert answer.ok, answer.text
    return answer.json()["event_queue"]["queued"]


def test_a_tenant_defines_no_destination_and_uses_only_its_own() -> None:
    webhook, clients = Webhook(), {}
    for tenant in ["acme", "rival"]:
        hedgerow(f"tenant create {tenant}")
        clients[tenant] = NODES[0].client(hedgerow(f"key create app --tenant {tenant}"))
        clients[tenant].create_bucket(Bucket=tenant)
    Path("hook-token").touch(0o600)
    Path("hook-token").write_text("hook-secret\n")
    hedgerow(f"destination set of-acme {webhook.url} --tenant acme --token-file hook-token")
    hedgerow(f"destination set of-rival {webhook.url} --tenant rival")
    token = hedgerow("token create rival --tenant rival")["secret"]
    rules = {"rules": [{"destination": "of-acme", "events": ["s3:ObjectCreated:*"]}]}
    for line, body, status in [
        ("PUT /api/v1/destinations/own", {"url": webhook.url, "tenant": "rival"}, 403),
        ("POST /api/v1/destinations/of-acme/test", None, 403),
        ("DELETE /api/v1/destinations/of-acme", None, 404),
        ("DELETE /api/v1/destinations/of-rival", None, 403),
        ("PUT /api/v1/buckets/rival/notifications", rules, 422),
    ]:
        answer = NODES[0].http(token, line, body)
        assert answer.status_code == status, (line, answer.text)
    assert "no destination called of-acme" in answer.text
    listed = NODES[0].http(token, "GET /api/v1/destinations").json()["items"]
    assert [it["name"] for it in listed] == ["of-rival"]
    with refused("InvalidArgument"):
        notify(clients["rival"], "rival", "of-acme")
    notify(clients["acme"], "acme", "of-acme")
    clients["acme"].put_object(Bucket="acme", Key="a b/ü")
    assert wait_for(lambda: webhook.keys("acme")) == ["a+b/%C3%BC"]
    assert webhook.authorizations == {"Bearer hook-secret"}


def test_a_full_queue_refuses_uploads_until_the_webhook_is_back(key: Key, viewer: str) -> None:
    webhook, s3 = Webhook(), NODES[1].client(key)
    webhook.is_down = True
    s3.create_bucket(Bucket="small")
    hedgerow(f"destination set flaky {webhook.url}")
    hedgerow("bucket notify add small flaky --events created")
    hedgerow(f"bucket set small --event-queue-limit {QUEUE_LIMIT}")
    names = [str(number) for number in range(QUEUE_LIMIT)]
    for name in names:
        s3.put_object(Bucket="small", Key=name)
    with refused("SlowDown"):
        s3.put_object(Bucket="small", Key="refused")
    assert s3.list_objects_v2(Bucket="small")["KeyCount"] == QUEUE_LIMIT
    holder = holder_of("small")

    def metric() -> list[float]:
        lines = holder.http(viewer, "GET /metrics").text.splitlines()
        samples = [it for it in lines if it.startswith("hedgerow_bucket_events_queued{")]
        return [float(it.split()[-1]) for it in samples if 'bucket="small"' in it]

    def severities() -> list[str]:
        return [it["severity"] for it in hedgerow("status")["alerts"] if "events" in it["id"]]

    assert metric() == [QUEUE_LIMIT]
    assert wait_for(severities) == ["critical"]
    webhook.is_down = False
    wait_for(lambda: not metric() and not severities())
    s3.put_object(Bucket="small", Key="later")
    wait_for(lambda: "later" in webhook.keys("small"))
    assert set(webhook.keys("small")) == {*names, "later"}


class Uploads:
    """Writes the versions of each key in turn, over keep-alive connections to all nodes."""

    def __init__(self, key: Key) -> None:
        self.key = key
        # How often each version of each key was sent.
        self.attempts: Counter[tuple[str, int]] = Counter()
        # The second half waits for this, so that it cannot end before the kill.
        self.is_killed = threading.Event()

    def put(self, connection: http.client.HTTPConnection, name: str, version: int) -> bool:
        date, path = formatdate(usegmt=True), f"/busy/{name}"
        mac = hmac.digest(self.key["secret"].encode(), f"PUT\n\n\n{date}\n{path}".encode(), "sha1")
        signature = f"AWS {self.key['id']}:{base64.b64encode(mac).decode()}"
        self.attempts[name, version] += 1
        try:
            headers = {"Date": date, "Authorization": signature}
            connection.request("PUT", path, body_of(name, version), headers)
            response = connection.getresponse()
            text = response.read()
        except (ConnectionError, http.client.HTTPException):
            return False
        assert response.status in (200, 503), text
        return response.status == 200

    def run(self, number: int) -> None:
        connections = [http.client.HTTPConnection(it.s3, timeout=TIMEOUT_SECONDS) for it in NODES]
        turn = number
        for index in range(number, KEYS, UPLOADERS):
            assert index < KEYS // 2 or self.is_killed.wait(TIMEOUT_SECONDS)
            for version in range(VERSIONS):
                end = time.monotonic() + TIMEOUT_SECONDS
                while not self.put(connections[turn % 3], f"key-{index}", version):
                    assert time.monotonic() < end
                    connections[turn % 3].close()
                    turn += 1
                    time.sleep(0.1)


def body_of(name: str, version: int) -> bytes:
    return name.encode() + b"." * version


def check_events(records: list[Record], uploads: Uploads) -> None:
    """A repeated event has the sequencer of the first, and a repeated upload has a new one."""
    versions: dict[str, dict[int, int]] = defaultdict(dict)
    for record in records:
        it = record["s3"]["object"]
        name, sequencer, version = it["key"], int(it["sequencer"], 16), it["size"] - len(it["key"])
        assert it["eTag"] == hashlib.md5(body_of(name, version)).hexdigest(), record
        assert record["eventName"] == "ObjectCreated:Put", record
        assert record["userIdentity"]["principalId"] == uploads.key["id"], record
        assert versions[name].setdefault(sequencer, version) == version, record
    events: Counter[tuple[str, int]] = Counter()
    for name, arrived in versions.items():
        assert list(arrived) == sorted(arrived), (name, arrived)
        assert list(arrived.values()) == sorted(arrived.values()), (name, arrived)
        events.update((name, version) for version in arrived.values())
    assert len(uploads.attempts) == KEYS * VERSIONS
    assert not uploads.attempts.keys() - events.keys(), "lost"
    assert not events - uploads.attempts, "invented"


def test_every_upload_is_reported_in_order_across_a_kill_of_the_holder(
    key: Key, viewer: str
) -> None:
    """Comes last: the node stays down."""
    webhook, uploads, s3 = Webhook(), Uploads(key), NODES[2].client(key)
    s3.create_bucket(Bucket="busy")
    hedgerow(f"destination set all {webhook.url}")
    notify(s3, "busy", "all")
    with ThreadPoolExecutor(UPLOADERS) as pool:
        running = [pool.submit(uploads.run, number) for number in range(UPLOADERS)]
        try:
            wait_for(lambda: len(webhook.records) >= KEYS // 10)
            # So the holder dies with events that are queued, and with some that are unanswered.
            webhook.answering.clear()
            holder = holder_of("busy")
            wait_for(lambda: queued(holder, viewer, "busy") >= KEYS // 10)
            holder.kill()
        finally:
            webhook.answering.set()
            uploads.is_killed.set()
    for uploader in running:
        uploader.result()
    survivor = next(node for node in NODES if node != holder)
    wait_for(lambda: queued(survivor, viewer, "busy") == 0)
    check_events(webhook.records, uploads)
