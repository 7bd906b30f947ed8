"""Manage a virtual disk."""

from __future__ import annotations

from typing import ClassVar

from ..module_utils.errors import Failure
from ..module_utils.rest import Json
from ..module_utils.volumes import FLAG, SIZE_CONTROLS, VOLUME_OPTIONS, Volume, network

DOCUMENTATION = """
module: disk
short_description: Manage a virtual disk
description: Manage a virtual disk.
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
"""

EXAMPLES = """
- name: Manage a virtual disk
  hedgerow.storage.disk:
    name: db
    size: 10GiB
    ip_ranges: [10.0.0.9]
"""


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
    }
    controls: ClassVar[Json] = {
        **SIZE_CONTROLS,
        "chap_secret": {"no_log": True},
        "update_chap_secret": {**FLAG, "no_log": False},
    }

    def reconcile(self) -> Json:
        if bool(self.params["chap_user"]) != bool(self.params["chap_secret"]):
            raise Failure("chap_user and chap_secret must be given together")
        return super().reconcile()

    def check(self, changes: Json, current: Json) -> None:
        super().check(changes, current)
        if changes.get("clustered") is False:
            raise Failure(f"{self.name} is clustered, and that cannot be turned off")

    def update(self, changes: Json, current: Json) -> None:
        if "chap_user" in changes:
            # Without the word `any`, the cluster may close a disk that loses its last rule.
            lists = ("ip_ranges", "initiators")
            changes.update({key: ["any"] for key in lists if self.wanted.get(key) == ["any"]})
        super().update(changes, current)

    def body(self, fields: Json) -> Json:
        fields = dict(fields)
        if "chap_user" in fields:
            user = fields.pop("chap_user")
            fields["chap"] = user and {"user": user, "secret": self.params["chap_secret"]}
        return super().body(fields)

    def differs(self, field: str, current: Json) -> bool:
        if field in ("ip_ranges", "initiators"):
            if self.wanted[field] == ["any"]:
                return bool(current[field] or current["closed"])
            wanted, present = self.wanted[field], current[field]
            return {network(x).lower() for x in wanted} != {network(x).lower() for x in present}
        if field == "chap_user" and self.params["update_chap_secret"]:
            return True
        return super().differs(field, current)


if __name__ == "__main__":
    Disk.main()
