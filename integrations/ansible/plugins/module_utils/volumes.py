"""What disks, shares, buckets and classes have in common: a policy, limits and access rules."""

from __future__ import annotations

import ipaddress
import time
from typing import Any, ClassVar
from urllib.parse import quote

from . import units
from .errors import Failure
from .rest import Changed, Json, Resource

# A shrink only deletes metadata, so even that of a large disk ends within this time.
SHRINK_SECONDS = 3600
DEFAULT_BLOCK_SIZE = 512
POLICY_OPTIONS: Json = {
    "description": {},
    "replication_factor": {"type": "int"},
    "placement": {"choices": ["agnostic", "rack-aware", "data-centre-aware"]},
    "residence": {"choices": ["hdd", "flash", "auto"]},
    "compression": {"type": "bool"},
    "deduplication": {"type": "bool"},
    "encryption": {"choices": ["none", "xchacha20-poly1305", "aes-256-gcm"]},
    "erasure": {"choices": ["2+1", "2+2", "4+2", "off"]},
    "block_size": {"type": "int", "choices": [512, 4096, 65536]},
    "max_iops": {"type": "int"},
    "max_bandwidth": {},
}
VOLUME_OPTIONS: Json = {**POLICY_OPTIONS, "class": {}, "tenant": {}, "protected": {"type": "bool"}}
FLAG: Json = {"type": "bool", "default": False}
VOLUME_CONTROLS: Json = {"force": FLAG, "purge": FLAG, "keep_access": FLAG, "drop_access": FLAG}
SIZE_CONTROLS: Json = {**VOLUME_CONTROLS, "allow_shrink": FLAG, "keep_larger": FLAG}
# What becomes of the present access rules or grants when the tenant changes.
HANDOVER = ("keep_access", "drop_access")
# The fields that say who may use a disk or share, as the modules compare them.
RULES = {"initiators", "ip_ranges", "exports", "chap_user", "require_tls", "hosts"}
RULES |= {"has_nvme_secret", "has_nvme_controller_secret"}
# The fields that the API nests, by the object that holds them.
NESTED = {
    "qos": ("max_iops", "max_bytes_per_second"),
    "access": (
        *("initiators", "ip_ranges", "exports", "chap"),
        *("require_tls", "hosts", "nvme_secret", "nvme_controller_secret"),
    ),
}


def network(text: str) -> str:
    """One spelling for an address or a range. Other text is left for the API to judge."""
    try:
        return str(ipaddress.ip_network(text))
    except ValueError:
        return text


def take(fields: Json, *names: str) -> Json:
    """Removes these fields, and returns those that were there."""
    return {name: fields.pop(name) for name in names if name in fields}


class WithPolicy(Resource):
    """An object with a storage policy and QoS limits."""

    def read(self) -> Json | None:
        found = super().read()
        if found is None:
            return None
        for part in take(found, "policy", "qos", "access").values():
            found.update(part)
        return {**found, "erasure": found.get("erasure") or "off"}

    def body(self, fields: Json) -> Json:
        body = dict(fields)
        for holder, names in NESTED.items():
            if part := take(body, *names):
                body[holder] = part
        return body


class Volume(WithPolicy):
    """A disk, a share or a bucket. The three have one set of names."""

    kind: ClassVar[str]
    fixed: ClassVar[tuple[str, ...]] = ("block_size", "deduplication", "encryption")

    def read(self) -> Json | None:
        found = super().read()
        if found is None or found.get("state") == "deleting":
            return None
        if found.get("kind", self.kind) != self.kind:
            raise Failure(f"{self.name} is of the kind {found['kind']}, not {self.kind}")
        self._round_size(found)
        return found

    def size_unit(self, current: Json | None) -> int:
        """The bytes to which a size such as 1.1G is rounded up: the volume's block size."""
        if current:
            return int(current["block_size"])
        if self.params["block_size"]:
            return int(self.params["block_size"])
        name = self.params["class"]
        found = name and self.api.request("GET", f"/classes/{quote(name, safe='')}")
        return int(found["policy"]["block_size"]) if found else DEFAULT_BLOCK_SIZE

    def check_creation(self) -> None:
        super().check_creation()
        self._round_size(None)

    def _round_size(self, current: Json | None) -> None:
        if "size_bytes" in self.wanted:
            unit = self.size_unit(current)
            self.wanted["size_bytes"] = units.size("size", self.params["size"], unit)

    def changes(self, current: Json) -> Json:
        if current.get("description", "").startswith("INCOMPLETE"):
            # Another description would open it to hosts, with zeros for the data that it lacks.
            raise Failure(
                f"the import or restore of {self.name} has not finished. Wait for it, or delete "
                f"{self.name} and begin again"
            )
        changes = super().changes(current)
        if "tenant" not in changes or self.params["keep_access"]:
            return changes
        if self.params["drop_access"] or RULES & changes.keys():
            # The cluster removes every former rule, so the task's unchanged ones are sent too.
            return changes | {key: value for key, value in self.wanted.items() if key in RULES}
        if self.kind != "bucket" and not current["closed"]:
            raise Failure(
                f"{self.name} gets another tenant, but would admit the same hosts. Change its "
                "access rules too, or set keep_access: true or drop_access: true"
            )
        return changes

    def differs(self, field: str, current: Json) -> bool:
        if field == "size_bytes" and self.params["keep_larger"]:
            return bool(self.wanted[field] > current[field])
        if field == "protected" and self.wanted[field] and current.get("protected_by_tenant"):
            # The tenant can lift its own protection, so the provider's task sets it again.
            return bool(self.api.request("GET", "/whoami")["role"] != "tenant")
        return super().differs(field, current)

    def check(self, changes: Json, current: Json) -> None:
        super().check(changes, current)
        if "size_bytes" not in changes or self.params["allow_shrink"]:
            return
        if changes["size_bytes"] < current["size_bytes"]:
            raise Failure(
                f"{self.name} is larger than the task's size, {self.params['size']}. If it was "
                f"grown on purpose, set size: {units.size_text(current['size_bytes'])}, or "
                "keep_larger: true. Shrinking it, with allow_shrink: true, can destroy data"
            )

    def update(self, changes: Json, current: Json) -> None:
        path = f"/disks/{quote(self.name, safe='')}"
        size = take(changes, "size_bytes")
        if changes.get("class"):
            # A new class replaces the policy, so the task's own settings are sent again.
            kept = {*POLICY_OPTIONS, *NESTED["qos"]} - set(self.fixed)
            changes.update({key: value for key, value in self.wanted.items() if key in kept})
        if "tenant" in changes:
            changes.update({flag: True for flag in HANDOVER if self.params[flag]})
        if changes:
            self.change("PATCH", path, self.body(changes))
        if size:
            body = {**size, "force": self.params["allow_shrink"]}
            if changes and not self.etag:
                self._read_tag_after_task(current)
            self._await(self.change("POST", f"{path}/resize", body))

    def _read_tag_after_task(self, before: Json) -> None:
        """A change that moves data answers with its task, which lacks the volume's new tag."""
        now = self.read() or {}
        if any(now.get(key) != before.get(key) for key in ("id", "size_bytes")):
            raise Changed(f"{self.name} was resized or replaced while the task ran")

    def _await(self, response: Any) -> None:
        """Waits for the task, if the response is one."""
        deadline = time.monotonic() + SHRINK_SECONDS
        while "progress" in response and response["state"] != "succeeded":
            if response["state"] != "running" or time.monotonic() > deadline:
                message = response["progress"]["message"]
                raise Failure(f"task {response['id']} is {response['state']}: {message}")
            time.sleep(1)
            response = self.api.request("GET", f"/tasks/{response['id']}")
