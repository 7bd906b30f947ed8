"""Manage a virtual disk."""

from __future__ import annotations

from typing import ClassVar

from ..module_utils.errors import Failure
from ..module_utils.rest import Json
from ..module_utils.volumes import FLAG, SIZE_CONTROLS, VOLUME_OPTIONS, Volume, network

DOCUMENTATION = """
module: disk
short_description: Manage a virtual disk
description: Manage a virtual disk. No host can use a new one unless the task gives a rule.
author: The Hedgerow authors
extends_documentation_fragment:
  - hedgerow.storage.common
  - hedgerow.storage.common.policy
  - hedgerow.storage.common.volume
  - hedgerow.storage.common.size
options:
  clustered:
    description: Whether several nodes may serve it at once. It can be turned on, but not off.
    type: bool
  ip_ranges:
    description: The addresses or ranges that may use it. C([any]) admits all. C([]) is refused.
    type: list
    elements: str
  initiators:
    description: The iSCSI names and NQNs that may use it. C([any]) admits all. C([]) is refused.
    type: list
    elements: str
  chap_user: {description: The CHAP user. An empty string turns CHAP off., type: str}
  chap_secret: {description: The CHAP secret. It is set when the user changes., type: str}
  update_chap_secret:
    description: Set the secret in any case. The API does not show it, so this always changes.
    type: bool
    default: false
  require_tls: {description: Whether NBD clients need TLS with a host's certificate., type: bool}
  allowed_hosts:
    description:
      - The hosts whose certificates may use NBD. It turns O(require_tls) on.
      - C([any]) admits every host of the disk's tenant. C([]) is refused.
    type: list
    elements: str
  nvme_secret:
    description:
      - What NVMe hosts must prove, from C(nvme gen-dhchap-key). It is set if the disk has none.
      - An empty string removes both NVMe secrets.
    type: str
  nvme_controller_secret:
    description: What the controller proves to NVMe hosts. An empty string removes it.
    type: str
  update_nvme_secrets:
    description: Set the secrets in any case. The API does not show them, so this always changes.
    type: bool
    default: false
"""

EXAMPLES = """
- name: Manage a virtual disk
  hedgerow.storage.disk:
    name: db
    size: 10GiB
    ip_ranges: [10.0.0.9]
"""

# By the field that says whether a disk has it. A diff shows only that field.
NVME_SECRETS = {f"has_{name}": name for name in ("nvme_secret", "nvme_controller_secret")}


class Disk(Volume):
    collection = "disks"
    kind = "block"
    required = ("size",)
    options: ClassVar[Json] = {
        **VOLUME_OPTIONS,
        "size": {},
        "clustered": {"type": "bool"},
        "ip_ranges": {"type": "list", "elements": "str"},
        "initiators": {"type": "list", "elements": "str"},
        "chap_user": {},
        "require_tls": {"type": "bool"},
        "allowed_hosts": {"type": "list", "elements": "str"},
    }
    controls: ClassVar[Json] = {
        **SIZE_CONTROLS,
        "chap_secret": {"no_log": True},
        "update_chap_secret": {**FLAG, "no_log": False},
        "nvme_secret": {"no_log": True},
        "nvme_controller_secret": {"no_log": True},
        "update_nvme_secrets": {**FLAG, "no_log": False},
    }

    def reconcile(self) -> Json:
        if bool(self.params["chap_user"]) != bool(self.params["chap_secret"]):
            raise Failure("chap_user and chap_secret must be given together")
        if "allowed_hosts" in self.wanted:
            if self.params["require_tls"] is False:
                raise Failure("allowed_hosts needs TLS, so require_tls cannot be false")
            self.wanted["hosts"] = self.wanted.pop("allowed_hosts")
        for field, option in NVME_SECRETS.items():
            if self.params[option] is not None:
                self.wanted[field] = bool(self.params[option])
        return super().reconcile()

    def check(self, changes: Json, current: Json) -> None:
        super().check(changes, current)
        if changes.get("clustered") is False:
            raise Failure(f"{self.name} is clustered, and that cannot be turned off")

    def update(self, changes: Json, current: Json) -> None:
        if changes.keys() & {"chap_user", "require_tls", "has_nvme_secret"}:
            # Without the word `any`, the cluster closes a disk that loses its last rule.
            lists = ("ip_ranges", "initiators")
            changes.update({key: ["any"] for key in lists if self.wanted.get(key) == ["any"]})
        super().update(changes, current)

    def body(self, fields: Json) -> Json:
        fields = dict(fields)
        if "chap_user" in fields:
            user = fields.pop("chap_user")
            fields["chap"] = user and {"user": user, "secret": self.params["chap_secret"]}
        for field, option in NVME_SECRETS.items():
            if field in fields:
                fields[option] = self.params[option].strip() if fields.pop(field) else None
        return super().body(fields)

    def differs(self, field: str, current: Json) -> bool:
        if field in ("ip_ranges", "initiators"):
            if self.wanted[field] == ["any"]:
                return bool(set(current[field]) - {"any"} or current["closed"])
            wanted, present = self.wanted[field], current[field]
            return {network(x).lower() for x in wanted} != {network(x).lower() for x in present}
        if field == "hosts":
            names = {name.lower() for name in self.wanted[field]} - {"any"}
            return names != set(current[field]) or not current["require_tls"]
        if field in NVME_SECRETS and self.wanted[field] and self.params["update_nvme_secrets"]:
            return True
        if field == "chap_user" and self.params["update_chap_secret"]:
            return True
        return super().differs(field, current)


if __name__ == "__main__":
    Disk.main()
