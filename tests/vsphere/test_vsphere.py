"""`hedgerow-vsphere` between a secured node and govmomi's simulator; see vcenter.go.

It runs in an empty folder and a network namespace of its own, so the node has its usual ports.
HEDGEROW and VCENTER name the two programs.
"""

import hashlib
import os
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from pyVim.connect import SmartConnect
from pyVmomi import vim

API = "https://127.0.0.1:7480"
CLUSTER, CLUSTER_HOSTS = "DC0_C0", ["DC0_C0_H0", "DC0_C0_H1", "DC0_C0_H2"]
CHAP_SECRET = "a-secret-of-the-disk"
CERTIFICATE = (
    "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -keyout vc.key "
    "-out vc.pem -subj /CN=vcenter -addext subjectAltName=IP:127.0.0.1"
)


def hedgerow(line: str) -> str:
    environment = {"HEDGEROW_CONNECT": "127.0.0.1:7100", "HEDGEROW_CREDENTIAL": "credential.pem"}
    command = [os.environ["HEDGEROW"], *line.split()]
    return subprocess.check_output(command, env=environment, text=True).strip()


@pytest.fixture(scope="module")
def token() -> Iterator[str]:
    layout = "--listen 127.0.0.1 --nfs 127.0.0.1 --data-directory data --pool pool:20GiB"
    subprocess.check_call(
        [os.environ["HEDGEROW"], *f"cluster init --config node.toml {layout}".split()]
    )
    command = [os.environ["HEDGEROW"], "node", "--config", "node.toml"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as node:
        try:
            assert any("serving" in line for line in node.stdout or [])
            yield hedgerow("token create vsphere --role operator")
        finally:
            node.kill()


@pytest.fixture(scope="module")
def vcenter() -> Iterator[str]:
    subprocess.check_call(CERTIFICATE.split())
    command = [os.environ["VCENTER"], "vc.pem", "vc.key"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as simulator:
        try:
            yield next(iter(simulator.stdout or [])).strip()
        finally:
            simulator.kill()


class Site:
    def __init__(self, vcenter: str, token: str) -> None:
        self.vcenter = vcenter
        self.secrets = {"VSPHERE_PASSWORD": "secret", "HEDGEROW_TOKEN": token}
        host, port = vcenter.split(":")
        tls = ssl.create_default_context(cafile="vc.pem")
        instance = SmartConnect(host=host, port=port, user="admin", pwd="secret", sslContext=tls)
        self.content = instance.RetrieveContent()

    def run(self, line: str, failure: str | None = None, **secrets: str) -> None:
        command, *rest = line.split()
        options = f"--vcenter {self.vcenter} --vcenter-ca vc.pem --user admin".split()
        if command != "unregister":
            options += ["--api", API, "--ca", "ca.pem"]
        done = subprocess.run(
            [Path(sys.executable).with_name("hedgerow-vsphere"), command, *options, *rest],
            env=os.environ | self.secrets | secrets,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == (0 if failure is None else 1), done.stderr
        assert (failure or "") in done.stderr and "Traceback" not in done.stderr, done.stderr

    def datastores(self, name: str) -> dict[str, list[Any]]:
        """The hosts that have datastores of this name, and those datastores."""
        manager, root = self.content.viewManager, self.content.rootFolder
        hosts = manager.CreateContainerView(root, [vim.HostSystem], True).view
        found = {host.name: [one for one in host.datastore if one.name == name] for host in hosts}
        return {host: datastores for host, datastores in found.items() if datastores}


@pytest.fixture(scope="module")
def site(vcenter: str, token: str) -> Site:
    return Site(vcenter, token)


def test_the_plug_in_is_registered_with_the_nodes_certificate(site: Site) -> None:
    site.run("register")
    site.run("register")
    [extension] = site.content.extensionManager.extensionList
    assert extension.client[0].type == "vsphere-client-remote"
    assert extension.client[0].url == extension.server[0].url == f"{API}/plugin.json"
    served = ssl.PEM_cert_to_DER_cert(ssl.get_server_certificate(("127.0.0.1", 7480)))
    thumbprint = bytes.fromhex(extension.server[0].serverThumbprint.replace(":", ""))
    assert thumbprint == hashlib.sha256(served).digest()
    site.run("unregister")
    site.run("unregister")
    assert not site.content.extensionManager.extensionList


def test_a_share_is_mounted_once_on_each_host(site: Site) -> None:
    hedgerow("disk create files 1GiB --type nfs --replication-factor 1")
    site.run(f"add-datastore files --host {CLUSTER}", "--export RANGE,no-root-squash")
    hedgerow("disk set files --export 127.0.0.0/8")
    site.run(f"add-datastore files --host {CLUSTER}", "ESXi needs root")
    assert not site.datastores("files")
    hedgerow("disk set files --export 127.0.0.0/8,no-root-squash")
    # The simulator takes a datastore's name for a folder.
    Path("vms").mkdir()
    site.run(f"add-datastore files --name vms --host {CLUSTER_HOSTS[0]}")
    site.run(f"add-datastore files --name vms --host {CLUSTER}")
    mounted = site.datastores("vms")
    assert sorted(mounted) == CLUSTER_HOSTS
    for [datastore] in mounted.values():
        nas = datastore.info.nas
        assert (nas.remoteHost, nas.remotePath) == ("127.0.0.1", "/files")


def test_a_masked_disk_with_chap_is_formatted_once(site: Site) -> None:
    Path("chap").write_text(CHAP_SECRET)
    rules = "--allow-initiator iqn.2026-01.test:other --chap-user esx --chap-secret-file chap"
    hedgerow(f"disk create lun 2GiB --replication-factor 1 {rules}")
    line = f"add-datastore lun --host {CLUSTER}"
    site.run(line, "lun needs CHAP")
    site.run(line, "lun needs CHAP", HEDGEROW_CHAP_SECRET="")
    site.run(line, "does not see iqn.", HEDGEROW_CHAP_SECRET="not-the-right-secret")
    # A host that is logged in keeps its secret; otherwise the last run would cut it off.
    for secret in (f"\ufeff{CHAP_SECRET}\r", CHAP_SECRET, "a-mistyped-secret"):
        site.run(line, HEDGEROW_CHAP_SECRET=secret)
    mounted = site.datastores("lun")
    assert sorted(mounted) == CLUSTER_HOSTS
    assert len({datastore for [datastore] in mounted.values()}) == 1
    assert "iqn.2026-01.test:other" in hedgerow("disk show lun --json")


def test_a_host_may_know_the_disk_at_several_portals(site: Site) -> None:
    hedgerow("disk create paths 2GiB --replication-factor 1")
    manager, root = site.content.viewManager, site.content.rootFolder
    hosts = manager.CreateContainerView(root, [vim.HostSystem], True).view
    [host] = [host for host in hosts if host.name == CLUSTER_HOSTS[0]]
    line = f"add-datastore paths --host {host.name}"
    for port, failure in ((3261, "already uses the disk at 127.0.0.1:3261"), (3260, None)):
        target = vim.host.InternetScsiHba.StaticTarget(
            address="127.0.0.1", port=port, iScsiName="iqn.2026-11.io.hedgerow:paths"
        )
        host.configManager.storageSystem.AddInternetScsiStaticTargets("vmhba65", [target])
        site.run(line, failure)
    assert list(site.datastores("paths")) == [host.name]


def test_a_disk_with_data_is_not_formatted(site: Site) -> None:
    Path("image").write_bytes(b"data" * 1024)
    hedgerow("disk import image used --replication-factor 1")
    hedgerow("disk clone used inherited")
    for name in ("used", "inherited"):
        site.run(f"add-datastore {name} --host {CLUSTER}", f"{name} is not empty")
        assert not site.datastores(name)


def test_failures_name_their_reason(site: Site) -> None:
    hedgerow("disk create wide 1GiB --replication-factor 1 --block-size 4096")
    line = f"add-datastore wide --host {CLUSTER}"
    site.run(line, "ESXi needs 512-byte blocks")
    site.run(line, "(unauthenticated)", HEDGEROW_TOKEN="hrt_" + "0" * 64)
    site.run(line, "InvalidLogin", VSPHERE_PASSWORD="wrong")
    site.run(f"{line} --api https://127.0.0.1:7481", "is unreachable")
    site.run(f"{line} --vcenter 127.0.0.1:7481", "vCenter at 127.0.0.1:7481")
    site.run(f"{line} --ca vc.pem", "CERTIFICATE_VERIFY_FAILED")
    site.run(f"{line} --vcenter-ca ca.pem", "CERTIFICATE_VERIFY_FAILED")
    site.run(f"{line} --server 127.0.0.9", "which of these serves every host: 127.0.0.1:3260")
    site.run("add-datastore wide --host nowhere", "0 hosts or clusters are called 'nowhere'")
    site.run(f"add-datastore none --host {CLUSTER}", "(not_found)")
