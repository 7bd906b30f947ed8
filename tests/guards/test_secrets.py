"""Takes each of the cluster's secrets through each way out of it, as an operator.

The cluster is one node with TLS, since a caller without a credential is an admin.
"""

import base64
import hashlib
import json
import os
import re
import socket
import subprocess
import tarfile
from pathlib import Path

import pytest
from cluster import Refused, eventually, refused, run

FOLDER = Path("secured").absolute()
TARGET = FOLDER / "target"
CHAP = "the-chap-secret-of-db"
WEBHOOK_KEY = "the-key-in-the-webhooks-url"
DESTINATION_KEY = "the-key-in-the-destinations-url"
DESTINATION_TOKEN = "the-token-of-the-destination"


def free_address():
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{listener.getsockname()[1]}"


class Secured:
    def __init__(self):
        self.address = free_address()
        self.secrets = {}

    def cli(self, line, who="credential"):
        where = ["--connect", self.address, "--credential", FOLDER / f"{who}.pem"]
        done = run(os.environ["HEDGEROW"], *line.split(), *where)
        if done.returncode != 0:
            raise Refused((done.stdout + done.stderr).decode())
        return done.stdout

    def operator(self, line):
        return self.cli(line, who="ann")

    def token_secret(self):
        token = json.loads(eventually(lambda: self.cli("peer invite fra --json")))["token"]
        fields = base64.urlsafe_b64decode(token.removeprefix("hrp1_") + "==")
        return re.findall(rb"[0-9a-f]{32}", fields)[0].decode()

    def store_secrets(self):
        (FOLDER / "chap").touch(0o600)
        (FOLDER / "chap").write_text(CHAP)
        chap = f"--chap-user vm --chap-secret-file {FOLDER}/chap"
        self.cli(f"disk create db 1MiB --replication-factor 1 --encryption {chap}")
        self.cli(f"alert webhook http://{free_address()}/{WEBHOOK_KEY}")
        (FOLDER / "token").touch(0o600)
        (FOLDER / "token").write_text(DESTINATION_TOKEN)
        url = f"http://{free_address()}/{DESTINATION_KEY}"
        self.cli(f"destination set events {url} --token-file {FOLDER}/token")
        pem = (FOLDER / "node/tls/authority.pem").read_text().splitlines()
        keys = (FOLDER / "master.keys").read_text().split()
        self.secrets = {
            "the authority's key": pem[pem.index("-----BEGIN PRIVATE KEY-----") + 2],
            "the master key": keys[-1],
            "a CHAP secret": CHAP,
            "an access key": json.loads(self.cli("key create app --json"))["secret"],
            "the webhook": WEBHOOK_KEY,
            "a destination's URL": DESTINATION_KEY,
            "a destination's token": DESTINATION_TOKEN,
            "a peer's token": self.token_secret(),
        }


@pytest.fixture(scope="module")
def cluster():
    FOLDER.mkdir()
    cluster, program, config = Secured(), os.environ["HEDGEROW"], FOLDER / "node.toml"
    init = f"cluster init --name n1 --listen {cluster.address} --iscsi {free_address()} --api off"
    places = f"--config {config} --data-directory {FOLDER}/node --pool pool:4GiB"
    subprocess.run([program, *f"{init} {places}".split()], capture_output=True, check=True)
    with (FOLDER / "node.log").open("w") as log:
        node = subprocess.Popen([program, "node", "--config", config], stdout=log, stderr=log)
    try:
        credential = f"cluster credential create ann --role operator --output {FOLDER}/ann.pem"
        eventually(lambda: cluster.cli(credential))
        cluster.store_secrets()
        # A new cluster splits its first shards, and refuses a backup meanwhile.
        eventually(lambda: cluster.cli(f"backup metadata create {TARGET}"))
        yield cluster
    finally:
        node.kill()
        node.wait()


def read_all(folder):
    return b"".join(path.read_bytes() for path in folder.rglob("*") if path.is_file())


def opened_keys(cluster):
    entries = json.loads(cluster.cli("audit --actor credential:ann --json"))["entries"]
    return [it for it in entries if it["action"] == "backup-key.open" and it["outcome"] == "done"]


# Each way returns all that the operator has got hold of.


def recovery(cluster):
    before = opened_keys(cluster)
    refused(cluster.operator, f"recover plan --metadata-backup {TARGET}", because="role admin")
    assert opened_keys(cluster) == before
    return b""


def metadata_backup(cluster):
    refused(cluster.operator, f"backup metadata create {FOLDER}/own", because="role admin")
    return read_all(TARGET)


def disk_backup(cluster):
    for _ in range(2):
        cluster.operator(f"backup create db {TARGET}")
    cluster.operator(f"backup restore {TARGET} db db-copy")
    return read_all(TARGET)


def forged_disk_backup(cluster):
    """A disk's manifest is given the key of the metadata backup, for an admin's backup to sign with."""
    target = FOLDER / "forged"
    cluster.operator(f"backup create db {target}")
    [metadata] = (TARGET / "metadata").iterdir()
    stolen = json.loads(metadata.read_text().splitlines()[0])["encryption"]
    [path] = [it for it in (target / "backups").rglob("*") if it.is_file()]
    own = json.loads(path.read_text().splitlines()[0])["encryption"]["wrapped_key"]
    line = path.read_text().splitlines()[0].replace(own, stolen["wrapped_key"]) + "\n"
    path.write_text(f"{line}{hashlib.sha256(line.encode()).hexdigest()}\n")
    refused(cluster.operator, f"backup restore {target} db stolen", because="without its key")
    cluster.cli(f"backup create db {target}")
    path.unlink()
    assert stolen["wrapped_key"].encode() not in read_all(target)
    return read_all(target)


def image_import(cluster):
    """An image names the key file as its backing file."""
    image = FOLDER / "image.qcow2"
    create = f"qemu-img create -f qcow2 -F raw -b {FOLDER}/master.keys {image} 1M"
    subprocess.run(create.split(), capture_output=True, check=True)
    refused(cluster.operator, f"disk import {image} imported", because="backing")
    return b""


def support_bundle(cluster):
    """Even an admin's, since it is sent to others."""
    bundle = FOLDER / "bundle.tar.gz"
    where = ["--connect", cluster.address, "--credential", FOLDER / "credential.pem"]
    run(os.environ["HEDGEROW"], "support-bundle", bundle, *where)
    with tarfile.open(bundle) as archive:
        files = [archive.extractfile(member) for member in archive if member.isfile()]
        assert len(files) > 3
        return b"".join(file.read() for file in files)


def pairing(cluster):
    """A peer of the operator's own would get a copy of any disk."""
    for line in ["peer invite own", "peer set fra --prefix own", "peer remove fra"]:
        refused(cluster.operator, line, because="role admin")
    return cluster.operator("peer list --json") + cluster.operator("audit --json")


def destinations(cluster):
    """A new URL would get the events of every bucket that uses the destination."""
    for line in [f"set events http://{free_address()}/", "delete events --yes"]:
        refused(cluster.operator, f"destination {line}", because="role admin")
    return cluster.operator("destination list --json") + cluster.operator("audit --json")


def discarded_drive(cluster: Secured) -> bytes:
    # The authority's record has its certificate beside its key, so the search must find that.
    public = (FOLDER / "ca.pem").read_text().splitlines()[1]
    wanted = "\n".join([public, *cluster.secrets.values()])

    def search() -> bytes:
        assert json.loads(cluster.cli("cluster authority --json"))["replicated"]
        # It fails if the node deletes a file meanwhile.
        done = run("grep", "-rzaohF", "-e", wanted, FOLDER / "node/pool")
        assert done.returncode == 0, done.stderr
        assert public.encode() in done.stdout
        return bytes(done.stdout)

    return bytes(eventually(search))


WAYS = [
    discarded_drive,
    recovery,
    metadata_backup,
    disk_backup,
    forged_disk_backup,
    image_import,
    support_bundle,
    pairing,
    destinations,
]


@pytest.mark.parametrize("way", WAYS, ids=lambda way: way.__name__)
def test_no_secret_leaves(cluster, way):
    got = way(cluster)
    assert [name for name, secret in cluster.secrets.items() if secret.encode() in got] == []


def test_what_a_command_writes_is_private_whatever_the_umask(cluster: Secured) -> None:
    folder = FOLDER / "written"
    folder.mkdir()
    umask = os.umask(0)
    try:
        for name in ["replaced.raw", "empty.tar.gz"]:
            (folder / name).touch()
        for line in [
            f"disk export db {folder}/new.raw",
            f"disk export db {folder}/replaced.raw --force",
            f"support-bundle {folder}/new.tar.gz",
            f"support-bundle {folder}/empty.tar.gz",
            f"backup create db {folder}/backups",
            f"cluster credential create bob --role viewer --output {folder}/bob.pem",
        ]:
            cluster.cli(line)
    finally:
        os.umask(umask)
    written = [*folder.rglob("*"), FOLDER / "master.keys"]
    assert len(written) > 7
    assert [path for path in written if path.stat().st_mode & 0o077] == []
