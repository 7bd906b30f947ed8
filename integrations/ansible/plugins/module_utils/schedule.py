"""What the schedules of snapshots and of backups share: the option `keep_tiers`."""

from __future__ import annotations

from typing import Any

from .errors import Failure
from .rest import Json, Resource

TIERS = ("hourly", "daily", "weekly", "monthly", "yearly")
UNLIMITED = -1


def _count(tier: str, given: object) -> int:
    if given in ("unlimited", UNLIMITED):
        return UNLIMITED
    if not str(given).isdecimal():
        raise Failure(f"keep_tiers: {tier} must be a count or unlimited, not {given!r}")
    return int(str(given))


class Schedule(Resource):
    """A schedule with tiers. The API lists either all tiers or, if none keeps anything, none."""

    def _parse(self, option: str, given: Any) -> tuple[str, Any]:
        if option != "keep_tiers":
            return super()._parse(option, given)
        if unknown := [tier for tier in given if tier not in TIERS]:
            raise Failure(f"keep_tiers: {unknown[0]!r} is none of {', '.join(TIERS)}")
        counts = {tier: _count(tier, given.get(tier, 0)) for tier in TIERS}
        return option, counts if any(counts.values()) else {}

    def differs(self, field: str, current: Json) -> bool:
        return super().differs(field, {"keep_tiers": {}, **current})
