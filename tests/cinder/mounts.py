"""The Cinder side of `cargo xtask conformance cinder`: mounts.py FOLDER URL TOKEN.

Each line that it prints after `guest` is run in the guest; a line on its input says that it passed.
"""

import sys
from pathlib import Path
from typing import Any

from cloud import Cloud, settled, wait
from eventlet import tpool
from hedgerow_cinder.client import Client

INITIATOR = "iqn.2026-01.test:guest"


def guest(line: str) -> None:
    print("guest", line, flush=True)
    # In a thread, so that the services go on with their heartbeats.
    assert tpool.execute(sys.stdin.readline)


def mount(cloud: Cloud, volume: Any) -> Any:
    attachment = cloud.attach(volume, INITIATOR)
    keys = ("target_portal", "target_iqn", "auth_username", "auth_password")
    guest(f"cinder_mount {' '.join(attachment.connection_info[key] for key in keys)}")
    return attachment


def unmount(cloud: Cloud, attachment: Any) -> None:
    guest("cinder_unmount")
    cloud.detach(attachment)


def main(folder: str, url: str, token: str) -> None:
    cloud = Cloud(Path(folder), [url], token)
    guest(f"start_iscsid {INITIATOR}")
    volume = cloud.create()
    attachment = mount(cloud, volume)
    guest("cinder_write first")
    snapshot = cloud.snapshot(volume)
    guest("cinder_write second")
    cloud.api.extend_attached_volume(cloud.context, settled(volume), 2)
    assert settled(volume).size == 2
    guest("cinder_grow 2")
    unmount(cloud, attachment)

    restored = cloud.create(snapshot=snapshot)
    for one, files in [(restored, "first"), (volume, "first second")]:
        attachment = mount(cloud, one)
        guest(f"cinder_holds {files}")
        unmount(cloud, attachment)
    for resource in (restored, snapshot, volume):
        cloud.delete(resource)
    admin = Client([url], token, None, 60)
    wait(lambda: not admin.request("GET", "/disks")["items"], "the disks to go")
    print("guest done", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
