"""One host uses a disk through three nodes. `cargo xtask e2e nvme` runs it.

The arguments are the nodes' portals. At the end it prints `kill` for the first node to be killed,
and goes on when it reads a line.
"""

import json
import os
import random
import struct
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import host
from host import Controller, Queue, Record, Terminated, status_of

KIB, MIB = 1 << 10, 1 << 20
# Of the part of the disk that the test writes.
IMAGE_BYTES = 2 * MIB


def run(*command: str) -> str:
    return subprocess.check_output(command, text=True, timeout=host.TIMEOUT_SECONDS)


def cli(line: str) -> Any:
    return json.loads(run(os.environ["HEDGEROW"], *line.split(), "--json"))


def url_of(disk: str, start: str) -> str:
    urls: list[str] = cli(f"disk show {disk}")["disk"]["urls"]
    return next(url for url in urls if url.startswith(start))


def discover(portals: list[str]) -> str:
    """Every node lists every portal, as `disk show` does. Returns the subsystem's name."""
    name = url_of("db", "nvme:").rsplit("/", 1)[1]
    end = time.monotonic() + host.TIMEOUT_SECONDS
    for asked in portals:
        while (found := set(host.discover(asked))) != {Record(it, name) for it in portals}:
            assert time.monotonic() < end, found
            time.sleep(0.2)
    shown = run(os.environ["HEDGEROW"], "disk", "show", "db")
    for address, port in (portal.split(":") for portal in portals):
        assert f"--traddr={address} --trsvcid={port} --nqn={name} " in shown, shown
    return name


def write(path: Controller) -> bytearray:
    """Returns what the disk then holds."""
    image, source = bytearray(IMAGE_BYTES), random.Random(1)
    for offset, size in [(512, 512), (4 * KIB, 16 * KIB), (MIB, MIB)]:
        image[offset : offset + size] = data = source.randbytes(size)
        path.write(offset, data)
        assert (path.io.r2t_count > 0) == (size > 16 * KIB)
    for erase, offset in [(path.write_zeroes, MIB + 512), (path.deallocate, MIB + 256 * KIB)]:
        erase(offset, 128 * KIB)
        image[offset : offset + 128 * KIB] = bytes(128 * KIB)
    path.flush()
    assert status_of(path.read, path.size() - 512, 1024) == host.OUT_OF_RANGE
    return image


def read(path: Controller) -> bytes:
    return b"".join(path.read(offset, MIB) for offset in range(0, IMAGE_BYTES, MIB))


def share_with_qemu(path: Controller, image: bytearray) -> None:
    """iSCSI and NBD clients of the same node see the host's writes, and the host sees theirs."""
    for pattern, url in enumerate(os.environ["OTHER_URLS"].split(), 1):
        Path("image").write_bytes(image)
        run("qemu-img", "compare", "-f", "raw", "-F", "raw", "image", url)
        run("qemu-io", "-f", "raw", "-c", f"write -P {pattern} 64k 4k", url)
        image[64 * KIB : 68 * KIB] = bytes([pattern]) * 4 * KIB
        assert path.read(64 * KIB, 4 * KIB) == image[64 * KIB : 68 * KIB]


def check_excluded(path: Controller, nbd_url: str, may_read: bool) -> None:
    """The NVMe host and qemu-io change nothing, and read only if they `may_read`."""
    assert status_of(path.write, 0, b"lost" * 128) == host.RESERVATION_CONFLICT
    for erase in (path.write_zeroes, path.deallocate):
        assert status_of(erase, MIB, 4 * KIB) == host.RESERVATION_CONFLICT
    if may_read:
        path.read(0, 512)
    else:
        assert status_of(path.read, 0, 512) == host.RESERVATION_CONFLICT
    for command in ("write 1M 4k", "write -z 1M 4k", "discard 1M 64k", "read 0 4k"):
        arguments = ["qemu-io", "-f", "raw", "-d", "unmap", "-c", command, nbd_url]
        done = subprocess.run(
            arguments, capture_output=True, text=True, timeout=host.TIMEOUT_SECONDS, check=False
        )
        is_allowed = may_read and command.startswith("read")
        wanted = "read 4096/4096" if is_allowed else "Operation not permitted"
        assert wanted in done.stdout + done.stderr, done


def obey_reservations(path: Controller) -> None:
    """libiscsi reserves the disk in three ways, and releases it each time."""
    iscsi_url, nbd_url = os.environ["OTHER_URLS"].split()
    portal, target = iscsi_url.split("/")[2:4]
    script = Path(__file__).parent.parent / "iscsi/paths.py"
    arguments = [sys.executable, "-B", str(script), target]
    pipe = subprocess.PIPE
    with subprocess.Popen(arguments, stdin=pipe, stdout=pipe, text=True) as holder:

        def send(*commands: str) -> None:
            assert holder.stdin
            assert holder.stdout
            for command in commands:
                print("holder", portal, command, file=holder.stdin, flush=True)
                assert holder.stdout.readline() == "answer good\n", command

        for reserving, releasing, may_read in [
            (["register 0 7", "reserve 7 0"], "clear 7 0", True),
            (["register 0 7", "exclude 7 0"], "clear 7 0", False),
            (["reserve6"], "release6", False),
        ]:
            send(*reserving)
            check_excluded(path, nbd_url, may_read)
            send(releasing)
            path.write(0, path.read(0, 512))
        send("leave")


def resize(paths: list[Controller]) -> None:
    cli("disk resize db 32MiB")
    for path in paths:
        path.await_event(host.NAMESPACE_CHANGED)
        assert path.size() == 32 * MIB
    paths[0].write(31 * MIB, b"end!" * 128)


def snapshot(path: Controller, image: bytearray) -> None:
    """The controller outlives a snapshot, whose export has the earlier data."""
    cli("snapshot create db before")
    earlier, image[:4096] = bytes(image), b"new!" * 1024
    path.write(0, bytes(image[:4096]))
    cli("snapshot export db before")
    with Controller(path.portal, url_of("db-before", "nvme:").rsplit("/", 1)[1]) as export:
        export.await_optimized()
        assert read(export) == earlier


def send_bad_pdus(portal: str) -> None:
    # The errors are "invalid header field", with the field's offset, and "transfer limit exceeded".
    for header_bytes, length, wanted in [(71, 72, (1, 2)), (72, 1 << 30, (5, 0))]:
        queue = Queue(portal)
        offset = 72 if length > 72 else 0
        common = struct.pack("<BBBBI", host.COMMAND, 0, header_bytes, offset, length)
        queue.socket.sendall(common + host.entry(0x18))
        try:
            raise AssertionError(queue.receive())
        except Terminated as error:
            assert (error.status, error.information) == wanted, error
        queue.socket.close()


def fail_over(standbys: list[Controller], image: bytearray) -> float:
    """Returns the seconds until another path serves."""
    print("kill", flush=True)
    input()
    began = time.monotonic()
    while not (promoted := [path for path in standbys if path.state == "optimized"]):
        host.first_with_event(standbys).handle_event()
    assert promoted[0].read(31 * MIB, 512) == b"end!" * 128
    seconds = time.monotonic() - began
    assert read(promoted[0]) == image
    promoted[0].write(0, bytes(512))
    (other,) = (path for path in standbys if path is not promoted[0])
    assert other.read_state() == "inaccessible"
    return seconds


def main(portals: list[str]) -> None:
    name = discover(portals)
    first = Controller(portals[0], name, digests=True)
    first.await_optimized()
    assert first.identify(0, 1)[104:120].hex() == name.rsplit(":", 1)[1], "the NGUID"
    others = [Controller(portal, name) for portal in portals[1:]]
    assert len({path.id for path in [first, *others]}) == len(portals)
    for path in others:
        assert path.state == "inaccessible"
        assert status_of(path.write, 0, b"lost" * 128) == host.INACCESSIBLE
    image = write(first)
    share_with_qemu(first, image)
    obey_reservations(first)
    resize([first, *others])
    snapshot(first, image)
    send_bad_pdus(first.portal)
    assert read(first) == image
    print(f"resumed {fail_over(others, image):.1f} s after kill -9", flush=True)


if __name__ == "__main__":
    main(sys.argv[1:])
