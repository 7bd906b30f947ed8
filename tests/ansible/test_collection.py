"""The life of a cluster under Ansible. Each test continues where the one before has ended."""

import hashlib
import json
import os
import re
import shutil
import signal
import stat
import subprocess
import threading
import time
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path

from controller import CHAP_SECRET, COLLECTION, NVME_SECRET, Controller, Json

DISK_URL = "iscsi://10.0.0.10{}:3260/iqn.2026-11.io.hedgerow:db/0"
SMALL_BYTES = 64 << 20
WAIT_SECONDS = 180


def check_disk(controller: Controller, number: int, verb: str = "read") -> None:
    controller.local("qemu-io", "-f", "raw", "-c", f"{verb} -P 7 0 1M", DISK_URL.format(number))


def nodes(controller: Controller) -> dict[str, Json]:
    return {node["name"]: node for node in controller.hedgerow("status")["nodes"]}


def test_ansible_lint_passes(controller: Controller) -> None:
    # The linter writes a cache into the project.
    copy = shutil.copytree(COLLECTION, controller.folder / "linted", dirs_exist_ok=True)
    controller.local("env", "-C", copy, "ansible-lint", "--offline", "--strict")


def test_no_cluster_is_founded_unless_every_host_was_seen(controller: Controller) -> None:
    for number in (3, 2, 1):
        controller.add_host(number)
    controller.variables = {
        "hedgerow_package": os.environ["HEDGEROW_PACKAGE"],
        "hedgerow_gateways": ["iscsi", "nfs", "s3"],
        "hedgerow_disks": [
            {"name": "db", "size": "1GiB", "ip_ranges": ["10.0.0.254"], "encryption": "aes-256-gcm"}
        ],
    }
    controller.site("--limit", "node-1", refusal="node-2, node-3 could not be inspected")
    controller.on(1, "test ! -e /etc/hedgerow")


def test_three_empty_servers_serve_a_disk_after_an_interruption(controller: Controller) -> None:
    with subprocess.Popen(
        controller.command("hedgerow.storage.site"),
        env=controller.environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    ) as first:
        assert first.stdout
        seen = ""
        for line in first.stdout:
            seen += line
            if line.startswith("TASK [Start the members"):
                os.killpg(first.pid, signal.SIGKILL)
                break
    controller.outputs.append(seen)
    assert first.returncode == -signal.SIGKILL, seen[-3000:]

    controller.site()
    check_disk(controller, 1, "write")
    check_disk(controller, 3)
    for name, node in nodes(controller).items():
        assert (node["state"], node["tls"]) == ("up", "required")
        assert node["address"] == f"10.0.0.{name[-1]}:7100"
        assert sorted(node["host"]["gateways"]) == ["iscsi", "nfs", "s3"]
    assert len(nodes(controller)) == 3
    entry = r"UUID=\S+ /var/lib/hedgerow/pool-0 ext4 nofail,\S+ 0 0"
    assert re.fullmatch(entry, controller.on(2, "cat /etc/fstab"))
    saved = {path.name: stat.S_IMODE(path.stat().st_mode) for path in controller.secrets.iterdir()}
    names = ["ca.pem", "credential.pem", "authority.pem", "master.keys", "token", "token-name"]
    assert saved == dict.fromkeys(names, 0o600)


def test_a_second_run_changes_nothing_even_after_a_disk_was_grown(controller: Controller) -> None:
    controller.hedgerow("disk resize db 2GiB")
    run = controller.site()
    assert run.recap("changed") == {"node-1": 0, "node-2": 0, "node-3": 0}
    assert "Write size: 2GiB in the inventory" in run.output
    assert controller.hedgerow("disk show db")["disk"]["size_bytes"] == 2 << 30


def test_values_that_can_no_longer_take_effect_are_refused(controller: Controller) -> None:
    disk = {"name": "db", "size": "2G", "ip_ranges": ["any"], "encryption": "none", "class": "tin"}
    refusal = "hedgerow_data_centre is ams, but the node's /etc/hedgerow/node.toml has dc-1"
    run = controller.site(
        "--limit", "node-2", refusal=refusal, hedgerow_data_centre="ams", hedgerow_disks=[disk]
    )
    assert "fixed at creation" in run.errors() and "the class tin" in run.errors()
    assert "TASK [Prepare the drives" not in run.output


def test_a_host_needs_no_ansible_host_and_moved_secrets_stay_in_use(controller: Controller) -> None:
    everyone = controller.hosts
    controller.hosts = {"10.0.0.102": {"hedgerow_drives": ["/dev/vdb"]}}
    exposed = shutil.copytree(controller.secrets, controller.folder / "group_vars/keys")
    run = controller.site(hedgerow_secrets="group_vars/keys")
    controller.hosts = everyone
    # The only change is the move: no token is made, and no file is saved again.
    assert run.recap("changed") == {"10.0.0.102": 1} and not exposed.exists()


def test_a_lost_key_file_and_a_revoked_token_are_replaced(controller: Controller) -> None:
    token_name = controller.secrets / "token-name"
    revoked = token_name.read_text().strip()
    # As the warning about moved secrets advises.
    controller.on(1, f"hedgerow token revoke {revoked}")
    controller.on(1, "mv /etc/hedgerow/master.keys /root")
    controller.site("--limit", "node-1", refusal="No member in this run has")
    controller.site()
    controller.on(1, "cmp /etc/hedgerow/master.keys /root/master.keys")
    assert controller.on(1, "stat -c %U:%a /etc/hedgerow/master.keys") == "hedgerow:600"
    assert token_name.read_text().strip() != revoked


def test_drives_that_are_not_empty_are_refused_and_stay_intact(controller: Controller) -> None:
    images = {name: controller.plug_in(2, f"/dev/{name}", SMALL_BYTES) for name in "abcd"}
    controller.on(2, "mkfs.ext4 -q /dev/a")
    partition = bytes([0, 0, 0, 0, 0x83, 0, 0, 0, 0, 8, 0, 0, 0, 8, 0, 0])
    for name, offset, data in [
        ("b", 446, partition.ljust(64, b"\0") + b"\x55\xaa"),
        ("c", SMALL_BYTES // 2, b"rows of a database"),
    ]:
        with images[name].open("r+b") as file:
            file.seek(offset)
            file.write(data)

    def digests() -> list[bytes]:
        controller.on(2, "sync /dev/a /dev/b /dev/c /dev/d")
        return [hashlib.sha256(image.read_bytes()).digest() for image in images.values()]

    before = digests()
    drives = controller.hosts["node-2"]["hedgerow_drives"]
    drives.append("/dev/a")
    controller.site("--limit", "node-2", refusal="/dev/a: it has a signature of ext4")
    drives.pop()
    causes = {"/dev/b": "signature of dos", "/dev/c": "holds data", "/dev/null": "not a block"}
    causes["/dev/d"] = "listed twice"
    tasks = [{"server_drives": {"devices": ["/dev/d", device]}} for device in causes]
    for result, cause in zip(controller.tasks(tasks, "node-2"), causes.values(), strict=True):
        assert result["failed"] and cause in result["msg"], result
    assert digests() == before
    controller.on(2, "mkdir /mnt/a; mount -o ro /dev/a /mnt/a")
    [result] = controller.tasks([{"server_drives": {"devices": ["/dev/a"]}}], "node-2")
    assert "mounted or in use" in result["msg"]


def test_a_new_first_host_founds_no_second_cluster(controller: Controller) -> None:
    controller.add_host(4)
    everyone = controller.hosts
    # Nothing listens on this port of the test's server.
    unreachable = {**everyone["node-1"], "ansible_port": 23}
    controller.hosts = {"node-4": everyone["node-4"], "node-1": unreachable}
    controller.site(refusal="node-1 could not be inspected", hedgerow_secrets="elsewhere")
    controller.hosts = {"node-4": everyone["node-4"]}
    controller.site(refusal="belongs to an existing one")
    controller.hosts = everyone
    controller.on(4, "test ! -e /etc/hedgerow")


def test_a_host_name_for_a_loopback_address_is_refused(controller: Controller) -> None:
    controller.on(4, "echo 127.0.1.1 own.test >> /etc/hosts")
    refusal = "own.test resolves to 127.0.1.1"
    controller.site("--limit", "node-4", refusal=refusal, hedgerow_address="own.test")
    controller.on(4, "test ! -e /etc/hedgerow")


def test_a_new_host_joins_and_a_new_drive_becomes_a_pool(controller: Controller) -> None:
    controller.plug_in(3, "/dev/vdc")
    controller.hosts["node-3"]["hedgerow_drives"].insert(0, "/dev/vdc")
    assert controller.site("--check", "--limit", "node-3").recap("changed") == {"node-3": 1}
    assert controller.on(3, "wipefs /dev/vdc") == ""
    # Without pipelining, which is Ansible's default, the secrets travel in files.
    controller.site("--limit", "node-4,node-3", ansible_pipelining=False)
    pools = {
        (p["node"], p["directory"], p["state"]) for p in controller.hedgerow("pool list")["pools"]
    }
    assert pools == {(f"node-{n}", "pool-0", "ok") for n in range(1, 5)} | {
        ("node-3", "pool-1", "ok")
    }
    check_disk(controller, 4)


def objects(folder: Path) -> list[tuple[str, Json, Json]]:
    """For each module: the options of a creation, and those of a change."""
    access = {"ip_ranges": ["10.0.0.9"], "chap_user": "ann", "chap_secret": CHAP_SECRET}
    access |= {"nvme_secret": NVME_SECRET, "allowed_hosts": ["Web-2", "web-1"]}
    export = {"clients": "10.0.0.9", "read_only": True, "squash": "all", "hosts": ["b", "a"]}
    key = {"name": "app", "tenant": "acme", "buckets": ["any"], "secret_file": f"{folder}/key.json"}
    return [
        ("tenant", {"name": "acme", "quota": "1.5T"}, {"quota": "0", "description": "Acme"}),
        ("service_class", {"name": "fast", "max_iops": 900}, {"compression": True}),
        (
            "disk",
            {"name": "vm", "size": "2.1G", "tenant": "acme", "max_iops": 50, **access},
            {"size": "3GiB", "class": "fast", "ip_ranges": ["any"], "allowed_hosts": ["any"]},
        ),
        (
            "share",
            {"name": "files", "size": "1.1G", "exports": [{"clients": "any"}]},
            {"exports": [export, {"clients": "any", "insecure": True}]},
        ),
        (
            "bucket",
            {"name": "photos", "quota": "1GiB", "versioning": True},
            {"quota_objects": 5, "versioning": False, "description": "Photos"},
        ),
        ("access_key", key, {}),
        (
            "snapshot_schedule",
            {"name": "vm", "every": "1h", "keep": "1d", "keep_tiers": {}},
            {"keep": "2w", "keep_tiers": {"monthly": 12}},
        ),
        (
            "backup_schedule",
            {"name": "disk:db", "target": "offsite", "every": "1d", "keep_last": 3},
            {"keep_last": 5, "at": "02:30", "keep_tiers": {"daily": 7, "yearly": "unlimited"}},
        ),
    ]


def check_changes(controller: Controller, steps: list[tuple[str, Json]]) -> None:
    """Each step is checked, made and repeated. The check must have left the change to be made."""
    tasks = [
        {module: options, "check_mode": is_check}
        for module, options in steps
        for is_check in (True, False, False)
    ]
    results = controller.tasks(tasks)
    for index, step in enumerate(steps):
        check, real, repeat = results[3 * index : 3 * index + 3]
        outcomes = [one.get("msg", one["changed"]) for one in (check, real, repeat)]
        assert outcomes == [True, True, False], (step, repeat)
        assert check["diff"] == real["diff"] and real["diff"]["before"] != real["diff"]["after"]


def test_modules_create_and_change(controller: Controller) -> None:
    controller.on(2, "chown hedgerow: /mnt/backups")
    controller.hedgerow("backup target add offsite /mnt/backups")
    cases = objects(controller.folder)
    check_changes(controller, [(module, first) for module, first, _ in cases])
    check_changes(controller, [(module, first | then) for module, first, then in cases if then])
    disk = controller.hedgerow("disk show vm")["disk"]
    assert (disk["size_bytes"], disk["class"], disk["qos"]["max_iops"]) == (3 << 30, "fast", 50)
    assert stat.S_IMODE((controller.folder / "key.json").stat().st_mode) == 0o600


def test_modules_destroy_nothing_unasked(controller: Controller) -> None:
    refusals = {
        "allow_shrink": {"disk": {"name": "vm", "size": "1GiB"}},
        "fixed at creation": {"disk": {"name": "db", "encryption": "none"}},
        "kind share": {"disk": {"name": "files", "state": "absent"}},
        "size is required": {"share": {"name": "other"}},
        "cannot be shown again": {"access_key": {"name": "other", "secret_file": "key.json"}},
    }
    shrink = {"disk": {"name": "vm", "size": "1GiB", "allow_shrink": True}}
    *refused, shrunk = controller.tasks([*refusals.values(), shrink])
    for result, cause in zip(refused, refusals, strict=True):
        assert result["failed"] and cause in result["msg"], result
    assert shrunk["diff"]["before"] == {"size_bytes": 3 << 30}
    assert shrunk["resource"]["size_bytes"] == 1 << 30


def test_modules_delete(controller: Controller) -> None:
    controller.hedgerow("snapshot create vm kept")
    cases = reversed(objects(controller.folder))
    *steps, (_, tenant) = [(module, first | {"state": "absent"}) for module, first, _ in cases]
    check_changes(controller, steps)
    [blocked] = controller.tasks([{"tenant": tenant}])
    assert blocked["failed"] and "purge" in blocked["msg"], blocked
    check_changes(controller, [("tenant", tenant | {"purge": True})])


def publish_dependency(controller: Controller) -> None:
    """Gives the servers a repository with hedgerow-helper, which apt knows only after an update."""
    tree, package = controller.folder / "helper", controller.folder / "repository/helper.deb"
    (tree / "DEBIAN").mkdir(parents=True)
    package.parent.mkdir()
    fields = "Package: hedgerow-helper\nVersion: 1\nArchitecture: all\nDescription: Empty\n"
    fields += "Maintainer: Ann <ann@example.org>\n"
    (tree / "DEBIAN/control").write_text(fields)
    controller.local("dpkg-deb", "--build", tree, package)
    data = package.read_bytes()
    fields += f"Filename: helper.deb\nSize: {len(data)}\n"
    (package.parent / "Packages").write_text(
        f"{fields}SHA256: {hashlib.sha256(data).hexdigest()}\n"
    )
    source = "deb [trusted=yes] file:/srv/test/repository ./"
    for number in range(1, 5):
        controller.on(number, f"echo '{source}' > /etc/apt/sources.list")


def repack(controller: Controller, version: str, program: str | None = None) -> Path:
    """The package with another version, a new dependency, and optionally another program."""
    tree, package = controller.folder / version, controller.folder / f"served/{version}.deb"
    package.parent.mkdir(exist_ok=True)
    controller.local("dpkg-deb", "--raw-extract", os.environ["HEDGEROW_PACKAGE"], tree)
    control = tree / "DEBIAN/control"
    fields = re.sub(r"(?m)^Version: .*", f"Version: {version}", control.read_text())
    control.write_text(fields.replace("Depends: ", "Depends: hedgerow-helper, "))
    if program:
        (tree / "usr/bin/hedgerow").write_text(program)
    controller.local("dpkg-deb", "-Znone", "--build", tree, package)
    return package


def test_an_upgrade_stops_at_a_failure_and_goes_on_later(controller: Controller) -> None:
    def states() -> list[list[str]]:
        script = "dpkg-query -W -f '${Version} ' hedgerow; systemctl show -P InvocationID hedgerow"
        return [controller.on(number, script).split() for number in (4, 1, 2, 3)]

    deadline = time.monotonic() + WAIT_SECONDS
    while (status := controller.hedgerow("status"))["health"] != "ok" or status["catching_up"]:
        assert time.monotonic() < deadline, status["alerts"]
        time.sleep(1)
    upgrade, before = partial(controller.play, "hedgerow.storage.upgrade"), states()
    publish_dependency(controller)
    broken = repack(controller, "98", "#!/bin/sh\nexit 1\n")
    upgrade(refusal="gave up", hedgerow_package=str(broken), hedgerow_upgrade_timeout=10)
    assert states()[0][0] == "98" and states()[1:] == before[1:]
    assert [name for name, node in nodes(controller).items() if node["maintenance"]] == ["node-4"]

    handler = partial(SimpleHTTPRequestHandler, directory=str(repack(controller, "99").parent))
    with HTTPServer(("10.0.0.254", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://10.0.0.254:{server.server_port}/99.deb"
        upgrade(hedgerow_package=url, hedgerow_upgrade_timeout="3m")
        after = states()
        assert all(
            new[0] == "99" and new[1] != old[1] for old, new in zip(before, after, strict=True)
        )
        again = upgrade(hedgerow_package=url, hedgerow_raise_feature_level=True)
        server.shutdown()
    assert set(again.recap("changed").values()) == {0} and states() == after
    assert '"feature_level"' in again.output and '"feature_level"' not in controller.outputs[-2]
    assert not any(node["maintenance"] for node in nodes(controller).values())
    check_disk(controller, 2)


def test_no_secret_was_logged(controller: Controller) -> None:
    def lines(name: str) -> list[str]:
        return (controller.secrets / name).read_text().splitlines()

    secrets = ["hrj1_", "hrt_", "PRIVATE KEY", CHAP_SECRET, NVME_SECRET]
    secrets.append(json.loads((controller.folder / "key.json").read_text())["secret"])
    secrets += [lines(name)[1] for name in ("credential.pem", "authority.pem")]
    keys = [line.split()[-1] for line in lines("master.keys") if line and line[0] != "#"]
    logged = "".join(controller.outputs)
    assert keys and "ESTABLISH SSH CONNECTION" in logged
    assert [secret for secret in secrets + keys if secret in logged] == []
