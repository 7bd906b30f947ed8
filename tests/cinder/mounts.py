"""The Cinder side of `cargo xtask conformance cinder`: mounts.py FOLDER URLS TOKEN.

Each line that it prints after `guest` is run in the guest; a line on its input says that it passed.
The lines `kill N` and `start N` are for that storage node instead.
"""

import json
import shlex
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


def lose_each_node(cloud: Cloud) -> None:
    """A multipath host writes on to an ordinary and a multi-attach volume."""
    guest("volumes_start_multipathd")
    types = {"plain": {}, "shared": {"multiattach": "<is> True"}}
    volumes = [cloud.create(volume_type=cloud.volume_type(specs)) for specs in types.values()]
    attachments = [cloud.attach(volume, INITIATOR, multipath=True) for volume in volumes]
    for name, attachment in zip(types, attachments, strict=True):
        guest(f"cinder_connect {name} {shlex.quote(json.dumps(attachment.connection_info))}")
    for node in range(3):
        guest("volumes_until volumes_has_paths 6")
        guest(f"kill {node}")
        guest("volumes_await_writer plain shared")
        guest(f"start {node}")
    guest("volumes_until volumes_has_paths 6")
    guest("cinder_disconnect plain; cinder_disconnect shared")

    # The host connects again, as after a reboot, while the portal that is named first is down.
    info = attachments[0].connection_info
    first = int(info["target_portal"].split(":")[0].split(".")[-1]) - 1
    guest(f"kill {first}")
    guest(f"cinder_connect again {shlex.quote(json.dumps(info))}; cinder_disconnect again")
    guest(f"start {first}")
    for volume, attachment in zip(volumes, attachments, strict=True):
        cloud.detach(attachment)
        cloud.delete(volume)


def main(folder: str, urls: str, token: str) -> None:
    cloud = Cloud(Path(folder), urls.split(","), token)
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
    lose_each_node(cloud)
    admin = Client(urls.split(","), token, None, 60)
    wait(lambda: not admin.request("GET", "/disks")["items"], "the disks to go")
    print("guest done", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
