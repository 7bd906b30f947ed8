"""Manage a backup schedule."""

from __future__ import annotations

import re
from typing import ClassVar

from ..module_utils.errors import Failure
from ..module_utils.rest import Json
from ..module_utils.schedule import Schedule

DOCUMENTATION = """
module: backup_schedule
short_description: Manage a backup schedule
description: Manage a backup schedule.
author: The Hedgerow authors
extends_documentation_fragment:
  - hedgerow.storage.common
options:
  name:
    description:
      - C(disk:NAME), also for a share or a bucket, or C(class:NAME), or C(metadata).
      - C(second:NAME) is a disk's second schedule, which has another target.
    type: str
    required: true
  target: {description: The name of a backup target. Required for a creation., type: str}
  every: {description: "The interval, such as 1d. Required for a creation.", type: str}
  at:
    description:
      - The time of day in UTC that intervals count from, such as C("22:30") or C(2h).
      - Write it in quotes, since YAML turns 22:30 into a number, which is refused.
    type: str
  keep_last: {description: Keep this many backups. 0 removes the rule., type: int}
  keep_within: {description: "Keep younger backups, such as 30d. 0 removes the rule.", type: str}
  keep_tiers:
    description:
      - Also keep the last backup of so many hours, days, weeks, months and years, in UTC.
      - The keys are C(hourly), C(daily), C(weekly), C(monthly) and C(yearly).
      - A value is a count, or C(unlimited). A tier that is left out keeps nothing.
    type: dict
  encrypt: {description: Encrypt the backups of an unencrypted disk., type: bool}
"""

EXAMPLES = """
- name: Manage a backup schedule
  hedgerow.storage.backup_schedule:
    name: disk:db
    target: offsite
    every: 1d
    keep_last: 7
"""


class BackupSchedule(Schedule):
    collection = "backup-schedules"
    required = ("target", "every")
    options: ClassVar[Json] = {
        "target": {},
        "every": {},
        "at": {},
        "keep_last": {"type": "int"},
        "keep_within": {},
        "keep_tiers": {"type": "dict"},
        "encrypt": {"type": "bool"},
    }

    stored_warning: str | None = None

    def reconcile(self) -> Json:
        result = super().reconcile()
        if self.stored_warning and not result["changed"]:
            self.module.warn(f"{self.name}: {self.stored_warning}")
        return result

    def read(self) -> Json | None:
        if not re.fullmatch(r"metadata|(disk|second|class):.+", self.name):
            raise Failure(
                f"name must be disk:NAME, class:NAME or metadata, or second:NAME, not {self.name!r}"
            )
        kind, _, name = self.name.partition(":")
        for item in self.api.items("/backup-schedules"):
            # A schedule that a disk inherits from its class is not the disk's own.
            is_inherited = kind == "disk" and item.get("class")
            owner = "second" if item.get("second") else item["kind"]
            if (owner, item["name"]) == (kind, name) and not is_inherited:
                self.stored_warning = item.get("warning")
                self.etag = item.get("etag")
                return dict(item["schedule"])
        return None

    def check_creation(self) -> None:
        super().check_creation()
        self.check(self.wanted, {})

    def check(self, changes: Json, current: Json) -> None:
        """Applies the API's rule for a new retention, so that check mode reports it too."""
        super().check(changes, current)
        if not changes.keys() & {"every_seconds", "keep_last", "keep_within_seconds", "keep_tiers"}:
            return
        schedule = {**current, **changes}
        every, within = schedule["every_seconds"], schedule.get("keep_within_seconds")
        has_count = schedule.get("keep_last") or schedule.get("keep_tiers")
        if within and within < every and not has_count:
            raise Failure(
                f"keep_within: backups would be kept for {within} seconds but made every {every} "
                "seconds. Keep them for at least one interval, or set keep_last"
            )

    def create(self) -> None:
        self.api.request("PUT", self.path, self.wanted, {"If-None-Match": "*"})

    def update(self, changes: Json, current: Json) -> None:
        self.change("PUT", self.path, {**current, **changes})


if __name__ == "__main__":
    BackupSchedule.main()
