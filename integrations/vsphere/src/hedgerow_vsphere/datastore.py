"""Adds a share to hosts as an NFS datastore, or a disk as a VMFS datastore.

Invariants: only a disk that holds no data is formatted; a step that is done is skipped, so the
command can be repeated; all hosts use one node, because one node serves a disk at a time.
"""

import time
from dataclasses import dataclass
from typing import Any
from urllib.parse import SplitResult, quote, urlsplit

from pyVmomi import vim

from hedgerow_vsphere import Failure
from hedgerow_vsphere.node import Json, Node

NFS_PORT = 2049
# A second apart, because a host may still be logging in when the first one ends.
RESCANS_MAX = 4
Hba = vim.host.InternetScsiHba


@dataclass(frozen=True)
class Request:
    """`hosts` are names of hosts or clusters, and `server` the address of the serving node."""

    disk: str
    name: str
    hosts: list[str]
    server: str | None
    chap_secret: str | None


def add(content: Any, node: Node, token: str, request: Request) -> None:
    path = f"/api/v1/disks/{quote(request.disk, safe='')}"
    disk = node.request("GET", path, token)
    hosts = _find_hosts(content, request.hosts)
    if disk["kind"] == "share":
        _check_root(disk)
        url = _url(disk, "nfs", request.server)
        for host in hosts:
            _report(host, request, _mount_share(host, url, request.name, disk["read_only"]))
        return
    url = _url(disk, "iscsi", request.server)
    if disk["block_size"] != 512:
        raise Failure(f"ESXi needs 512-byte blocks, and {request.disk} has {disk['block_size']}")
    login = _login(disk, request.chap_secret)
    adapters = [_software_adapter(host) for host in hosts]
    admitted = disk["access"]["initiators"]
    if admitted or disk.get("closed"):
        initiators = sorted({*admitted, *(adapter.iScsiName for adapter in adapters)})
        change = {"access": {"initiators": initiators}}
        node.request("PATCH", path, token, change, disk.get("etag", ""))
    is_empty = node.request("GET", f"{path}/space", token)["mapped_bytes"] == 0
    for host, adapter in zip(hosts, adapters, strict=True):
        lun = _connect(host, adapter, url, login)
        _report(host, request, _mount_disk(host, lun, request, is_empty))
        is_empty = False


def _report(host: Any, request: Request, datastore: Any) -> None:
    print(f"{host.name}: {request.disk} is the datastore {datastore.name}", flush=True)


def _find_hosts(content: Any, names: list[str]) -> list[Any]:
    kinds = [vim.HostSystem, vim.ClusterComputeResource]
    view = content.viewManager.CreateContainerView(content.rootFolder, kinds, True)
    entities = [(entity.name, entity) for entity in view.view]
    hosts: list[Any] = []
    for name in names:
        found = [entity for known, entity in entities if known == name]
        if len(found) != 1:
            raise Failure(f"{len(found)} hosts or clusters are called {name!r}, and one must be")
        hosts += found if isinstance(found[0], vim.HostSystem) else found[0].host
    if not hosts:
        raise Failure(f"there is no host in {', '.join(names)}")
    return list(dict.fromkeys(hosts))


def _url(disk: Json, scheme: str, server: str | None) -> SplitResult:
    """The cluster lists only nodes that are up, so a default could change between two runs."""
    urls: list[SplitResult] = [urlsplit(url) for url in disk["urls"] if url.startswith(scheme)]
    if not urls:
        raise Failure(f"no node serves {disk['name']} over {scheme}")
    chosen = [url for url in urls if server in (None, url.hostname, url.netloc)]
    if len(chosen) != 1:
        addresses = ", ".join(url.netloc for url in urls)
        raise Failure(f"choose with --server which of these serves every host: {addresses}")
    return chosen[0]


def _check_root(share: Json) -> None:
    """ESXi acts as root. If that is squashed, it mounts the share but cannot create a machine."""
    exports = share["access"]["exports"]
    squash = [one["squash"] != "none" and one["anonymous_uid"] != 0 for one in exports]
    if share["closed"] or (squash and all(squash)):
        raise Failure(
            f"ESXi needs root on {share['name']}, and no export allows that. Run: hedgerow disk "
            f"set {share['name']} --export RANGE,no-root-squash"
        )


def _mount_share(host: Any, url: SplitResult, name: str, read_only: bool) -> Any:
    if url.port not in (None, NFS_PORT):
        raise Failure(f"ESXi mounts from port {NFS_PORT} only, and the share is at {url.netloc}")
    for datastore in host.datastore:
        nas = getattr(datastore.info, "nas", None)
        if nas and (nas.remoteHost, nas.remotePath) == (url.hostname, url.path):
            return datastore
    spec = vim.host.NasVolume.Specification(
        remoteHost=url.hostname,
        remotePath=url.path,
        localPath=name,
        type="NFS",
        accessMode="readOnly" if read_only else "readWrite",
    )
    return host.configManager.datastoreSystem.CreateNasDatastore(spec)


def _login(disk: Json, secret: str | None) -> Any:
    user = disk["access"]["chap_user"]
    if user is None:
        return None
    if not secret:
        raise Failure(f"{disk['name']} needs CHAP: set HEDGEROW_CHAP_SECRET")
    return Hba.AuthenticationProperties(
        chapAuthEnabled=True,
        chapAuthenticationType="chapRequired",
        chapInherited=False,
        chapName=user,
        chapSecret=secret,
    )


def _software_adapter(host: Any) -> Any:
    storage = host.configManager.storageSystem
    if not storage.storageDeviceInfo.softwareInternetScsiEnabled:
        storage.UpdateSoftwareInternetScsiEnabled(True)
    for adapter in storage.storageDeviceInfo.hostBusAdapter:
        if isinstance(adapter, Hba) and adapter.isSoftwareBased:
            return adapter
    raise Failure(f"{host.name} has no software iSCSI adapter yet: run this again")


def _connect(host: Any, adapter: Any, url: SplitResult, login: Any) -> Any:
    """Logs the host in, and returns the disk's LUN."""
    storage, target = host.configManager.storageSystem, url.path.split("/")[1]
    # Dynamic discovery adds a static target for each of the disk's portals.
    known = [one for one in adapter.configuredStaticTarget if one.iScsiName == target]
    if not known:
        static = Hba.StaticTarget(
            address=url.hostname, port=url.port, iScsiName=target, authenticationProperties=login
        )
        storage.AddInternetScsiStaticTargets(adapter.device, [static])
    elif (url.hostname, url.port) not in [(one.address, one.port) for one in known]:
        raise Failure(f"{host.name} already uses the disk at {known[0].address}:{known[0].port}")
    elif login and not _is_logged_in(storage, adapter, target):
        # Neither ESXi nor the cluster shows a secret again, so one that works is never replaced.
        targets = Hba.TargetSet(staticTargets=known)
        storage.UpdateInternetScsiAuthenticationProperties(adapter.device, login, targets)
    for _ in range(RESCANS_MAX):
        storage.RescanHba(adapter.device)
        if lun := _find_lun(storage.storageDeviceInfo, target):
            storage.RescanVmfs()
            return lun
        time.sleep(1)
    raise Failure(f"{host.name} does not see {target}: check its route and the disk's access rules")


def _is_logged_in(storage: Any, adapter: Any, target: str) -> bool:
    storage.RescanHba(adapter.device)
    lun = _find_lun(storage.storageDeviceInfo, target)
    return lun is not None and not {"ok", "degraded"}.isdisjoint(lun.operationalState)


def _find_lun(devices: Any, target: str) -> Any:
    keys = {
        lun.scsiLun
        for interface in devices.scsiTopology.adapter
        for one in interface.target
        if getattr(one.transport, "iScsiName", None) == target
        for lun in one.lun
    }
    return next((lun for lun in devices.scsiLun if lun.key in keys), None)


def _mount_disk(host: Any, lun: Any, request: Request, is_empty: bool) -> Any:
    for datastore in host.datastore:
        vmfs = getattr(datastore.info, "vmfs", None)
        if vmfs and any(extent.diskName == lun.canonicalName for extent in vmfs.extent):
            return datastore
    if not is_empty:
        raise Failure(
            f"{request.disk} is not empty, and {host.name} has mounted no datastore from it. "
            "It is not formatted; the VMFS of a clone needs a new signature in the vSphere Client"
        )
    system = host.configManager.datastoreSystem
    options = system.QueryVmfsDatastoreCreateOptions(lun.devicePath)
    if not options:
        raise Failure(f"{host.name} offers no VMFS on {lun.canonicalName}")
    options[0].spec.vmfs.volumeName = request.name
    return system.CreateVmfsDatastore(options[0].spec)
