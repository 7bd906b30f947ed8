"""Report whether a server has the package, a node or traces of one."""

from __future__ import annotations

from ..module_utils import server as files
from ..module_utils.server import Json, Server, main_of

DOCUMENTATION = """
module: server_info
short_description: Report whether a server has the package, a node or traces of one
description: Report whether a server has the package, a node or traces of one.
author: The Hedgerow authors
"""


def inspect(server: Server) -> Json:
    traces = [*files.DATA.glob("membership.json"), *files.DATA.glob("tls/*")]
    traces += [path for path in files.DATA.glob("pool-*/*") if path.name != "lost+found"]
    is_member = files.CONFIG.exists()
    if is_member and not files.authority():
        server.module.fail_json(
            msg=f"{files.CONFIG} exists, but {files.NODE_CREDENTIAL} does not. "
            "Secure the cluster or rejoin this node by hand first"
        )
    return {
        "changed": False,
        "installed": server.is_installed(),
        "member": is_member,
        # What a failed `cluster init` has left does not belong to a cluster.
        "used": bool(traces) and not files.FOUNDING.exists(),
        "authority": "".join(files.authority().split()),
        "has_credential": files.ADMIN_CREDENTIAL.exists(),
    }


def main() -> None:
    main_of({}, inspect, has_check_mode=True)


if __name__ == "__main__":
    main()
