"""Manage a bucket."""

from __future__ import annotations

from typing import ClassVar

from ..module_utils.rest import Json, if_match
from ..module_utils.volumes import VOLUME_CONTROLS, VOLUME_OPTIONS, Volume, take

DOCUMENTATION = """
module: bucket
short_description: Manage a bucket
description: Manage a bucket.
author: The Hedgerow authors
extends_documentation_fragment:
  - hedgerow.storage.common
  - hedgerow.storage.common.policy
  - hedgerow.storage.common.volume
options:
  quota: {description: "The most that it holds, such as 1TiB. 0 removes the quota.", type: str}
  quota_objects: {description: The most objects that it holds. 0 removes the quota., type: int}
  versioning: {description: Whether new versions keep the old ones., type: bool}
"""

EXAMPLES = """
- name: Manage a bucket
  hedgerow.storage.bucket:
    name: photos
    quota: 1TiB
    versioning: true
"""


class Bucket(Volume):
    collection = "buckets"
    kind = "bucket"
    options: ClassVar[Json] = {
        **VOLUME_OPTIONS,
        "quota": {},
        "quota_objects": {"type": "int"},
        "versioning": {"type": "bool"},
    }
    controls: ClassVar[Json] = VOLUME_CONTROLS

    def read(self) -> Json | None:
        found = super().read()
        return found and {**found, "versioning": found.get("versioning") == "enabled"}

    def create(self) -> None:
        fields = dict(self.wanted)
        later = take(fields, "quota_bytes", "quota_objects", "versioning")
        self.api.request("POST", "/buckets", self.creation(fields))
        self.update({key: value for key, value in later.items() if value}, {})

    def update(self, changes: Json, current: Json) -> None:
        if quotas := take(changes, "quota_bytes", "quota_objects"):
            self.change("PATCH", self.path, quotas)
        if "versioning" in changes:
            body = {"enabled": changes.pop("versioning")}
            condition = if_match(self._tag_of(f"{self.path}/settings"))
            self.api.request("PUT", f"{self.path}/versioning", body, condition)
        if changes:
            self.etag = self._tag_of(self.path.replace("/buckets/", "/disks/", 1))
            super().update(changes, current)

    def _tag_of(self, part: str) -> str | None:
        """The tag of the bucket's settings or disk, if the bucket is still as it was read."""
        tag: str | None = (self.api.request("GET", part) or {}).get("etag")
        self.api.request("GET", self.path, condition=if_match(self.etag))
        return tag


if __name__ == "__main__":
    Bucket.main()
