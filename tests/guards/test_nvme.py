"""The guards that act on a connected NVMe/TCP host, or on a whole node.

They change the second cluster's settings, so they run one after another, and not in the table.
"""

import time
from pathlib import Path

import host as nvme
import pytest
from cluster import AWAY, eventually, refused
from subjects import People, Subject

BLOCK = b"data" * 1024


@pytest.fixture
def disk(request):
    name = request.node.name.removeprefix("test_").replace("_", "-")[:40].strip("-")
    subject = Subject("disk", name, People(AWAY, name))
    subject.create()
    return subject


def connect(subject, host=nvme.HOST):
    return AWAY.over_nvme(AWAY.subsystem(subject.name), host)


def await_end_of_io(controller):
    def check():
        try:
            assert nvme.status_of(controller.write, 0, BLOCK) == nvme.PATH_LOST
        except ConnectionError:
            # A slow test finds the controller closed already.
            pass

    eventually(check)


@pytest.mark.parametrize(
    "name, rule, status",
    [
        ("by-name", "--allow-initiator nqn.2026-01.test:other", "0x182"),
        ("by-iscsi-name", "--allow-initiator iqn.2026-01.test:a", "0x182"),
        ("by-address", "--allow-ip 127.0.0.2", "0x182"),
        ("by-chap", "--chap-user vm --chap-secret-file nvme-secret", "0x191"),
    ],
)
def test_a_new_rule_stops_a_connected_host(name, rule, status):
    subject = Subject("disk", name, People(AWAY, name))
    subject.create()
    Path("nvme-secret").touch(0o600)
    Path("nvme-secret").write_text("a-long-chap-secret")
    subsystem = AWAY.subsystem(name)
    with AWAY.over_nvme(subsystem) as controller:
        controller.write(0, BLOCK)
        subject.cli(f"disk set NAME {rule}")
        await_end_of_io(controller)
        refused(AWAY.over_nvme, subsystem, because=status)


def test_a_second_queue_needs_the_same_host(disk):
    disk.cli(f"disk set NAME --allow-initiator {nvme.HOST}")
    with connect(disk) as controller:
        subsystem, queue = AWAY.subsystem(disk.name), nvme.Queue(AWAY.nvme)
        status = nvme.status_of(queue.connect, subsystem, "nqn.2026-01.test:b", 2, controller.id)
        assert status in (nvme.NO_SUBSYSTEM, nvme.INVALID_HOST)
        controller.write(0, BLOCK)


def test_a_closed_disk_admits_no_host():
    subject = Subject("disk", "closed", People(AWAY, "closed"))
    AWAY.cli("cluster set new-disks closed")
    try:
        subject.create()
    finally:
        AWAY.cli("cluster set new-disks open")
    refused(connect, subject, because="0x182")
    subject.cli(f"disk set NAME --allow-initiator {nvme.HOST}")
    connect(subject).disconnect()


def test_a_dedicated_proxy_serves_no_other_tenant(disk):
    subsystem, tenant = AWAY.subsystem(disk.name), disk.people.tenant("stranger")
    with connect(disk) as controller:
        AWAY.cli(f"tenant set {tenant} --proxies node-1")
        try:
            await_end_of_io(controller)
            refused(AWAY.over_nvme, subsystem, because="0x182")
        finally:
            AWAY.cli(f"tenant set {tenant} --proxies any")


def test_limits_hold(disk):
    """Rates are checked from above only. The burst is a tenth of a second and one request."""
    for limit, size in [("--max-iops 20", 1), ("--max-iops none --max-bandwidth 1280KiB", 16)]:
        disk.cli(f"disk set NAME {limit}")
        with connect(disk) as controller:
            began = time.monotonic()
            for _ in range(6):
                controller.write(0, BLOCK * size)
                controller.read(0, len(BLOCK) * size)
            assert time.monotonic() - began >= (12 - 3) / 20


def test_an_exported_snapshot_is_read_only(disk):
    with connect(disk) as controller:
        controller.write(0, BLOCK)
    disk.cli("snapshot create NAME old")
    disk.cli("snapshot export NAME old --as nvme-export")
    with AWAY.over_nvme(AWAY.subsystem("nvme-export")) as controller:
        assert nvme.status_of(controller.write, 0, bytes(4096)) == nvme.READ_ONLY
        for erase in [controller.write_zeroes, controller.deallocate]:
            assert nvme.status_of(erase, 0, 4096) == nvme.READ_ONLY
        assert controller.read(0, 4096) == BLOCK


def await_client(subject):
    def check():
        clients = subject.cli("disk show NAME")["disk"]["clients"]
        assert [client["name"] for client in clients] == [nvme.HOST]

    eventually(check)


def check_barred(subject):
    assert subject.cli("disk show NAME")["disk"]["refused_clients"] == [nvme.HOST]
    for spelling in [nvme.HOST, "nqn.2026-01.TEST:A"]:
        refused(connect, subject, spelling, because="0x184")
    connect(subject, "nqn.2026-01.test:b").disconnect()
    subject.cli(f"disk admit NAME {nvme.HOST}")
    with connect(subject) as controller:
        assert controller.read(0, 4096) == bytes(4096)


def test_a_deletion_bars_its_host(disk):
    subsystem = AWAY.subsystem(disk.name)
    with connect(disk) as controller:
        controller.write(0, BLOCK)
        await_client(disk)
        disk.cli("disk delete NAME --force")
        await_end_of_io(controller)
    eventually(disk.create)
    refused(AWAY.over_nvme, subsystem, because="0x182")
    check_barred(disk)


def test_a_revert_bars_a_lost_host(disk):
    disk.cli("snapshot create NAME before")
    controller = connect(disk)
    controller.write(0, BLOCK)
    await_client(disk)
    refused(disk.cli, "snapshot revert NAME before --yes")
    for queue in controller.queues:
        queue.socket.close()
    eventually(lambda: disk.cli("snapshot revert NAME before --yes"))
    check_barred(disk)
