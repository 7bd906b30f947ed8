"""The two clusters that `cargo xtask e2e guards` starts, and a client of each protocol."""

import json
import os
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from dataclasses import dataclass
from pathlib import Path

import boto3
import botocore
import host as nvme
import swiftclient
from botocore.config import Config
from botocore.exceptions import ClientError

# Only bounds a hang: nothing here depends on how fast the cluster is.
TIMEOUT_SECONDS = 120
# Its models load once, and creating a client takes long.
SESSION = boto3.session.Session()


class Refused(Exception):
    """The cluster said no. Any other failure of a client is an error of the test."""


def run(*command):
    return subprocess.run(
        command, capture_output=True, stdin=subprocess.DEVNULL, timeout=TIMEOUT_SECONDS, check=False
    )


def eventually(check):
    """Repeats `check` until it passes."""
    end = time.monotonic() + TIMEOUT_SECONDS / 4
    while True:
        try:
            return check()
        except (AssertionError, Refused):
            if time.monotonic() > end:
                raise
            time.sleep(0.3)


def refused(action, *arguments, because="", **options):
    try:
        action(*arguments, **options)
    except Refused as refusal:
        assert because in str(refusal), refusal
    else:
        raise AssertionError(f"{action.__qualname__}{arguments}{options} was allowed")


def checked(done, *refusals):
    """The output of a client, which may fail only with one of `refusals`."""
    text = (done.stdout + done.stderr).decode(errors="replace")
    if done.returncode != 0:
        assert any(refusal in text for refusal in refusals), text
        raise Refused(text)
    return done.stdout


@dataclass
class Cluster:
    rpc: str
    iscsi: str
    nvme: str
    nbd: str
    nfs: str
    s3: str
    swift: str
    api: str

    def cli(self, line):
        done = run(os.environ["HEDGEROW"], *line.split(), "--json", "--connect", self.rpc)
        if done.returncode != 0:
            raise Refused((done.stdout + done.stderr).decode())
        return json.loads(done.stdout)

    def qemu(self, options, command, secret="unused"):
        secret = f"secret,id=chap,data={secret}"
        done = run("qemu-io", "--object", secret, "--image-opts", options, "-c", command)
        checked(done, "Target not found", "Authentication failure", "export not available")

    def over_iscsi(self, disk, command, host="a", secret=None):
        options = (
            f"driver=iscsi,transport=tcp,portal={self.iscsi},lun=0,"
            f"target=iqn.2026-11.io.hedgerow:{disk},initiator-name=iqn.2026-01.test:{host}"
        )
        if secret:
            self.qemu(options + ",user=vm,password-secret=chap", command, secret)
        else:
            self.qemu(options, command)

    def over_nbd(self, disk, command):
        host, port = self.nbd.split(":")
        server = f"server.type=inet,server.host={host},server.port={port}"
        self.qemu(f"driver=nbd,{server},export={disk}", command)

    def subsystem(self, disk):
        """The NQN in the disk's NVMe URL."""
        urls = self.cli(f"disk show {disk}")["disk"]["urls"]
        names = [url.rsplit("/", 1)[1] for url in urls if url.startswith("nvme:")]
        assert names, urls
        return names[0]

    def over_nvme(self, subsystem, host=nvme.HOST):
        """A controller that serves I/O. Discovery must list just the subsystems that connect."""
        is_listed = nvme.Record(self.nvme, subsystem) in nvme.discover(self.nvme, host)
        try:
            controller = nvme.Controller(self.nvme, subsystem, host)
        except nvme.Failed as failure:
            assert failure.is_final, failure
            assert not is_listed or failure.status == nvme.INVALID_HOST, failure
            raise Refused(failure) from failure
        controller.await_optimized()
        if not is_listed:
            controller.disconnect()
            raise AssertionError(f"discovery lacks {subsystem}")
        return controller

    def nfs_url(self, path):
        host, port = self.nfs.split(":")
        return f"nfs://{host}/{path}?nfsport={port}&mountport={port}&uid=0&gid=0"

    def nfs_read(self, path):
        return checked(run("nfs-cat", self.nfs_url(path)), "ERR_ACCES", "ERR_NOENT")

    def nfs_write(self, path, data):
        with tempfile.NamedTemporaryFile(dir=".") as file:
            Path(file.name).write_bytes(data)
            checked(run("nfs-cp", file.name, self.nfs_url(path)), "ERR_ACCES", "ERR_ROFS")


class Caller:
    """An access key for S3 and Swift, and a token for the REST API. `tenant` None is anybody."""

    def __init__(self, cluster, tenant, key="boss"):
        self.cluster, self.tenant = cluster, tenant
        options = {"signature_version": botocore.UNSIGNED}
        self.key = {"id": None, "secret": None}
        if tenant:
            self.key = cluster.cli(f"key create {key} --tenant {tenant} --class bronze")
            name = f"{tenant}-{self.key['id']}".lower()[:63]
            self.token = cluster.cli(f"token create {name} --tenant {tenant}")["secret"]
            options = {}
        self.client = SESSION.client(
            "s3",
            endpoint_url=f"http://{cluster.s3}",
            aws_access_key_id=self.key["id"],
            aws_secret_access_key=self.key["secret"],
            config=Config(read_timeout=TIMEOUT_SECONDS, **options),
        )

    def s3(self, operation, bucket, **options):
        try:
            return getattr(self.client, operation)(Bucket=bucket, **options)
        except ClientError as error:
            if error.response["ResponseMetadata"]["HTTPStatusCode"] >= 500:
                raise
            raise Refused(error) from error

    def s3_read(self, bucket, key="data", **options):
        return self.s3("get_object", bucket, Key=key, **options)["Body"].read()

    def swift(self, operation, *arguments, account=None, **options):
        base = f"http://{self.cluster.swift}"
        try:
            url, token = swiftclient.get_auth(
                f"{base}/auth/v1.0", self.key["id"], self.key["secret"]
            )
            url = f"{base}/v1/AUTH_{account}" if account else url
            return getattr(swiftclient, operation)(url, token, *arguments, **options)
        except swiftclient.ClientException as error:
            if not 400 <= (error.http_status or 0) < 500:
                raise
            raise Refused(error) from error

    def rest(self, method, path, body=None):
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        url = f"http://{self.cluster.api}/api/v1{path}"
        request = urllib.request.Request(url, body, headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS) as response:
                return response.read()
        except urllib.error.HTTPError as error:
            if error.code >= 500:
                raise
            raise Refused(error.code, error.read()) from error


HOME, AWAY = (Cluster(**addresses) for addresses in json.loads(os.environ["CLUSTERS"]))
