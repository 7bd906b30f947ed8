"""Manage the snapshot schedule of a disk, share or bucket."""

from __future__ import annotations

from typing import ClassVar

from ..module_utils.rest import Json
from ..module_utils.schedule import Schedule

DOCUMENTATION = """
module: snapshot_schedule
short_description: Manage the snapshot schedule of a disk, share or bucket
description: Manage the snapshot schedule of a disk, share or bucket.
author: The Hedgerow authors
extends_documentation_fragment:
  - hedgerow.storage.common
options:
  every: {description: "The interval, such as 1h. Required for a creation.", type: str}
  keep: {description: "How long snapshots stay, such as 14d. Required for a creation.", type: str}
  keep_tiers:
    description:
      - Also keep the last snapshot of so many hours, days, weeks, months and years, in UTC.
      - The keys are C(hourly), C(daily), C(weekly), C(monthly) and C(yearly).
      - A value is a count, or C(unlimited). A tier that is left out keeps nothing.
    type: dict
"""

EXAMPLES = """
- name: Manage the snapshot schedule of a disk, share or bucket
  hedgerow.storage.snapshot_schedule:
    name: db
    every: 1h
    keep: 2d
"""


class SnapshotSchedule(Schedule):
    collection = "disks"
    required = ("every", "keep")
    options: ClassVar[Json] = {"every": {}, "keep": {}, "keep_tiers": {"type": "dict"}}

    def read(self) -> Json | None:
        return (super().read() or {}).get("schedule")

    def create(self) -> None:
        self.update(self.wanted, {})

    def update(self, changes: Json, current: Json) -> None:
        self.change("PATCH", self.path, {"schedule": {**current, **changes}})

    def delete(self, current: Json) -> None:
        self.change("PATCH", self.path, {"schedule": None})


if __name__ == "__main__":
    SnapshotSchedule.main()
