"""Manage an NFS share."""

from __future__ import annotations

from typing import ClassVar

from ..module_utils.access import ANY, entries
from ..module_utils.errors import Failure
from ..module_utils.rest import Json
from ..module_utils.volumes import SIZE_CONTROLS, VOLUME_OPTIONS, Volume, network

DOCUMENTATION = """
module: share
short_description: Manage an NFS share
description: Manage an NFS share. No host can mount a new one unless the task gives an export.
author: The Hedgerow authors
extends_documentation_fragment:
  - hedgerow.storage.common
  - hedgerow.storage.common.policy
  - hedgerow.storage.common.volume
  - hedgerow.storage.common.size
options:
  exports:
    description:
      - Who may mount it. The list replaces all exports. An empty list is refused.
      - An export for the same clients keeps the settings that are left out.
    type: list
    elements: dict
    suboptions:
      clients: {description: "An address, a range, or C(any) or C(*).", type: str, required: true}
      read_only: {description: Whether they may only read. False for a new export., type: bool}
      squash:
        description: Which users are anonymous. C(root) for a new export.
        type: str
        choices: [none, root, all]
      insecure:
        description: Whether source ports above 1023 may be used. False for a new export.
        type: bool
      anonymous_uid: {description: The anonymous user., type: int}
      anonymous_gid: {description: The anonymous group., type: int}
      tls:
        description: What their connections need. C(mutual) is TLS with a host's certificate.
        type: str
        choices: [optional, required, mutual]
      hosts:
        description:
          - The hosts whose certificates may use it. It makes O(exports[].tls) C(mutual).
          - C([any]) admits every host of the share's tenant. C([]) is refused.
        type: list
        elements: str
"""

EXAMPLES = """
- name: Manage an NFS share
  hedgerow.storage.share:
    name: files
    size: 100GiB
    exports: [{clients: 10.0.0.0/24, squash: root}]
"""

# As on the command line.
SHARE_UNIT_BYTES = 65536
NO_TLS: list[tuple[str, object]] = [("tls", "optional"), ("hosts", [])]


class Share(Volume):
    collection = "disks"
    kind = "share"
    required = ("size",)
    options: ClassVar[Json] = {
        **VOLUME_OPTIONS,
        "size": {},
        "exports": {
            "type": "list",
            "elements": "dict",
            "options": {
                "clients": {"required": True},
                "read_only": {"type": "bool"},
                "squash": {"choices": ["none", "root", "all"]},
                "insecure": {"type": "bool"},
                "anonymous_uid": {"type": "int"},
                "anonymous_gid": {"type": "int"},
                "tls": {"choices": ["optional", "required", "mutual"]},
                "hosts": {"type": "list", "elements": "str"},
            },
        },
    }
    controls: ClassVar[Json] = SIZE_CONTROLS

    def reconcile(self) -> Json:
        for export in self.wanted.get("exports", []) if self.params["state"] == "present" else []:
            clients = export["clients"].strip()
            if not clients:
                raise Failure("exports: clients is empty. Write an address or a range, or any")
            export["clients"] = "*" if clients.lower() == ANY else clients
            _settle_tls(export)
        return super().reconcile()

    def size_unit(self, current: Json | None) -> int:
        return SHARE_UNIT_BYTES

    def creation(self, fields: Json) -> Json:
        return {**super().creation(fields), "type": "nfs"}

    def update(self, changes: Json, current: Json) -> None:
        if "exports" in changes:
            changes["exports"] = list(self._merged(current).values())
        super().update(changes, current)

    def body(self, fields: Json) -> Json:
        if "exports" in fields:
            exports = [{"read_only": False, **_given(export)} for export in fields["exports"]]
            fields = {**fields, "exports": exports}
        return super().body(fields)

    def differs(self, field: str, current: Json) -> bool:
        if field == "exports":
            return self._merged(current) != _present(current)
        return super().differs(field, current)

    def _merged(self, current: Json) -> dict[str, Json]:
        """The wanted exports, with the current value of each setting that is left out."""
        present, wanted = _present(current), _by_clients(self.wanted["exports"])
        return {key: {**present.get(key, {}), **export} for key, export in wanted.items()}


def _settle_tls(export: Json) -> None:
    """Makes `tls` and `hosts` agree, so that a merge with the present export cannot mix them."""
    if export["hosts"] is None:
        if export["tls"] in ("optional", "required"):
            export["hosts"] = []
    elif export["tls"] in (None, "mutual"):
        names = {name.lower() for name in entries("hosts", export["hosts"])}
        export.update(tls="mutual", hosts=sorted(names - {ANY}))
    else:
        raise Failure("exports: hosts need tls: mutual")


def _present(current: Json) -> dict[str, Json]:
    """The share's exports, with the settings that the API leaves out at their defaults."""
    return _by_clients([dict(NO_TLS) | one for one in current["exports"]])


def _given(export: Json) -> Json:
    return {key: value for key, value in export.items() if value is not None}


def _by_clients(exports: list[Json]) -> dict[str, Json]:
    normal = [{**_given(export), "clients": network(export["clients"])} for export in exports]
    return {export["clients"]: export for export in normal}


if __name__ == "__main__":
    Share.main()
