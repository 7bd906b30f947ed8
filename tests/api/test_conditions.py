"""A change with `If-Match` or `If-None-Match` applies only to what its author saw."""

import os
import socket
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from client import wait_for
from test_walk import MIB, RAW, admin, host

NEW = {"If-None-Match": "*"}
KEPT = {"keep_seconds": 86400}


def seen(path: str) -> dict[str, str]:
    """The condition that the object at `path` is still as it is now."""
    answer = admin.expect(200, "GET", path)
    assert answer.headers["ETag"] == answer.body["etag"]
    return {"If-Match": answer.body["etag"]}


def listed(path: str, key: str, name: str) -> dict[str, str]:
    """As `seen`, from a list."""
    items = admin.get(f"{path}?limit=500")["items"]
    return {"If-Match": next(item["etag"] for item in items if item[key] == name)}


def stale(method: str, path: str, body: Any, condition: dict[str, str]) -> str:
    return admin.refused(412, "changed", method, path, body, condition)


def swap(one: str, other: str) -> None:
    for old, new in [(one, "aside"), (other, one), ("aside", other)]:
        admin.expect(200, "POST", f"/disks/{old}/rename", {"name": new})


@pytest.fixture(scope="module")
def target() -> Iterator[str]:
    with tempfile.TemporaryDirectory(dir=".") as folder:
        admin.create("/backup-targets", name="if-target", url=os.path.abspath(folder))
        yield "if-target"
        admin.expect(204, "DELETE", "/backup-targets/if-target")


@pytest.fixture(scope="module")
def address() -> Iterator[str]:
    """A port of this test, for settings that name a server."""
    with socket.socket() as own:
        own.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{own.getsockname()[1]}"


def test_the_headers_follow_rfc_9110() -> None:
    admin.create("/disks", name="if-rfc", size_bytes=MIB)
    path, change = "/disks/if-rfc", {"description": "changed"}
    tag = seen(path)["If-Match"]
    for condition in ['"other"', f"W/{tag}"]:
        stale("PATCH", path, change, {"If-Match": condition})
        stale("GET", path, None, {"If-Match": condition})
    for condition in ["*", tag, f"W/{tag}"]:
        stale("PATCH", path, change, {"If-None-Match": condition})
    admin.refused(400, "malformed", "PATCH", path, change, {"If-Match": tag.strip('"')})
    admin.refused(404, "not_found", "DELETE", "/disks/if-none", None, {"If-Match": "*"})
    admin.refused(400, "malformed", "POST", f"{path}/snapshots", {"name": "s"}, {"If-Match": tag})
    assert admin.expect(200, "GET", path, None, {"If-None-Match": tag}).body["description"] == ""
    changed = admin.expect(200, "PATCH", path, change, {"If-Match": f'"other", {tag}'})
    assert tag != changed.headers["ETag"] == seen(path)["If-Match"]
    admin.expect(204, "DELETE", path, None, {"If-Match": "*"})


def test_hosts_and_snapshots_change_no_tag() -> None:
    admin.create("/disks", name="if-busy", size_bytes=4 * MIB, access={"ip_ranges": ["any"]})
    before = seen("/disks/if-busy")
    with host("if-busy"):
        admin.create("/disks/if-busy/snapshots", name="s")
        assert seen("/disks/if-busy") == listed("/disks", "name", "if-busy") == before
    admin.expect(200, "PATCH", "/disks/if-busy", {"description": "x"}, before)


def test_nothing_reaches_the_other_disk_after_a_swap_of_names(target: str) -> None:
    schedule = {"target": target, "every_seconds": 86400, "keep_last": 3}
    for name in ("if-a", "if-b"):
        admin.create("/disks", name=name, size_bytes=MIB)
        admin.create(f"/disks/{name}/snapshots", name="s")
        admin.expect(200, "PUT", f"/backup-schedules/disk:{name}", schedule, NEW)
    paths = ["/disks/if-a", "/disks/if-a/snapshots/s", "/backup-schedules/disk:if-a"]
    conditions = [seen(path) for path in paths]
    for name in ("if-a", "if-b"):
        wait_for(lambda name=name: admin.get(f"/backup-schedules/disk:{name}"), is_backed_up)
    swap("if-a", "if-b")
    for path, condition in zip(paths, conditions, strict=True):
        stale("DELETE", path, None, condition)
    stale("POST", "/disks/if-a/snapshots/s/revert", None, conditions[1])
    for name in ("if-a", "if-b"):
        path = f"/backup-schedules/disk:{name}"
        admin.expect(204, "DELETE", path, None, seen(path))
        admin.expect(204, "DELETE", f"/disks/{name}", None, listed("/disks", "name", name))


def is_backed_up(job: dict[str, Any]) -> bool:
    return job["state"] == "ok" and not job["progress"]


def test_a_shrink_cuts_off_only_what_its_author_saw() -> None:
    admin.create("/disks", name="if-size", size_bytes=64 * MIB)
    before, resize = seen("/disks/if-size"), "/disks/if-size/resize"
    admin.expect(200, "POST", resize, {"size_bytes": 256 * MIB}, before)
    stale("POST", resize, {"size_bytes": 48 * MIB, "force": True}, before)
    assert admin.get("/disks/if-size")["size_bytes"] == 256 * MIB


def test_of_several_changes_with_one_tag_exactly_one_is_made() -> None:
    admin.create("/disks", name="if-disk", size_bytes=MIB)
    admin.create("/disks", name="if-share", size_bytes=64 * MIB, type="nfs")
    admin.create("/buckets", name="if-rules")
    admin.create("/tenants", name="if-race")
    admin.create("/classes", name="if-race")
    bucket, disk, share = "/buckets/if-rules", "/disks/if-disk", "/disks/if-share"
    rules = f"{bucket}/lifecycle"
    for read, method, path, body in [
        (disk, "PATCH", disk, lambda n: {"access": {"ip_ranges": [f"10.0.0.{n}"]}}),
        (disk, "PATCH", disk, lambda n: {"description": str(n)}),
        (disk, "PATCH", disk, lambda n: {"schedule": {"every_seconds": 3600 * n, **KEPT}}),
        (disk, "POST", f"{disk}/resize", lambda n: {"size_bytes": (n + 1) * MIB}),
        (share, "PATCH", share, lambda n: {"access": {"exports": [{"clients": f"10.0.0.{n}"}]}}),
        (bucket, "PATCH", bucket, lambda n: {"quota_objects": n}),
        (f"{bucket}/settings", "PUT", rules, lambda n: {"rules": [{"days": n}]}),
        ("/tenants/if-race", "PATCH", "/tenants/if-race", lambda n: {"description": str(n)}),
        ("/classes/if-race", "PATCH", "/classes/if-race", lambda n: {"description": str(n)}),
        ("/settings", "PATCH", "/settings", lambda n: {"rebuild_after_ms": 600_000 + n}),
    ]:
        condition = seen(read)
        with ThreadPoolExecutor(6) as pool:
            sent = [pool.submit(admin.send, method, path, body(n), condition) for n in range(1, 7)]
        answers = [future.result() for future in sent]
        assert sorted(it.status for it in answers) == [200] + [412] * 5, (path, body(1), answers)


def test_a_schedule_a_silence_or_a_pool_is_created_but_not_replaced(target: str) -> None:
    admin.create("/classes", name="if-class")
    path = "/backup-schedules/class:if-class"
    schedule = {"target": target, "every_seconds": 86400, "keep_last": 3}
    stale("PUT", path, schedule, {"If-Match": "*"})
    admin.expect(200, "PUT", path, schedule, NEW)
    assert "exists already" in stale("PUT", path, schedule, NEW)
    before = listed("/backup-schedules", "name", "if-class")
    admin.expect(200, "PUT", path, schedule | {"keep_last": 5}, before)
    stale("PUT", path, schedule | {"keep_last": 1}, before)
    assert admin.get(path)["schedule"]["keep_last"] == 5
    admin.expect(204, "DELETE", path, None, seen(path))

    path, silence = "/alerts/silences", {"pattern": "mirror_*", "duration_seconds": 600}
    first = {"If-Match": admin.expect(200, "POST", path, silence, NEW).headers["ETag"]}
    stale("POST", path, silence, NEW)
    admin.expect(200, "POST", path, silence | {"comment": "longer"}, first)
    stale("DELETE", f"{path}?pattern=mirror_*", None, first)
    admin.expect(204, "DELETE", f"{path}?pattern=mirror_*", None, listed(path, "comment", "longer"))

    pool = admin.get("/nodes/node-1")["pools"][0]
    path = f"/nodes/node-1/pools/{pool['directory']}"
    stale("PUT", path, {"capacity_bytes": pool["capacity_bytes"] + MIB}, NEW)
    kept = admin.expect(200, "PUT", path, {}, {"If-Match": pool["etag"]}).body
    assert kept["capacity_bytes"] == pool["capacity_bytes"]


def test_a_bucket_takes_the_tag_of_the_list_too() -> None:
    admin.create("/buckets", name="if-listed")
    path, before = "/buckets/if-listed", listed("/buckets", "name", "if-listed")
    admin.expect(200, "PATCH", path, {"quota_objects": 1}, before)
    admin.expect(204, "DELETE", path, None, before)
    admin.create("/buckets", name="if-listed")
    stale("DELETE", path, None, before)
    admin.expect(204, "DELETE", path, None, seen(path))


def test_every_operation_that_takes_a_tag_checks_it(target: str, address: str) -> None:
    for collection in ("tenants", "classes", "buckets"):
        admin.create(f"/{collection}", name="if-all")
    admin.create("/tokens", name="if-all", role="viewer")
    admin.create("/disks", name="if-every", size_bytes=MIB)
    admin.create("/disks/if-every/snapshots", name="s")
    schedule = {"target": target, "every_seconds": 86400, "keep_last": 3}
    admin.expect(200, "PUT", "/backup-schedules/class:if-all", schedule)
    admin.expect(200, "PUT", "/destinations/if-all", {"url": f"http://{address}/"}, NEW)
    admin.expect(200, "POST", "/alerts/silences", {"pattern": "*", "duration_seconds": 600})
    names = {
        "id": admin.create("/keys", name="if-all")["id"],
        "pool": admin.get("/nodes/node-1")["pools"][0]["directory"],
        "node": "node-1",
        "snapshot": "s",
        "hold": "h",
        "subject": "class:if-all",
    }
    bodies = {
        "set_mail": {"server": address, "from": "a@example.org", "to": ["b@example.org"]},
        "set_webhook": {"url": f"http://{address}/"},
        "set_destination": {"url": f"http://{address}/"},
        "set_silence": {"pattern": "*", "duration_seconds": 1},
        "set_backup_schedule": schedule,
        "set_bucket_event_queue": {"limit": 1},
        "set_bucket_lifecycle": {"rules": []},
        "set_bucket_notifications": {"rules": []},
        "set_bucket_policy": {"policy": "{}"},
        "set_bucket_versioning": {"enabled": True},
        "admit_clients": {"all": True},
        "rename_disk": {"name": "if-other"},
        "resize_disk": {"size_bytes": 2 * MIB},
        "write_image": bytes(512),
    }
    queries = {"delete_silence": "?pattern=*", "write_image": "?offset=0"}
    checked = 0
    for route, methods in admin.get("/openapi.json")["paths"].items():
        # These need a second cluster.
        if "/mirrors" in route or "/peers" in route:
            continue
        for method, operation in methods.items():
            if "If-Match" not in [it["name"] for it in operation.get("parameters", [])]:
                continue
            name, headers = operation["operationId"], {"If-Match": '"stale"'}
            path = route.format(name="if-every" if "/disks" in route else "if-all", **names)
            body = bodies.get(name, {} if method == "patch" else None)
            headers |= RAW if isinstance(body, bytes) else {}
            stale(method.upper(), path + queries.get(name, ""), body, headers)
            checked += 1
    assert checked > 50
    for path in [
        *("/alerts/mail", "/alerts/webhook", "/backup-schedules/class:if-all"),
        *(f"/keys/{names['id']}", "/disks/if-every/snapshots/s", "/disks/if-every"),
        *(f"/{it}/if-all" for it in ("destinations", "tokens", "buckets", "classes", "tenants")),
    ]:
        admin.expect(204, "DELETE", path, None, seen(path))
    admin.expect(204, "DELETE", "/alerts/silences?pattern=*")


def test_a_receiver_of_alerts_keeps_its_tag_while_deliveries_fail(address: str) -> None:
    login = {"server": address, "user": "u", "password": "p w"}
    mail = {"from": "a@example.org", "to": ["b@example.org"], **login}
    for path, body in [("/alerts/webhook", {"url": f"http://{address}/k"}), ("/alerts/mail", mail)]:
        unset = seen(path)
        tag = admin.expect(200, "PUT", path, body, unset).headers["ETag"]
        wait_for(lambda path=path: admin.get(path), lambda receiver: receiver["error"])
        stale("DELETE", path, None, unset)
        admin.expect(204, "DELETE", path, None, {"If-Match": tag})
