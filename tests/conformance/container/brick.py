"""A compute host's calls of os-brick: brick.py connect|disconnect CONNECTION_INFO_FILE."""

import json
import sys
from pathlib import Path

from os_brick import privileged
from os_brick.initiator import connector
from oslo_concurrency import lockutils


def main(operation: str, file: str) -> None:
    # It runs as root already, and needs no privsep daemon.
    privileged.default.set_client_mode(False)
    lockutils.set_defaults("/tmp")
    iscsi = connector.InitiatorConnector.factory("ISCSI", None, use_multipath=True)
    info = json.loads(Path(file).read_text())
    if operation == "connect":
        print(iscsi.connect_volume(info)["path"])
    else:
        iscsi.disconnect_volume(info, None)


if __name__ == "__main__":
    main(*sys.argv[1:])
