"""Format and mount empty drives for the pools of a node."""

from __future__ import annotations

import errno
import os
import re
import shutil
import stat
import uuid
from pathlib import Path

from ..module_utils.errors import Failure
from ..module_utils.server import DATA, STATE, USER, Json, Server, main_of, read, write

DOCUMENTATION = """
module: server_drives
short_description: Format and mount empty drives for the pools of a node
description: Format and mount empty drives for the pools of a node.
author: The Hedgerow authors
options:
  devices:
    description:
      - Block devices. One that C(/etc/fstab) names as a pool by its UUID is only mounted.
      - Any other must be empty. If one is not, no drive is formatted.
    type: list
    elements: str
    required: true
  residence:
    description: The kind of the drives. By default the kernel is asked.
    type: str
    choices: [hdd, flash]
"""

FSTAB = Path("/etc/fstab")
MOUNT_OPTIONS = "nofail,x-systemd.device-timeout=30s"
# The UUID of a file system that is being made, and is not yet in fstab.
FORMATTING = STATE / "formatting"
POOLS_MAX = 64
# Formats keep their headers at the ends of a drive, so both ends are read in full.
END_BYTES = 16 << 20
# A hard disk reads this many samples in about ten seconds.
SAMPLES = 1024
SAMPLE_BYTES = 64 << 10


class Drive:
    def __init__(self, server: Server, device: str) -> None:
        self.server, self.device = server, device
        if not os.path.isabs(device) or not os.path.exists(device):
            raise Failure(f"the drive {device} does not exist")
        status = os.stat(device)
        if not stat.S_ISBLK(status.st_mode):
            raise Failure(f"{device} is not a block device")
        self.number = status.st_rdev
        self.sysfs = Path(f"/sys/dev/block/{os.major(self.number)}:{os.minor(self.number)}")
        self.uuid = server.attempt("blkid", "--probe", "-s", "UUID", "-o", "value", device)[1]

    def residence(self) -> str:
        whole = self.sysfs.resolve().parent if (self.sysfs / "partition").exists() else self.sysfs
        return "flash" if read(whole / "queue/rotational").strip() == "0" else "hdd"

    def obstacle(self) -> str | None:
        """Why the drive must not be formatted."""
        if holders := os.listdir(self.sysfs / "holders"):
            return f"it is held by {', '.join(holders)}"
        if any(self.sysfs.glob("*/partition")):
            return "it has partitions"
        try:
            # The kernel refuses this for a device that is mounted in any namespace.
            descriptor = os.open(self.device, os.O_RDONLY | os.O_EXCL)
        except OSError as error:
            if error.errno == errno.EBUSY:
                return "it is mounted or in use"
            raise
        try:
            listing = ("wipefs", "--no-act", "--noheadings", "--output", "TYPE", self.device)
            if signatures := set(self.server.run(*listing).split()):
                return f"it has a signature of {', '.join(sorted(signatures))}"
            return _data_in(descriptor)
        finally:
            os.close(descriptor)

    def require_empty(self) -> None:
        if obstacle := self.obstacle():
            raise Failure(f"refusing to format {self.device}: {obstacle}")

    def enter(self, directory: Path, is_blank: bool) -> None:
        """Formats the drive if it is blank, and adds it to fstab."""
        if is_blank:
            self.require_empty()
            self.uuid = str(uuid.uuid4())
            write(FORMATTING, self.uuid)
            self.server.run("mkfs.ext4", "-q", "-m", "0", "-U", self.uuid, self.device)
        lines = read(FSTAB).splitlines()
        lines.append(f"UUID={self.uuid} {directory} ext4 {MOUNT_OPTIONS} 0 0")
        write(FSTAB.resolve(), "\n".join(lines) + "\n", 0o644)
        FORMATTING.unlink()
        self.server.run("systemctl", "daemon-reload")

    def mount(self, directory: Path) -> bool:
        """Mounts the drive and gives it to the node's user. Returns whether that was needed."""
        is_mounted = os.path.ismount(directory)
        if is_mounted and directory.stat().st_dev != self.number:
            raise Failure(f"{directory} is mounted from another device than {self.device}")
        if is_mounted and directory.owner() == USER:
            return False
        if not self.server.module.check_mode:
            if not is_mounted:
                directory.mkdir(exist_ok=True)
                self.server.run("mount", "--source", self.device, "--target", str(directory))
            shutil.chown(directory, USER, USER)
        return True


def _data_in(descriptor: int) -> str | None:
    size = os.lseek(descriptor, 0, os.SEEK_END)
    if size == 0:
        return "its size is 0"
    ranges = [(0, END_BYTES), (max(size - END_BYTES, 0), END_BYTES)]
    ranges += [(size * index // SAMPLES // 4096 * 4096, SAMPLE_BYTES) for index in range(SAMPLES)]
    for offset, length in ranges:
        data = os.pread(descriptor, length, offset)
        if data != bytes(len(data)):
            first = offset + len(data) - len(data.lstrip(b"\0"))
            return f"it has no signature, but holds data at byte {first}"
    return None


def _pools_in_fstab() -> dict[Path, str]:
    """The source of each pool's mount point."""
    entries = [line.split() for line in read(FSTAB).splitlines() if line.lstrip()[:1] != "#"]
    return {
        Path(fields[1]): fields[0].replace('"', "")
        for fields in entries
        if len(fields) > 1 and re.fullmatch(rf"{DATA}/pool-\d+/?", fields[1])
    }


def _is_free(directory: Path) -> bool:
    if directory.is_symlink() or os.path.ismount(directory):
        return False
    return not directory.exists() or not any(directory.iterdir())


def prepare(server: Server) -> Json:
    drives = [Drive(server, device) for device in server.params["devices"]]
    if not drives:
        raise Failure("no drive is listed for this server")
    if len({drive.number for drive in drives}) < len(drives):
        raise Failure(f"a drive is listed twice: {', '.join(server.params['devices'])}")
    entries = _pools_in_fstab()
    by_source = {source: directory for directory, source in entries.items()}
    places = {drive: by_source.get(f"UUID={drive.uuid}") for drive in drives}
    new = [drive for drive in drives if places[drive] is None]
    blank = [drive for drive in new if not drive.uuid or drive.uuid != read(FORMATTING)]
    for drive in blank:
        drive.require_empty()
    candidates = (DATA / f"pool-{number}" for number in range(POOLS_MAX))
    free = [path for path in candidates if path not in entries and _is_free(path)]
    if len(free) < len(new):
        raise Failure(f"a node has at most {POOLS_MAX} pools")
    changed, pools = bool(new), []
    # A drive that an interrupted run has formatted comes before the next one replaces its record.
    for drive in sorted(drives, key=lambda drive: drive in blank):
        directory = places[drive] or free.pop(0)
        if drive in new and not server.module.check_mode:
            drive.enter(directory, drive in blank)
        changed |= drive.mount(directory)
        residence = server.params["residence"] or drive.residence()
        pools.append({"directory": directory.name, "device": drive.device, "residence": residence})
    return {"changed": changed, "pools": pools, "formatted": [drive.device for drive in blank]}


def main() -> None:
    options = {
        "devices": {"type": "list", "elements": "str", "required": True},
        "residence": {"choices": ["hdd", "flash"]},
    }
    main_of(options, prepare, has_check_mode=True)


if __name__ == "__main__":
    main()
