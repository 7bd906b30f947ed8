"""A disk, share or bucket with data in it, the tenants around it, and the paths that it takes."""

from dataclasses import dataclass, replace
from pathlib import Path

from cluster import AWAY, HOME, Caller, Cluster, eventually

DATA = b"the contents of a guarded object or file"
PATTERN = 0x5A


class People:
    """The tenants of one row of the table in one cluster, each created at its first use."""

    def __init__(self, cluster, row, order=()):
        self.cluster, self.row, self.tenants, self.callers = cluster, row, set(), {}
        for role in order:
            self.tenant(role)

    def tenant(self, role):
        name = f"{self.row}-{role}"
        if role not in self.tenants:
            self.cluster.cli(f"tenant create {name}")
            self.tenants.add(role)
        return name

    def caller(self, role, key="boss"):
        if (role, key) not in self.callers:
            tenant = role and self.tenant(role)
            self.callers[role, key] = Caller(self.cluster, tenant, key)
        return self.callers[role, key]

    def replace(self, role):
        """Deletes a tenant, and creates another of its name."""
        self.cluster.cli(f"tenant delete {self.tenant(role)} --purge")
        self.tenants.remove(role)
        self.callers = {who: one for who, one in self.callers.items() if who[0] != role}


@dataclass(frozen=True)
class Subject:
    kind: str
    name: str
    people: People
    role: str = "owner"

    @property
    def cluster(self) -> Cluster:
        return self.people.cluster

    @property
    def owner(self):
        return self.people.caller(self.role)

    def cli(self, line):
        return self.cluster.cli(line.replace("NAME", self.name))

    def create(self, flags=""):
        command = {
            "disk": "disk create NAME 8MiB",
            "share": "disk create NAME 8MiB --type nfs",
            "bucket": "bucket create NAME --partitions 1",
        }[self.kind]
        tenant = self.people.tenant(self.role)
        self.cli(f"{command} --tenant {tenant} --replication-factor 1 {flags}")

    def fill(self, name="data", data=DATA):
        if self.kind == "disk":
            eventually(lambda: self.cluster.over_iscsi(self.name, f"write -P {PATTERN} 0 64k"))
        elif self.kind == "share":
            eventually(lambda: self.cluster.nfs_write(f"{self.name}/{name}", data))
        else:
            self.owner.s3("put_object", self.name, Key=name, Body=data)

    def read(self, **login):
        """As its rightful user; fails unless it has the data of `fill`."""
        if self.kind == "disk":
            self.cluster.over_iscsi(self.name, f"read -P {PATTERN} 0 64k", **login)
        elif self.kind == "share":
            assert self.cluster.nfs_read(f"{self.name}/data") == DATA
        else:
            assert self.owner.s3_read(self.name) == DATA

    def read_over_nvme(self, **login):
        with self.cluster.over_nvme(self.cluster.subsystem(self.name), **login) as controller:
            assert controller.read(0, 65536) == bytes([PATTERN]) * 65536

    def repository(self):
        return Path(f"backups-{self.people.row}").absolute()


# Each path returns what it leaves: a new subject, or the same one. The snapshot `before` was taken
# before the guard was set, so a path that brings back old settings loses the guard.


def clone(subject):
    subject.cli("disk clone NAME@before NAME-clone")
    return replace(subject, name=f"{subject.name}-clone")


def restore(subject, people=None):
    if not subject.repository().exists():
        subject.cli(f"backup create NAME {subject.repository()}")
    copy = replace(subject, name=f"{subject.name}-copy", people=people or subject.people)
    # In the same cluster the copy keeps its tenant.
    owner = f"--tenant {people.tenant(copy.role)} --keep-access" if people else ""
    copy.cli(f"backup restore {subject.repository()} {subject.name} NAME {owner}")
    return copy


def restore_elsewhere(subject):
    """Among tenants of the same names, whose ids are in another order."""
    return restore(subject, People(AWAY, subject.people.row, ["stranger", "partner", "owner"]))


def revert(subject):
    # A node holds a disk for a moment after its last client has gone.
    if subject.kind == "disk":
        eventually(lambda: is_detached(subject))
    subject.owner.rest("POST", f"/disks/{subject.name}/snapshots/before/revert", b"{}")
    eventually(lambda: is_reverted(subject))
    return subject


def is_reverted(subject):
    assert not subject.cli("disk show NAME")["disk"]["reverting"]


def is_detached(subject):
    assert not subject.cli("disk show NAME")["disk"]["attached_to"]


def change_tenant(subject):
    subject.cli(f"disk set NAME --tenant {subject.people.tenant('heir')} --keep-access")
    return replace(subject, role="heir")


def create_again(subject):
    """Its owner deletes it by force, and a stranger takes the name."""
    route = "buckets" if subject.kind == "bucket" else "disks"
    subject.owner.rest("DELETE", f"/{route}/{subject.name}?force=true")
    successor = replace(subject, role="successor")
    eventually(successor.create)
    return successor


PATHS = [clone, restore, restore_elsewhere, revert, change_tenant, create_again]


def new_subject(kind, row):
    return Subject(kind, row, People(HOME, row, ["owner", "partner", "stranger"]))
