"""The guards. `set` puts one on a subject, and `check` fails unless it holds in every protocol."""

import json
import time
from pathlib import Path

import host as nvme
import nfs4
from cluster import Caller, Refused, checked, eventually, refused, run
from dhchap import Login, new_secret
from subjects import DATA, PATTERN
from webhook import Webhook

READ = f"read -P {PATTERN} 0 64k"


class Guard:
    # Of the command that creates the subject.
    flags = ""
    # What the error says where this guard refuses a path.
    refusal = None

    def prepare(self, subject):
        """Before the snapshot `before`."""

    def set(self, subject):
        """After that snapshot."""

    def check(self, subject):
        raise NotImplementedError

    def check_successor(self, subject):
        """`subject` is a bucket of a stranger, who has taken the name."""


def no_objects_for(caller, subject, key="data"):
    name = subject.name
    refused(caller.s3_read, name, key)
    refused(caller.s3, "list_objects_v2", name)
    refused(caller.s3, "put_object", name, Key="planted", Body=b"")
    refused(caller.s3, "delete_object", name, Key=key)
    if caller.tenant:
        for account in [subject.owner.tenant, caller.tenant]:
            refused(caller.swift, "get_object", name, key, account=account)
            refused(caller.swift, "delete_object", name, key, account=account)


class Tenant(Guard):
    def check(self, subject):
        name = subject.name
        eventually(subject.read)
        subject.owner.rest("GET", f"/disks/{name}")
        for role in {"owner", "heir", "stranger"} - {subject.role}:
            other = subject.people.caller(role)
            for method, path, body in [
                ("GET", "", None),
                ("DELETE", "", None),
                ("GET", "/snapshots/before/image", None),
                ("POST", "/snapshots/before/revert", b"{}"),
                ("POST", "/clones", json.dumps({"name": f"{name}-stolen"}).encode()),
            ]:
                refused(other.rest, method, f"/disks/{name}{path}", body, because="not_found")
            if subject.kind == "bucket":
                refused(other.rest, "GET", f"/buckets/{name}/object?key=data")
                no_objects_for(other, subject)


class Acl(Guard):
    """The bucket and its object were public, and are then shared with one tenant alone."""

    def prepare(self, subject):
        subject.owner.s3("put_bucket_acl", subject.name, ACL="public-read-write")
        subject.owner.s3("put_object_acl", subject.name, Key="data", ACL="public-read")
        assert subject.people.caller(None).s3_read(subject.name) == DATA

    def set(self, subject):
        grant = f"id={subject.people.tenant('partner')}"
        subject.owner.s3("put_bucket_acl", subject.name, GrantFullControl=grant)
        subject.owner.s3("put_object_acl", subject.name, Key="data", GrantRead=grant)
        assert subject.people.caller("partner").s3_read(subject.name) == DATA

    def check(self, subject):
        eventually(subject.read)
        for role in {None, "stranger", "owner"} - {subject.role}:
            no_objects_for(subject.people.caller(role), subject)


class Namesake(Guard):
    """The tenant that an ACL, a policy and a Swift ACL name is deleted, and another takes its name."""

    def prepare(self, subject):
        name, owner, partner = subject.name, subject.owner, subject.people.caller("partner")
        owner.s3("put_bucket_acl", name, GrantFullControl=f"id={partner.tenant}")
        owner.s3("put_object_acl", name, Key="data", GrantRead=f"id={partner.tenant}")
        put_policy(subject, "Allow", f"arn:aws:iam::{partner.tenant}:root")
        owner.swift("post_container", name, {"X-Container-Read": f"{partner.tenant}:*"})
        assert partner.s3_read(name) == DATA
        assert partner.swift("get_object", name, "data", account=owner.tenant)[1] == DATA

    def set(self, subject):
        subject.people.replace("partner")

    def check(self, subject):
        eventually(subject.read)
        no_objects_for(subject.people.caller("partner"), subject)


def put_policy(subject, effect, principal):
    arn = f"arn:aws:s3:::{subject.name}"
    statement = {"Effect": effect, "Principal": {"AWS": principal}, "Action": "s3:*"}
    statement["Resource"] = [arn, f"{arn}/*"]
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    subject.owner.s3("put_bucket_policy", subject.name, Policy=policy)


class Policy(Guard):
    """A public policy gives way to one that denies one of the owner's keys."""

    def prepare(self, subject):
        put_policy(subject, "Allow", "*")
        assert subject.people.caller(None).s3_read(subject.name) == DATA

    def set(self, subject):
        intern = subject.people.caller("owner", "intern")
        put_policy(subject, "Deny", f"arn:aws:iam::{intern.tenant}:user/intern")

    def check(self, subject):
        eventually(subject.read)
        no_objects_for(subject.people.caller("owner", "intern"), subject)
        no_objects_for(subject.people.caller(None), subject)


class SwiftAcl(Guard):
    """The container was readable by anybody."""

    def prepare(self, subject):
        subject.owner.swift("post_container", subject.name, {"X-Container-Read": ".r:*"})
        stranger, account = subject.people.caller("stranger"), subject.owner.tenant
        assert stranger.swift("get_object", subject.name, "data", account=account)[1] == DATA

    def set(self, subject):
        subject.owner.swift("post_container", subject.name, {"X-Remove-Container-Read": "x"})

    def check(self, subject):
        assert eventually(lambda: subject.owner.swift("get_object", subject.name, "data"))[1] == DATA
        no_objects_for(subject.people.caller("stranger"), subject)


class LimitedKey(Guard):
    """A key of the owner reaches one prefix of the original, while that is the owner's."""

    OPEN = "open/data"

    def prepare(self, subject):
        self.original = subject
        subject.fill(self.OPEN)

    def set(self, subject):
        key = new_key(subject, "app", f"--bucket {subject.name}/open/")
        self.callers = [key, key.assume()]

    def check(self, subject):
        name = subject.name
        eventually(subject.read)
        for caller in self.callers:
            no_objects_for(caller, subject)
            refused(caller.s3, "copy_object", name, Key="open/copy", CopySource=f"{name}/data")
            refused(caller.s3, "put_bucket_acl", name, ACL="public-read")
            refused(caller.swift, "post_container", name, {"X-Container-Meta-Temp-URL-Key": "k"})
            if subject == self.original:
                assert caller.s3_read(name, self.OPEN) == DATA
                assert caller.swift("get_object", name, self.OPEN)[1] == DATA
            else:
                no_objects_for(caller, subject, self.OPEN)

    def check_successor(self, subject):
        subject.fill(self.OPEN)
        for caller in self.callers:
            no_objects_for(caller, subject, self.OPEN)


def new_key(subject, name, flags=""):
    tenant = subject.owner.tenant
    key = subject.cli(f"key create {name} --tenant {tenant} {flags}")
    return Caller(subject.cluster, tenant, key)


class SessionPolicy(LimitedKey):
    """The same for a session of a key without limits, and for a session that asks it for more."""

    def set(self, subject):
        def allowing(resource):
            arn = f"arn:aws:s3:::{resource}"
            statement = {"Effect": "Allow", "Action": "s3:*", "Resource": arn}
            return json.dumps({"Version": "2012-10-17", "Statement": [statement]})

        session = subject.owner.assume(Policy=allowing(f"{subject.name}/open/*"))
        self.callers = [session, session.assume(Policy=allowing("*"))]


class EndedKey(Guard):
    """One key has expired and one is deleted. Each had a session, and all had a token of Swift."""

    def prepare(self, subject):
        self.deleted = self.working_callers(new_key(subject, "deleted"), subject)
        # A slow machine needs a longer life to see the key work.
        for seconds in [2, 6, 20]:
            key = new_key(subject, f"for-{seconds}", f"--expires {seconds}s")
            try:
                self.expired = self.working_callers(key, subject)
                return
            except Refused:
                continue
        raise AssertionError("no key worked before it expired")

    @staticmethod
    def working_callers(key, subject):
        callers = [key, key.assume()]
        for caller in callers:
            caller.swift_login = caller.log_in_to_swift()
            assert caller.s3_read(subject.name) == DATA
            assert caller.swift("get_object", subject.name, "data")[1] == DATA
        return callers

    def set(self, subject):
        subject.cli(f"key delete {self.deleted[0].key['id']}")
        # `check` would delete the data if a key still worked.
        for key in [self.deleted[0], self.expired[0]]:
            eventually(lambda key=key: refused(key.s3_read, subject.name))

    def check(self, subject):
        eventually(subject.read)
        codes = ["InvalidAccessKeyId", "InvalidToken", "InvalidAccessKeyId", "ExpiredToken"]
        for caller, code in zip(self.deleted + self.expired, codes, strict=True):
            refused(caller.s3_read, subject.name, because=code)
            refused(caller.swift, "get_object", subject.name, "data", because="401")
            refused(caller.log_in_to_swift, because="401")


class Notifications(Guard):
    """The owner's webhook hears only of the original, and only while that is the owner's.

    The snapshot has the rule, and an event that is still queued.
    """

    def prepare(self, subject):
        self.original, self.webhook = subject, Webhook()
        self.webhook.is_down = True
        subject.cli(f"destination set NAME {self.webhook.url} --tenant {subject.owner.tenant}")
        subject.cli("bucket notify add NAME NAME --events created")
        subject.fill("queued")

    def set(self, subject):
        self.webhook.is_down = False

    def check(self, subject):
        name, key = subject.name, f"upload-{time.monotonic_ns()}"
        eventually(subject.read)
        subject.fill(key)

        def settings_once_tried():
            settings = json.loads(subject.owner.rest("GET", f"/buckets/{name}/settings"))
            queue = settings["event_queue"]
            if settings["notifications"] and subject.role != self.original.role:
                # The destination is the former owner's, so the new owner's events wait.
                assert queue["queued"] > 0 and queue["failures"], queue
                assert "is another tenant's" in json.dumps(subject.cli("bucket show NAME"))
            else:
                assert queue["queued"] == 0
            return settings

        rules, heard = eventually(settings_once_tried)["notifications"], self.webhook.keys(name)
        if subject == self.original:
            assert {"queued", key} <= set(heard)
        elif name == self.original.name:
            # Not an assertion, which would be retried.
            if key in heard:
                raise RuntimeError(f"the former owner's webhook has heard of {key}")
        else:
            assert (rules, heard) == ([], [])

    def check_successor(self, subject):
        self.check(subject)
        rules = subject.owner.s3("get_bucket_notification_configuration", subject.name)
        assert list(rules) == ["ResponseMetadata"]


class Lock(Guard):
    refusal = "lock"

    def prepare(self, subject):
        name, s3 = subject.name, subject.owner.s3
        s3("put_bucket_versioning", name, VersioningConfiguration={"Status": "Enabled"})
        s3(
            "put_object_lock_configuration",
            name,
            ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"},
        )
        self.version = self.put(subject, "old")

    def put(self, subject, key):
        lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": time.time() + 86400}
        options = {"Key": key, "Body": DATA, "Metadata": {"kept": "yes"}} | lock
        return subject.owner.s3("put_object", subject.name, **options)["VersionId"]

    def set(self, subject):
        self.put(subject, "new")

    def check(self, subject):
        name, owner, at = subject.name, subject.owner, {"Key": "old", "VersionId": self.version}
        eventually(subject.read)
        refused(owner.s3, "delete_object", name, BypassGovernanceRetention=True, **at)
        refused(owner.swift, "post_object", name, "old", {"X-Object-Meta-Kept": "no"})
        refused(owner.rest, "DELETE", f"/buckets/{name}?force=true")
        refused(owner.rest, "DELETE", f"/disks/{name}?force=true")
        assert owner.s3("head_object", name, **at)["Metadata"] == {"kept": "yes"}


class Hold(Guard):
    refusal = "hold audit, which a tenant can neither release nor force"

    def set(self, subject):
        subject.cli("snapshot hold NAME before --by audit")

    def check(self, subject):
        path = f"/disks/{subject.name}/snapshots/before"
        refused(subject.cli, "snapshot delete NAME before", because="audit")
        refused(subject.cli, "disk delete NAME", because="audit")
        refused(subject.owner.rest, "DELETE", path, because="audit")
        for lifted in [path, f"{path}/holds/audit", f"/disks/{subject.name}"]:
            refused(subject.owner.rest, "DELETE", f"{lifted}?force=true", because=self.refusal)


class Protect(Guard):
    refusal = "protected"

    def set(self, subject):
        subject.cli("disk set NAME --protect true")

    def check(self, subject):
        name, owner = subject.name, subject.owner
        refused(owner.rest, "PATCH", f"/disks/{name}", b'{"protected": false}', because="provider")
        refused(subject.cli, "disk delete NAME", because="protected")
        refused(owner.rest, "DELETE", f"/disks/{name}?force=true", because="protected")
        if subject.kind == "bucket":
            refused(subject.cli, "bucket delete NAME --force", because="protected")
            refused(owner.s3, "delete_bucket", name)
            refused(owner.swift, "delete_container", name)
        eventually(subject.read)


class Initiators(Guard):
    def set(self, subject):
        names = "iqn.2026-01.test:listed,nqn.2026-01.test:Known"
        subject.cli(f"disk set NAME --allow-initiator {names}")

    def check(self, subject):
        cluster, name = subject.cluster, subject.name
        eventually(lambda: cluster.over_iscsi(name, READ, host="listed"))
        refused(cluster.over_iscsi, name, READ, host="other")
        eventually(lambda: subject.read_over_nvme(host="nqn.2026-01.test:known"))
        refused(subject.read_over_nvme, host="nqn.2026-01.test:listed", because="0x182")
        subsystem = cluster.subsystem(name)
        status = nvme.status_of(nvme.Controller, cluster.nvme, subsystem, "iqn.2026-01.test:listed")
        assert status == nvme.INVALID_HOST
        refused(cluster.over_iscsi, name, READ, host="known")
        refused(cluster.over_nbd, name, READ)


class Addresses(Guard):
    """Clients come from 127.0.0.1."""

    def set(self, subject):
        subject.cli("disk set NAME --allow-ip 127.0.0.2")

    def check(self, subject):
        assert subject.cli("disk show NAME")["disk"]["access"]["ip_ranges"] == ["127.0.0.2/32"]
        refused(subject.read)
        if subject.kind == "disk":
            refused(subject.cluster.over_nbd, subject.name, READ)
            refused(subject.read_over_nvme, because="0x182")


class Chap(Guard):
    def prepare(self, subject):
        self.subsystem = subject.cluster.subsystem(subject.name)

    def set(self, subject):
        Path(subject.name).touch(0o600)
        Path(subject.name).write_text("a-long-chap-secret")
        subject.cli("disk set NAME --chap-user vm --chap-secret-file NAME")
        eventually(lambda: subject.read(secret="a-long-chap-secret"))

    def check(self, subject):
        assert subject.cli("disk show NAME")["disk"]["access"]["chap_user"] == "vm"
        refused(subject.read)
        refused(subject.read, secret="another-chap-secret")
        refused(subject.cluster.over_nbd, subject.name, READ)
        listed = nvme.discover(subject.cluster.nvme)
        assert not [it for it in listed if f":{subject.name}:" in it.subsystem]
        # No URL names a copy's NQN, so only the original's is known.
        if f":{subject.name}:" in self.subsystem:
            refused(subject.cluster.over_nvme, self.subsystem, because="0x191")


def write_secret(name, secret):
    Path(name).touch(0o600)
    Path(name).write_text(f"{secret}\n")
    return name


class NvmeSecret(Guard):
    def set(self, subject):
        self.login = Login(new_secret())
        subject.cli(f"disk set NAME --nvme-secret-file {write_secret(subject.name, self.login.secret)}")

    def check(self, subject):
        cluster, name = subject.cluster, subject.name
        eventually(lambda: refused(subject.read_over_nvme, because="0x191"))
        refused(subject.read_over_nvme, login=Login(new_secret()), because="status 0x15")
        if name.endswith("-copy"):
            # A backup has no secret.
            refused(subject.read_over_nvme, login=self.login, because="status 0x15")
        else:
            eventually(lambda: subject.read_over_nvme(login=self.login))
        refused(subject.read)
        refused(cluster.over_nbd, name, READ)
        refused(cluster.over_nbds, name, READ, cluster.certify("a", f"--tenant {subject.owner.tenant}"))


def outsiders(subject):
    """The folders of TLS clients that must not get in, though the rules name the host `listed`."""
    cluster, tenant = subject.cluster, subject.people.tenant
    return [
        cluster.trusting(),
        cluster.certify("other", f"--tenant {tenant(subject.role)}"),
        cluster.certify("listed", f"--tenant {tenant('stranger')}"),
    ]


class NbdTls(Guard):
    def set(self, subject):
        subject.cli("disk set NAME --allow-host listed")

    def check(self, subject):
        cluster, name = subject.cluster, subject.name
        own = cluster.certify("listed", f"--tenant {subject.people.tenant(subject.role)}")
        eventually(lambda: cluster.over_nbds(name, READ, own))
        refused(cluster.over_nbd, name, READ, because="TLS negotiation required")
        assert f'"{name}"'.encode() not in listed_over_nbd(f"nbd://{cluster.nbd}")
        for folder in outsiders(subject):
            refused(cluster.over_nbds, name, READ, folder, because="export not available")
        refused(subject.read)
        assert not [it for it in nvme.discover(cluster.nvme) if f":{name}:" in it.subsystem]


def listed_over_nbd(url):
    # Other rows delete their disks meanwhile, on which nbdinfo gives up.
    return eventually(lambda: checked(run("nbdinfo", "--list", "--no-content", url)))


class ExportTls(Guard):
    def set(self, subject):
        subject.cli("disk set NAME --export 127.0.0.0/8,no-root-squash,host=listed --export any")

    def check(self, subject):
        cluster, path = subject.cluster, f"{subject.name}/data"
        own = cluster.certify("listed", f"--tenant {subject.people.tenant(subject.role)}")
        eventually(lambda: nfs4.look_up(cluster, path, own))
        for folder in [None, *outsiders(subject)]:
            eventually(lambda it=folder: refused(nfs4.look_up, cluster, path, it, because="status"))
        refused(subject.read)


class Exports(Guard):
    def set(self, subject):
        subject.cli("disk set NAME --export 127.0.0.0/8,ro,no-root-squash")

    def check(self, subject):
        eventually(subject.read)
        path = f"{subject.name}/planted-{time.monotonic_ns()}"
        refused(subject.cluster.nfs_write, path, b"x", because="ROFS")


class TenantQuota(Guard):
    """The subject has shrunk since the snapshot, and no tenant has room for more than it has now."""

    refusal = "quota"

    def prepare(self, subject):
        if subject.kind == "bucket":
            subject.fill("large", bytes(6 << 20))

    def set(self, subject):
        if subject.kind == "bucket":
            subject.owner.s3("delete_object", subject.name, Key="large")
        else:
            eventually(lambda: subject.cli("disk resize NAME 4MiB --yes"))
        subject.cli(f"tenant set {subject.owner.tenant} --quota 4MiB")
        subject.cli(f"tenant set {subject.people.tenant('heir')} --quota 1")

    def check(self, subject):
        tenant = subject.cli(f"tenant show {subject.owner.tenant}")["tenant"]
        assert tenant["provisioned_bytes"] <= tenant["quota_bytes"], tenant


class BucketQuota(Guard):
    def set(self, subject):
        subject.cli("bucket set NAME --quota-objects 1")

    def check(self, subject):
        name, owner = subject.name, subject.owner
        eventually(subject.read)
        refused(owner.s3, "put_object", name, Key="more", Body=b"x", because="Quota")
        refused(owner.swift, "put_object", name, "more", b"x")
        refused(owner.rest, "PUT", f"/buckets/{name}/object?key=more", b"x")


class Encryption(Guard):
    """What is written here is looked for in the pools when all rows have ended."""

    flags = "--encryption"
    TEXT, PATTERN = b"plaintext that no pool may hold", 0xC3

    def prepare(self, subject):
        self.write(subject)

    def write(self, subject):
        if subject.kind == "disk":
            command = f"write -P {self.PATTERN} 1M 64k"
            eventually(lambda: subject.cluster.over_iscsi(subject.name, command))
            with subject.cluster.over_nvme(subject.cluster.subsystem(subject.name)) as controller:
                controller.write(2 << 20, bytes([self.PATTERN]) * 65536)
        else:
            subject.fill(f"secret-{time.monotonic_ns()}", self.TEXT)

    def check(self, subject):
        assert subject.cli("disk show NAME")["disk"]["policy"]["encryption"] != "none"
        eventually(subject.read)
        self.write(subject)
