"""Registers the remote plug-in, which a node serves, with vCenter's extension manager."""

import datetime
import hashlib
import ssl
from typing import Any

from pyVmomi import vim

from hedgerow_vsphere import VERSION, Failure
from hedgerow_vsphere.node import Node

KEY = "io.hedgerow.vsphere"
COMPANY = "Hedgerow"
# vCenter resolves the manifest's URIs against its directory, so it is at the top.
MANIFEST = "/plugin.json"


def register(content: Any, node: Node) -> None:
    """Replaces an earlier registration. vCenter pins the certificate that the node has now."""
    node.request("GET", MANIFEST)
    if node.certificate is None:
        raise Failure("vCenter loads plug-ins over HTTPS only: name a node of a secured cluster")
    description = vim.Description(label=COMPANY, summary="Disks, snapshots and clones")
    shared = {"url": node.url + MANIFEST, "description": description, "company": COMPANY}
    server = vim.Extension.ServerInfo(
        type="MANIFEST_SERVER",
        adminEmail=["root@localhost"],
        serverThumbprint=hashlib.sha256(node.certificate).digest().hex(":").upper(),
        serverCertificate=ssl.DER_cert_to_PEM_cert(node.certificate),
        **shared,
    )
    extension = vim.Extension(
        key=KEY,
        version=VERSION,
        company=COMPANY,
        description=description,
        server=[server],
        client=[vim.Extension.ClientInfo(type="vsphere-client-remote", version=VERSION, **shared)],
        lastHeartbeatTime=datetime.datetime.now(datetime.UTC),
    )
    manager = _manager(content)
    if manager.FindExtension(KEY):
        manager.UpdateExtension(extension)
    else:
        manager.RegisterExtension(extension)
    print(f"registered {KEY} at {server.url}")


def unregister(content: Any) -> None:
    manager = _manager(content)
    if manager.FindExtension(KEY):
        manager.UnregisterExtension(KEY)
    print(f"{KEY} is not registered now")


def _manager(content: Any) -> Any:
    if content.extensionManager is None:
        raise Failure("this is an ESXi host; plug-ins need a vCenter")
    return content.extensionManager
