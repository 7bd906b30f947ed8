"""The two clusters that `cargo xtask e2e guards` starts, and a client of each protocol."""

import json
import os
import subprocess
import tempfile
import threading
import time
import urllib.error
import urllib.request
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import boto3
import botocore
import host as nvme
import swiftclient
from botocore.config import Config
from botocore.exceptions import ClientError
from dhchap import Rejected

# Only bounds a hang: nothing here depends on how fast the cluster is.
TIMEOUT_SECONDS = 120
# Its models load once, and creating a client takes long.
SESSION = boto3.session.Session()
# It may create one client at a time.
CREATING = threading.Lock()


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


@contextmanager
def refusals_of_boto3():
    try:
        yield
    except ClientError as error:
        if error.response["ResponseMetadata"]["HTTPStatusCode"] >= 500:
            raise
        raise Refused(error) from error


@contextmanager
def refusals_of_swift():
    try:
        yield
    except swiftclient.ClientException as error:
        if not 400 <= (error.http_status or 0) < 500:
            raise
        raise Refused(error) from error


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
    credential: str

    def cli(self, line):
        where = ["--connect", self.rpc, "--credential", self.credential]
        done = run(os.environ["HEDGEROW"], *line.split(), "--json", *where)
        if done.returncode != 0:
            raise Refused((done.stdout + done.stderr).decode())
        return json.loads(done.stdout)

    def qemu(self, options, command, secret="unused"):
        secret = f"secret,id=chap,data={secret}"
        done = run("qemu-io", "--object", secret, "--image-opts", options, "-c", command)
        over_nbd = "export not available", "TLS negotiation required"
        checked(done, "Target not found", "Authentication failure", *over_nbd)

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

    def certify(self, host, flags=""):
        """Returns the folder of a new certificate."""
        folder = tempfile.mkdtemp(dir=Path.cwd())
        self.cli(f"cluster host-certificate create {host} --output {folder} {flags}")
        return folder

    def trusting(self):
        """Returns a folder with the authority's certificate alone."""
        folder = tempfile.mkdtemp(dir=Path.cwd())
        Path(folder, "ca-cert.pem").symlink_to(Path(self.credential).with_name("ca.pem"))
        return folder

    def qemu_over_tls(self, disk, folder):
        host, port = self.nbd.split(":")
        server = f"server.type=inet,server.host={host},server.port={port},tls-creds=tls"
        credentials = f"tls-creds-x509,id=tls,endpoint=client,dir={folder}"
        options = f"driver=nbd,{server},export={disk}"
        return ["qemu-io", "--object", credentials, "--image-opts", options]

    def over_nbds(self, disk, command, folder):
        done = run(*self.qemu_over_tls(disk, folder), "-c", command)
        checked(done, "export not available", "TLS")

    def subsystem(self, disk):
        """The NQN in the disk's NVMe URL."""
        urls = self.cli(f"disk show {disk}")["disk"]["urls"]
        names = [url.rsplit("/", 1)[1] for url in urls if url.startswith("nvme:")]
        assert names, urls
        return names[0]

    def over_nvme(self, subsystem, host=nvme.HOST, login=None):
        """A controller that serves I/O. Discovery must list just the subsystems that connect."""
        is_listed = nvme.Record(self.nvme, subsystem) in nvme.discover(self.nvme, host)
        try:
            controller = nvme.Controller(self.nvme, subsystem, host, login=login)
        except Rejected as failure:
            raise Refused(failure) from failure
        except nvme.Failed as failure:
            assert failure.is_final == (failure.status == nvme.INVALID_HOST), failure
            assert not is_listed or failure.status != nvme.NO_SUBSYSTEM, failure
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
    """An access key for S3 and Swift, and a token for the REST API. `tenant` None is anybody.

    `key` is the name of a new key. Given credentials instead, it has no token for the REST API.
    """

    def __init__(self, cluster, tenant, key="boss"):
        self.cluster, self.tenant = cluster, tenant
        self.key = {"id": None, "secret": None}
        # Once it is set, Swift's requests use it instead of a new login.
        self.swift_login = None
        if isinstance(key, dict):
            self.key = key
        elif tenant:
            self.key = cluster.cli(f"key create {key} --tenant {tenant} --class bronze")
            name = f"{tenant}-{self.key['id']}".lower()[:63]
            self.token = cluster.cli(f"token create {name} --tenant {tenant}")["secret"]
        self.client = self.client_of("s3")

    def client_of(self, service):
        options = {} if self.tenant else {"signature_version": botocore.UNSIGNED}
        with CREATING:
            return SESSION.client(
                service,
                endpoint_url=f"http://{self.cluster.s3}",
                aws_access_key_id=self.key["id"],
                aws_secret_access_key=self.key["secret"],
                aws_session_token=self.key.get("token"),
                config=Config(read_timeout=TIMEOUT_SECONDS, **options),
            )

    def assume(self, **options):
        """A session of this caller."""
        role = {"RoleArn": "arn:aws:iam::123456789012:role/any", "RoleSessionName": "job"}
        with refusals_of_boto3():
            issued = self.client_of("sts").assume_role(**role, **options)["Credentials"]
        names = {"id": "AccessKeyId", "secret": "SecretAccessKey", "token": "SessionToken"}
        return Caller(self.cluster, self.tenant, {ours: issued[it] for ours, it in names.items()})

    def s3(self, operation, bucket, **options):
        with refusals_of_boto3():
            return getattr(self.client, operation)(Bucket=bucket, **options)

    def s3_read(self, bucket, key="data", **options):
        return self.s3("get_object", bucket, Key=key, **options)["Body"].read()

    def log_in_to_swift(self):
        url, user = f"http://{self.cluster.swift}/auth/v1.0", self.key.get("token", self.key["id"])
        with refusals_of_swift():
            return swiftclient.get_auth(url, user, self.key["secret"])

    def swift(self, operation, *arguments, account=None, **options):
        url, token = self.swift_login or self.log_in_to_swift()
        url = f"http://{self.cluster.swift}/v1/AUTH_{account}" if account else url
        with refusals_of_swift():
            return getattr(swiftclient, operation)(url, token, *arguments, **options)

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
