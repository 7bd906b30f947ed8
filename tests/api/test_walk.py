"""A walk through the REST API of a fresh `hedgerow dev`, as its users would take it."""

import http.server
import json
import os
import queue
import re
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from urllib.parse import urlencode

from client import TIMEOUT_SECONDS, Client, wait_for

MIB, GIB = 1 << 20, 1 << 30
RAW = {"Content-Type": "application/octet-stream"}
admin = Client(os.environ["HEDGEROW_TOKEN"])


def bearer(name, role, **more):
    return Client(admin.create("/tokens", name=name, role=role, **more)["secret"])


def audit(client, query):
    """Actor, action and outcome of the matching entries, oldest first."""
    entries = reversed(client.get(f"/audit?{query}")["items"])
    return [(entry["actor"], entry["action"], entry["outcome"]) for entry in entries]


@contextmanager
def host(name):
    """A host that has written to the disk and stays connected."""
    url = next(url for url in admin.get(f"/disks/{name}")["urls"] if url.startswith("nbd:"))
    command = ["qemu-io", "-f", "raw", url]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as qemu:
        qemu.stdin.write(b"write -P 7 0 1M\n")
        qemu.stdin.flush()
        wait_for(lambda: admin.get(f"/disks/{name}"), lambda disk: disk["used_bytes"])
        yield


def test_the_cluster_can_be_read():
    assert admin.get("/whoami")["role"] == "admin"
    wait_for(lambda: admin.get("/status"), lambda status: status["health"] == "ok")
    nodes = admin.names("/nodes")
    assert len(nodes) == 3 and set(admin.names("/proxies")) <= set(nodes)
    assert admin.names("/pairs") == []
    admin.refused(404, "not_found", "POST", "/pairs/front/failover")
    assert admin.get(f"/nodes/{nodes[0]}")["pools"][0]["node"] == nodes[0]
    assert admin.get("/alerts") == {"items": [], "next_cursor": None, "total": 0}
    assert admin.names("/classes") == ["gold", "silver", "bronze"]
    assert admin.expect(200, "POST", "/upgrade").body["waiting_for"] == []


def test_every_operation_needs_a_token():
    nobody = Client(None)
    paths = nobody.get("/openapi.json")["paths"]
    assert "/api/v1/disks" in paths
    for path, methods in paths.items():
        for method in methods:
            nobody.refused(401, "unauthenticated", method.upper(), re.sub("{.*}", "0", path))


def test_a_disk_keeps_its_text_and_hides_its_secret():
    text = '<b>"ü"</b>\r\nX-Injected: 1'
    chap = {"user": "host", "secret": "a-secret-of-the-test"}
    disk = admin.create("/disks", name="life", size_bytes=GIB, description=text)
    assert (disk["description"], disk["block_size"], disk["replication_factor"]) == (text, 512, 3)
    admin.refused(409, "exists", "POST", "/disks", {"name": "life", "size_bytes": GIB})

    change = {"access": {"chap": chap}, "qos": {"max_iops": 500}, "protected": True}
    disk = admin.expect(200, "PATCH", "/disks/life", change).body
    assert (disk["access"]["chap_user"], disk["qos"]["max_iops"]) == ("host", 500)
    assert chap["secret"] not in json.dumps([disk, admin.get("/audit")])
    admin.refused(409, "protected", "DELETE", "/disks/life?force=true")

    change = {"qos": {"max_iops": None}, "protected": False}
    disk = admin.expect(200, "PATCH", "/disks/life", change).body
    assert (disk["access"]["chap_user"], disk["qos"]["max_iops"]) == ("host", None)
    admin.expect(204, "DELETE", "/disks/life")
    admin.refused(404, "not_found", "GET", "/disks/life")


def test_one_of_several_hosts_reserves_a_disk():
    admin.create("/disks", name="reserved", size_bytes=GIB)
    hosts = [f"iqn.2026-01.test:host-{number}" for number in range(4)]

    def reserve(name):
        change = {"if_initiators": [], "access": {"initiators": [name]}}
        return admin.send("PATCH", "/disks/reserved", change).status

    with ThreadPoolExecutor() as pool:
        statuses = list(pool.map(reserve, hosts))
    assert sorted(statuses) == [200, 409, 409, 409]
    winner = hosts[statuses.index(200)]
    assert admin.get("/disks/reserved")["access"]["initiators"] == [winner]
    change = {"if_initiators": [winner], "access": {"initiators": []}}
    admin.expect(200, "PATCH", "/disks/reserved", change)
    admin.expect(204, "DELETE", "/disks/reserved")


def test_concurrent_changes_of_one_disk_all_apply():
    admin.create("/disks", name="shared", size_bytes=GIB)
    changes = [{"description": "ours"}, {"compression": True}, {"qos": {"max_iops": 99}}]
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda change: admin.expect(200, "PATCH", "/disks/shared", change), changes))
    disk = admin.get("/disks/shared")
    assert disk["description"] == "ours" and disk["policy"]["compression"]
    assert disk["qos"]["max_iops"] == 99


def test_losing_data_needs_force():
    admin.create("/disks", name="cut", size_bytes=GIB)
    resize = "/disks/cut/resize"
    assert admin.expect(200, "POST", resize, {"size_bytes": 2 * GIB}).body["size_bytes"] == 2 * GIB
    admin.refused(409, "force_required", "POST", resize, {"size_bytes": GIB})
    assert admin.get("/disks/cut")["size_bytes"] == 2 * GIB
    shrunk = admin.send("POST", resize, {"size_bytes": GIB, "force": True})
    assert shrunk.status == 200 or admin.finish(shrunk)["state"] == "succeeded"
    assert admin.get("/disks/cut")["size_bytes"] == GIB

    with host("cut"):
        assert admin.get("/disks/cut/copies")["containers"] == 1
        wait_for(lambda: admin.get("/disks/cut/why"), lambda why: why["requests"])
        history = admin.get("/disks/cut/rates?history_seconds=30")["history"]
        assert len(history["write"]["iops"]) == 30
        admin.refused(409, "force_required", "DELETE", "/disks/cut")
        admin.refused(409, "force_required", "PUT", "/disks/cut/image?offset=0", bytes(512), RAW)
        admin.expect(204, "DELETE", "/disks/cut?force=true")


def test_a_deleted_disk_is_undeleted_or_purged():
    disk = admin.create("/disks", name="slip", size_bytes=GIB)
    admin.create("/disks/slip/snapshots", name="kept")
    admin.send("PUT", "/disks/slip/snapshots/kept/holds/legal")
    assert "legal" in admin.refused(409, "held", "DELETE", "/disks/slip")
    headers = admin.expect(204, "DELETE", "/disks/slip?force=true").headers
    entry = f"/trash/{disk['id']}"
    assert headers["Hedgerow-Trash-Id"] == str(disk["id"]) and "legal" in headers["Warning"]
    assert headers["Hedgerow-Trash-Expires"] > admin.get(entry)["deleted_at"]
    assert admin.names("/trash")[0] == "slip"

    admin.create("/disks", name="slip", size_bytes=GIB)
    admin.refused(409, "exists", "POST", f"{entry}/undelete")
    assert "Hedgerow-Trash-Id" not in admin.expect(204, "DELETE", "/disks/slip").headers
    undeleted = admin.expect(200, "POST", f"{entry}/undelete", {"name": "saved"})
    assert admin.get(undeleted.headers["Location"])["id"] == disk["id"]
    assert admin.names("/disks/saved/snapshots") == ["kept"]
    admin.expect(204, "DELETE", "/disks/saved?force=true")
    admin.expect(204, "DELETE", entry)
    admin.refused(404, "not_found", "POST", f"{entry}/undelete")


def test_a_share_has_exports_and_shrinks_without_force():
    share = admin.create("/disks", name="files", type="nfs", size_bytes=GIB)
    assert (share["kind"], share["size_bytes"]) == ("share", GIB)
    [implied] = share["access"]["exports"]
    assert (implied["clients"], implied["squash"], implied["insecure"]) == ("*", "root", True)
    assert share["share"]["mount_command"].endswith(" 127.0.0.1:/files /mnt/files")
    rules = {"access": {"exports": [{"clients": "10.0.0.7", "read_only": True}]}}
    [one] = admin.expect(200, "PATCH", "/disks/files", rules).body["access"]["exports"]
    assert (one["clients"], one["read_only"], one["squash"]) == ("10.0.0.7/32", True, "root")
    admin.refused(422, "invalid", "POST", "/disks", {"name": "b", "size_bytes": GIB, **rules})
    rules["access"]["exports"][0]["clients"] = "a-host"
    admin.refused(422, "invalid", "PATCH", "/disks/files", rules)
    admin.refused(422, "invalid", "PUT", "/disks/files/image?offset=0", bytes(4096), RAW)
    smaller = {"size_bytes": 8 * MIB}
    admin.refused(409, "force_required", "POST", "/disks/files/resize", smaller)
    shrunk = admin.expect(200, "POST", "/disks/files/resize", smaller | {"force": True})
    assert shrunk.body["size_bytes"] == 8 * MIB
    admin.expect(204, "DELETE", "/disks/files")


def test_a_piece_of_an_import_reaches_only_its_incomplete_disk():
    def begin():
        disk = {"name": "golden", "size_bytes": MIB, "description": "INCOMPLETE"}
        admin.create("/disks", **disk)
        return f"/disks/golden/image?offset=0&fill={admin.get('/disks/golden')['id']}"

    failed = begin()
    admin.expect(204, "DELETE", "/disks/golden")
    piece = begin()
    admin.refused(404, "not_found", "PUT", failed, b"a" * 512, RAW)
    admin.expect(204, "PUT", piece, b"b" * 512, RAW)
    admin.expect(200, "PATCH", "/disks/golden", {"description": "Debian"})
    admin.refused(409, "changed", "PUT", piece, b"c" * 512, RAW)
    admin.create("/disks/golden/snapshots", name="s")
    assert admin.get("/disks/golden/snapshots/s/image") == b"b" * 512 + bytes(MIB - 512)
    admin.expect(204, "DELETE", "/disks/golden?force=true")


def test_backup_software_reads_the_blocks_that_changed():
    admin.create("/disks", name="source", size_bytes=8 * MIB)
    snapshots, image = "/disks/source/snapshots", "/disks/source/image"
    admin.expect(204, "PUT", f"{image}?offset=0", b"a" * 4 * MIB, RAW)
    admin.refused(413, "body_too_large", "PUT", f"{image}?offset=0", bytes(4 * MIB + 512), RAW)
    admin.refused(422, "invalid", "PUT", f"{image}?offset=1", bytes(512), RAW)
    admin.create(snapshots, name="monday")
    admin.expect(204, "PUT", f"{image}?offset={6 * MIB}", b"b" * 512, RAW)
    admin.expect(201, "POST", "/snapshots", {"disks": ["source"], "name": "tuesday"})
    page = admin.get(f"{snapshots}?limit=1")
    assert admin.names(f"{snapshots}?cursor={page['next_cursor']}") == ["tuesday"]

    changes = admin.get(f"{snapshots}/tuesday/changes?base=monday")
    assert changes["ranges"] == [{"offset": 6 * MIB, "length": 512, "zero": False}]
    image, span = f"{snapshots}/tuesday/image", f"{6 * MIB - 1}-{6 * MIB + 1}"
    part = admin.expect(206, "GET", image, None, {"Range": f"bytes={span}"})
    assert (part.body, part.headers["Content-Range"]) == (b"\0bb", f"bytes {span}/{8 * MIB}")
    admin.refused(416, "bad_range", "GET", image, None, {"Range": f"bytes={8 * MIB}-"})
    image = f"{snapshots}/monday/image"
    admin.refused(412, "changed", "GET", image, None, {"If-Match": part.headers["ETag"]})
    assert admin.get(image) == b"a" * 4 * MIB + bytes(4 * MIB)
    bearer("reader", "viewer").refused(403, "forbidden", "GET", image)

    assert admin.expect(200, "PUT", f"{snapshots}/monday/holds/audit").body["holds"] == ["audit"]
    admin.refused(409, "force_required", "DELETE", f"{snapshots}/monday")
    admin.create(snapshots, name="brief", keep_seconds=2)
    hold = f"{snapshots}/brief/holds/audit"
    admin.expect(200, "PUT", hold)
    time.sleep(2)
    admin.refused(409, "force_required", "DELETE", hold)
    admin.expect(204, "DELETE", f"{hold}?force=true")
    reverted = admin.send("POST", f"{snapshots}/monday/revert")
    assert reverted.status == 200 or admin.finish(reverted)["state"] == "succeeded"
    undo = f"{snapshots}/{reverted.body['undo_snapshot']}"
    assert admin.get(undo)["expires_at"]
    admin.expect(204, "DELETE", undo)
    admin.refused(400, "malformed", "POST", f"{snapshots}/monday/revert?undoo=false")
    reverted = admin.send("POST", f"{snapshots}/monday/revert?undo=false")
    assert reverted.status == 200 or admin.finish(reverted)["state"] == "succeeded"
    assert not reverted.body.get("undo_snapshot")
    admin.expect(200, "PATCH", "/disks/source?purge=true", {"description": "reverted"})
    assert admin.get("/disks/source/space")["mapped_bytes"] == 4 * MIB

    admin.refused(422, "invalid", "POST", "/disks/source/clones", {"name": "x", "snapshot": "no"})
    clone = admin.create("/disks/source/clones", name="copy", snapshot="tuesday")
    assert clone["parent"]["snapshot"] == "tuesday"
    assert admin.names("/disks/copy/family") == ["source", "copy"]
    flattened = admin.send("POST", "/disks/copy/flatten")
    assert flattened.status == 200 or admin.finish(flattened)["state"] == "succeeded"
    assert admin.get("/disks/copy/space")["inherited_bytes"] == 0


def test_a_schedule_takes_its_first_snapshot_at_once():
    daily = {"every_seconds": 86400, "keep_seconds": 14 * 86400}
    disk = {"name": "daily", "size_bytes": GIB, "schedule": daily | {"keep_seconds": 1}}
    admin.refused(422, "invalid", "POST", "/disks", disk)
    assert admin.create("/disks", **disk | {"schedule": daily})["schedule"] == daily
    first = wait_for(lambda: admin.get("/disks/daily/snapshots")["items"], bool)[0]
    assert first["scheduled"] and first["expires_at"]
    assert admin.expect(200, "PATCH", "/disks/daily", {"schedule": None}).body["schedule"] is None


def test_roles_limit_changes_and_the_audit_log_has_each_attempt():
    viewer, operator = bearer("eyes", "viewer"), bearer("hands", "operator")
    disk = {"name": "audited", "size_bytes": GIB}
    viewer.refused(403, "forbidden", "POST", "/disks", disk)
    operator.create("/disks", **disk)
    operator.refused(409, "exists", "POST", "/disks", disk)
    assert "audited" in viewer.names("/disks")
    viewer.refused(403, "forbidden", "POST", "/upgrade")
    operator.refused(403, "forbidden", "POST", "/tokens", {"name": "more", "role": "admin"})
    operator.refused(403, "forbidden", "PATCH", "/settings", {"rebalance": False})
    assert audit(admin, "target=audited") == [
        ("token:eyes", "disk.create", "forbidden"),
        ("token:hands", "disk.create", "done"),
        ("token:hands", "disk.create", "refused"),
    ]
    assert operator.token not in json.dumps([admin.get("/tokens"), admin.get("/audit")])
    admin.expect(204, "DELETE", "/tokens/hands")
    operator.refused(401, "unauthenticated", "GET", "/disks")


def test_a_tenant_sees_its_own_disks_and_stays_within_its_quota():
    admin.create("/tenants", name="acme", quota_bytes=2 * GIB)
    admin.create("/tenants", name="rival")
    admin.create("/classes", name="small", replication_factor=2, qos={"max_iops": 100})
    acme = bearer("acme", "tenant", tenant="acme")
    disk = acme.create("/disks", name="acme-1", size_bytes=GIB, **{"class": "small"})
    assert (disk["tenant"], disk["replication_factor"], disk["qos"]["max_iops"]) == ("acme", 2, 100)
    assert disk["access_notice"]["command"] == "hedgerow disk set acme-1 --allow-ip RANGE"

    assert acme.names("/disks") == admin.names("/disks?tenant=acme") == ["acme-1"]
    assert acme.names("/tenants") == ["acme"]
    for path in ["", "/copies", "/rates", "/why"]:
        acme.refused(404, "not_found", "GET", f"/disks/demo{path}")
    acme.refused(404, "not_found", "DELETE", "/disks/demo?force=true")
    for path in ["/status", "/nodes", "/proxies", "/tokens"]:
        acme.refused(403, "forbidden", "GET", path)
    entries = acme.get("/audit")["items"]
    by_others = {(it["action"], it["target"]) for it in entries if it["actor"] != "token:acme"}
    assert by_others == {("token.create", "acme")}

    acme.refused(409, "quota_exceeded", "POST", "/disks", {"name": "big", "size_bytes": 2 * GIB})
    grow = ("POST", "/disks/acme-1/resize", {"size_bytes": 3 * GIB})
    acme.refused(409, "quota_exceeded", *grow)
    acme.refused(403, "forbidden", "PATCH", "/tenants/acme", {"quota_bytes": None})
    admin.expect(200, "PATCH", "/tenants/acme", {"quota_bytes": None})
    acme.expect(200, *grow)
    assert acme.get("/tenants/acme")["provisioned_bytes"] == 3 * GIB

    counting = {"quota_bytes": 7 * GIB, "quota_counts_snapshots": True}
    acme.refused(403, "forbidden", "PATCH", "/tenants/acme", counting)
    admin.expect(200, "PATCH", "/tenants/acme", counting)
    acme.create("/disks/acme-1/snapshots", name="first")
    acme.refused(409, "quota_exceeded", "POST", "/disks/acme-1/snapshots", {"name": "second"})
    assert acme.get("/tenants/acme")["snapshot_bytes"] == 3 * GIB

    admin.refused(409, "in_use", "DELETE", "/tenants/acme")
    acme.refused(403, "forbidden", "DELETE", "/disks/acme-1?purge=true")
    entry = "/trash/" + acme.expect(204, "DELETE", "/disks/acme-1").headers["Hedgerow-Trash-Id"]
    assert acme.names("/trash") == ["acme-1"]
    acme.refused(403, "forbidden", "DELETE", entry)
    acme.expect(200, "POST", f"{entry}/undelete")
    acme.expect(204, "DELETE", "/disks/acme-1")
    assert "?purge=true" in admin.refused(409, "blocked_by_trash", "DELETE", "/tenants/acme")
    admin.expect(204, "DELETE", "/tenants/acme?purge=true")
    admin.refused(404, "not_found", "GET", entry)
    acme.refused(401, "unauthenticated", "GET", "/disks")


def test_pages_miss_nothing_while_disks_are_deleted():
    names = [f"page-{number}" for number in range(5)]
    for name in names:
        admin.create("/disks", name=name, size_bytes=GIB)
    seen, cursor = [], ""
    while cursor is not None:
        page = admin.get(f"/disks?search=page-&limit=2&cursor={cursor}")
        assert page["total"] == len(names) - len(seen)
        for disk in page["items"]:
            seen.append(disk["name"])
            admin.expect(204, "DELETE", f"/disks/{disk['name']}")
        cursor = page["next_cursor"]
    assert seen == names

    first = admin.get("/audit?limit=2")
    second = admin.get(f"/audit?limit=2&cursor={first['next_cursor']}")
    assert first["items"] + second["items"] == admin.get("/audit?limit=4")["items"]


def test_a_repeat_with_an_idempotency_key_gets_the_first_answer():
    key, disk = {"Idempotency-Key": "k-1"}, {"name": "once", "size_bytes": GIB}
    first = admin.expect(201, "POST", "/disks", disk, key)
    again = admin.expect(201, "POST", "/disks", dict(reversed(disk.items())), key)
    assert (again.body, again.headers["Location"]) == (first.body, first.headers["Location"])
    assert again.headers["Idempotency-Replayed"] and not first.headers["Idempotency-Replayed"]
    admin.refused(422, "key_reused", "POST", "/disks", disk | {"name": "twice"}, key)
    bearer("other", "operator").refused(409, "exists", "POST", "/disks", disk, key)

    key, token = {"Idempotency-Key": "k-2"}, {"name": "once", "role": "viewer"}
    first = admin.expect(201, "POST", "/tokens", token, key).body
    assert admin.expect(201, "POST", "/tokens", token, key).body == first | {"secret": None}
    assert Client(first["secret"]).get("/whoami")["name"] == "once"


def test_a_confirmation_names_one_thing_or_all():
    assert admin.names("/suspended") == []
    confirm = ("POST", "/suspended/confirm")
    admin.expect(204, *confirm, {"all": True})
    admin.refused(404, "not_found", *confirm, {"kind": "token", "name": "no-such-token"})
    for body in ({}, {"kind": "token"}, {"kind": "token", "name": "a", "all": True}):
        admin.refused(422, "invalid", *confirm, body)


def test_long_work_is_a_task():
    scrub = admin.finish(admin.expect(202, "POST", "/scrub"))
    assert (scrub["kind"], scrub["state"]) == ("scrub", "succeeded")
    admin.expect(204, "POST", "/damage/accept", {"corrupt": True, "force": True})
    admin.expect(404, "POST", "/disks/no-such-disk/damage/dismiss")

    shards = admin.get("/shards")["shards"]
    split = ("POST", f"/shards/{shards[0]['shard']}/split", None, {"Idempotency-Key": "k-3"})
    admin.create("/disks", name="undamaged", size_bytes=GIB, replication_factor=1)
    begun = admin.expect(202, *split)
    # This needs every shard's answer, so it waits for the split.
    assert admin.get("/disks/undamaged/damage")["ranges"] == []
    task = admin.finish(begun)
    assert task["state"] == "succeeded" and admin.expect(202, *split).body["id"] == task["id"]
    assert len(admin.get("/shards")["shards"]) == len(shards) + 1

    admin.create("/disks", name="moved", size_bytes=GIB, replication_factor=1)
    with host("moved"):
        changed = admin.send("PATCH", "/disks/moved", {"replication_factor": 2})
        assert changed.status == 200 or admin.finish(changed)["state"] == "succeeded"
    assert admin.get("/tasks?target=moved")["items"][0]["kind"] == "policy_change"


def test_a_drain_can_be_cancelled():
    assert "add a node" in admin.refused(422, "invalid", "POST", "/nodes/node-3/drain")
    for name in admin.names("/disks"):
        admin.expect(204, "DELETE", f"/disks/{name}?force=true")
    # It cannot finish: with three nodes, the metadata replicas have nowhere to go.
    assert "purge=true" in admin.refused(409, "blocked_by_trash", "POST", "/nodes/node-3/drain")
    drain = admin.expect(202, "POST", "/nodes/node-3/drain?purge=true")
    assert [task["id"] for task in admin.get("/tasks?state=running")["items"]] == [drain.body["id"]]
    admin.refused(422, "invalid", "DELETE", "/nodes/node-3?dry_run=true")
    # The root's leader may be moving off the node, and the answer then asks for a retry.
    cancel = wait_for(lambda: admin.send("DELETE", "/nodes/node-3/drain"), lambda it: it.status != 503)
    assert cancel.status == 204, cancel.body
    assert admin.finish(drain)["state"] == "cancelled"


def test_a_pool_is_drained_and_what_is_no_drive_is_refused():
    assert set(admin.get("/drives")) == {"drives", "unreported"}
    directory = admin.get("/nodes/node-2")["pools"][0]["directory"]
    pool = f"/nodes/node-2/pools/{directory}"
    assert admin.expect(200, "PUT", pool, {}).body["system"]
    assert "first pool" in admin.refused(422, "invalid", "DELETE", pool)
    assert admin.expect(200, "POST", f"{pool}/drain").body["draining"]
    assert "first pool" in admin.refused(422, "invalid", "DELETE", pool)
    admin.expect(204, "DELETE", f"{pool}/drain")
    assert not admin.get(pool)["draining"]
    missing = "/nodes/node-2/pools/drives%2F7"
    refusal = admin.refused(422, "invalid", "PUT", missing, {"capacity_bytes": 10 * GIB})
    assert "mount the drive" in refusal
    admin.refused(404, "not_found", "DELETE", missing)


def test_settings_and_maintenance():
    change = {"rebuild_after_ms": 60_000, "split_after_blobs": None}
    before = admin.get("/settings")["settings"]
    assert admin.expect(200, "PATCH", "/settings", change).body["settings"] == before | change
    admin.refused(422, "invalid", "PATCH", "/settings", {"rebuild_after_ms": 1})

    maintenance = "/nodes/node-2/maintenance"
    admin.expect(200, "PUT", maintenance, {"duration_seconds": 90, "force": True})
    assert admin.get("/nodes/node-2")["maintenance_ms"] == 90_000
    admin.expect(204, "DELETE", maintenance)
    assert not admin.get("/nodes/node-2")["maintenance"]


def test_only_an_admin_sees_and_rotates_the_master_key():
    admin.create("/disks", name="sealed", size_bytes=MIB, encryption="aes-256-gcm")
    before = admin.get("/kms")
    assert [node["state"] for node in before["nodes"]] == ["ok"] * 3
    operator = bearer("no-keys", "operator")
    operator.refused(403, "forbidden", "GET", "/kms")
    operator.refused(403, "forbidden", "POST", "/kms/rotate")
    admin.refused(422, "invalid", "POST", "/kms/rotate", {"key": "unknown"})
    rotated = admin.expect(200, "POST", "/kms/rotate").body
    assert (rotated["previous_key"], rotated["left"]) == (before["master_key"], 0)
    assert [key["name"] for key in admin.get("/kms")["keys_in_use"]] == [rotated["master_key"]]
    newest = audit(admin, "limit=20")
    outcomes = [outcome for _, action, outcome in newest if action == "kms.rotate"]
    assert outcomes == ["forbidden", "refused", "done"]


def test_the_webhook_is_called_and_its_key_stays_hidden():
    paths = queue.Queue()

    class Receiver(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(204)
            self.end_headers()
            paths.put(self.path)

    with http.server.HTTPServer(("127.0.0.1", 0), Receiver) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/hook-key"
        try:
            webhook = admin.expect(200, "PUT", "/alerts/webhook", {"url": url}).body
            assert paths.get(timeout=TIMEOUT_SECONDS) == "/hook-key"
            assert "hook-key" not in json.dumps([webhook, admin.get("/audit")])
        finally:
            admin.expect(204, "DELETE", "/alerts/webhook")
            server.shutdown()
    assert admin.get("/alerts/webhook")["url"] is None


def test_a_silence_is_set_listed_and_ended():
    silence = {"pattern": "nearly_full:a/*", "duration_seconds": 60}
    admin.refused(422, "invalid", "POST", "/alerts/silences", silence | {"pattern": "nearly"})
    made = admin.expect(200, "POST", "/alerts/silences", silence).body
    assert made in admin.get("/alerts/silences")["items"]
    admin.expect(204, "DELETE", "/alerts/silences?pattern=nearly_full:a/*")
    admin.refused(404, "not_found", "DELETE", "/alerts/silences?pattern=nearly_full:a/*")


def test_a_share_is_renamed_and_a_bucket_is_not():
    admin.create("/disks", name="drafts", size_bytes=GIB, type="nfs")
    admin.create("/buckets", name="fixed")
    renamed = admin.expect(200, "POST", "/disks/drafts/rename", {"name": "final"}).body
    assert (renamed["name"], renamed["size_bytes"]) == ("final", GIB)
    admin.refused(404, "not_found", "GET", "/disks/drafts")
    admin.refused(422, "invalid", "POST", "/disks/fixed/rename", {"name": "drafts"})


def test_an_object_comes_back_as_it_went_in_and_only_as_an_attachment():
    admin.create("/buckets", name="site")
    key, data = "a/../b//<i> +%ü.html", os.urandom(3 * MIB + 1)
    target = f"/buckets/site/object?{urlencode({'key': key})}"
    stored = admin.expect(200, "PUT", target, data, {"Content-Type": "text/html"}).body
    assert (stored["size_bytes"], stored["content_type"]) == (len(data), "text/html")
    admin.refused(409, "changed", "PUT", target, b"other", {"If-None-Match": "*"})
    answer = admin.expect(200, "GET", target)
    assert answer.body == data and answer.headers["Content-Disposition"].startswith("attachment;")

    admin.expect(200, "PUT", "/buckets/site/object?key=z", b"")
    first = admin.get("/buckets/site/objects?delimiter=/&limit=1")
    rest = admin.get(f"/buckets/site/objects?delimiter=/&cursor={first['next_cursor']}")
    assert (first["prefixes"], [item["key"] for item in rest["items"]]) == (["a/"], ["z"])
    admin.refused(422, "invalid", "PUT", "/buckets/site/object?key=%ff", b"")
    bearer("onlooker", "viewer").refused(403, "forbidden", "GET", target)

    admin.refused(409, "force_required", "DELETE", "/buckets/site")
    admin.expect(204, "DELETE", target)
    admin.refused(404, "not_found", "GET", target)
    admin.expect(204, "DELETE", "/buckets/site?force=true")
    changes = [entry[1:] for entry in audit(admin, "target=site") if entry[1] != "object.read"]
    assert changes[1:3] == [("object.put", "done"), ("object.put", "refused")]


def test_an_access_key_shows_its_secret_once():
    once = {"Idempotency-Key": "key-1"}
    key = admin.expect(201, "POST", "/keys", {"name": "app"}, once).body
    replay = admin.expect(201, "POST", "/keys", {"name": "app"}, once).body
    assert replay == key | {"secret": None}
    assert key["secret"] not in json.dumps([admin.get("/keys"), admin.get("/audit")])
    admin.expect(204, "DELETE", f"/keys/{key['id']}")
    admin.refused(404, "not_found", "GET", f"/keys/{key['id']}")


def test_an_empty_list_closes_a_disk_with_a_warning():
    admin.create("/disks", name="emptied", size_bytes=1 << 20, access={"ip_ranges": ["192.0.2.9"]})
    schedule = {"every_seconds": 3600, "keep_seconds": 3600}
    change = {"access": {"ip_ranges": []}, "schedule": schedule}
    closed = admin.expect(200, "PATCH", "/disks/emptied", change)
    assert closed.body["closed"]
    assert "has closed" in closed.body["warnings"][-1]
    assert "has closed" in closed.headers.get_all("Warning")[-1]
    admin.expect(204, "DELETE", "/disks/emptied")


def test_an_empty_list_of_buckets_or_proxies_is_refused() -> None:
    admin.refused(400, "malformed", "POST", "/keys", {"name": "emptied", "buckets": []})
    admin.refused(400, "malformed", "POST", "/tenants", {"name": "emptied", "proxies": []})


def test_without_a_peer_there_are_no_mirrors():
    assert admin.names("/mirrors") == []
    admin.refused(422, "invalid", "POST", "/mirrors", {"disks": [], "peer": "fra"})
    admin.refused(422, "invalid", "POST", "/mirrors/db/verify", {"cursor": "x"})
    admin.refused(400, "malformed", "POST", "/mirrors/db/promote?force=true")
    for action in ["sync", "demote", "promote", "resync", "verify", "drill"]:
        admin.refused(404, "not_found", "POST", f"/mirrors/db/{action}")


def test_a_cluster_without_tls_has_no_peers():
    admin.refused(422, "invalid", "POST", "/peers/fra/invite")
    admin.refused(422, "invalid", "POST", "/peers", {"name": "fra", "token": "hrp1_"})
    admin.refused(404, "not_found", "PATCH", "/peers/fra", {"bandwidth": None})
    admin.refused(404, "not_found", "DELETE", "/peers/fra?force=true")
    assert admin.names("/peers") == []


def test_a_mistake_is_a_problem_that_names_its_cause():
    disk = {"name": "wrong", "size_bytes": GIB}
    for status, code, body, cause in [
        (400, "malformed", b'{"name": ', "not JSON"),
        (400, "malformed", disk | {"size": 1}, "unknown field `size`"),
        (400, "malformed", disk | {"size_bytes": "1GiB"}, "size_bytes: expected an integer"),
        (422, "invalid", disk | {"name": "Wrong"}, "lower-case"),
        (422, "invalid", disk | {"size_bytes": GIB + 1}, "block size"),
        (422, "invalid", disk | {"replication_factor": 6}, "6 nodes"),
        (422, "invalid", disk | {"class": "platinum"}, "platinum"),
    ]:
        assert cause in admin.refused(status, code, "POST", "/disks", body)
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    admin.refused(415, "unsupported_media_type", "POST", "/disks", disk, form)
    admin.refused(400, "malformed", "POST", "/disks?dry_run=true", disk)
    admin.refused(400, "malformed", "DELETE", "/disks/wrong?forse=true")
    admin.refused(400, "malformed", "GET", "/disks/%ff")
    admin.refused(422, "invalid", "GET", "/disks?limit=0")
    admin.refused(404, "not_found", "GET", "/volumes")
    admin.refused(405, "method_not_allowed", "PUT", "/disks", disk)
    assert admin.names("/disks?search=wrong") == []


def test_another_origin_and_oversized_requests_change_nothing():
    disk = {"name": "foreign", "size_bytes": GIB}
    admin.refused(403, "cross_origin", "POST", "/disks", disk, {"Origin": "https://other.invalid"})
    # The length alone is enough: the answer must not wait for a body that is never sent.
    admin.refused(413, "body_too_large", "POST", "/disks", b"", {"Content-Length": str(GIB)})
    admin.expect(431, "POST", "/disks", disk, {"X-Padding": "x" * 17_000})
    assert admin.names("/disks?search=foreign") == []
    admin.expect(201, "POST", "/disks", disk, {"Origin": os.environ["HEDGEROW_API"]})


def test_failed_logins_are_limited():
    """Comes last: for a minute, this address can use only tokens that have worked before."""
    stranger = Client("hrt_" + "0" * 64)
    answers = [stranger.send("GET", "/disks") for _ in range(11)]
    assert answers[0].status == 401 and answers[0].headers["WWW-Authenticate"].startswith("Bearer")
    assert answers[-1].status == 429 and int(answers[-1].headers["Retry-After"]) > 0
    admin.get("/whoami")
