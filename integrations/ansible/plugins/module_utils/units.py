"""Sizes, rates and times, read as the command line reads them.

Each parser returns bytes or seconds, or raises a `Failure` that names the option. A size without a
unit is in bytes. A time without a unit is refused, since it could be any unit.
"""

from __future__ import annotations

import math
import re
from fractions import Fraction

from .errors import Failure

# As on the command line, G, Gi, GB and GiB are all binary.
SIZE_UNITS = {"": 1, "b": 1} | {
    prefix + suffix: 1024 ** (index + 1)
    for index, prefix in enumerate("kmgtpe")
    for suffix in ("", "i", "b", "ib")
}
SIZE_BYTES_MAX = 1 << 60
# A size without a unit is in bytes. Below this, the unit has probably been forgotten.
PLAUSIBLE_BYTES_MIN = 1 << 20
DAY_SECONDS = 86400
TIME_UNITS = {
    name: seconds
    for seconds, names in [
        (Fraction(1, 1000), "ms"),
        (Fraction(1), "s sec secs second seconds"),
        (Fraction(60), "m min mins minute minutes"),
        (Fraction(3600), "h hr hrs hour hours"),
        (Fraction(DAY_SECONDS), "d day days"),
        (Fraction(7 * DAY_SECONDS), "w week weeks"),
        (Fraction(30 * DAY_SECONDS), "mo month months"),
        (Fraction(365 * DAY_SECONDS), "y year years"),
    ]
    for name in names.split()
}
# The bounds on digits keep the arithmetic short, whatever the input.
NUMBER = r"[0-9]{1,20}(?:\.[0-9]{0,9})?"
TIME_PART = rf"({NUMBER}|\.[0-9]{{1,9}})\s*([A-Za-z]+)\s*"


def size(option: str, text: str, block_size: int = 1) -> int:
    """A size such as 10G or 1.5TiB. One with decimals is rounded up to whole blocks."""
    exact = _exact_size(option, text)
    return math.ceil(exact / block_size) * block_size if "." in text else int(exact)


def unit_warning(option: str, text: str, size_bytes: int) -> str | None:
    """A warning for a small size without a unit."""
    if text.strip().isdigit() and 0 < size_bytes < PLAUSIBLE_BYTES_MIN:
        return f"{option}: {size_bytes} means {size_bytes} bytes. Add a unit, such as GiB"
    return None


def size_text(size_bytes: int) -> str:
    """A size that `size` reads back exactly."""
    for power, prefix in reversed(list(enumerate("KMGTPE", 1))):
        if size_bytes % 1024**power == 0:
            return f"{size_bytes // 1024**power}{prefix}iB"
    return f"{size_bytes}B"


def limit(option: str, text: str) -> int:
    """A quota. `none` and `unlimited` give 0, which removes it."""
    if text.strip().lower() in ("none", "unlimited"):
        return 0
    return int(_exact_size(option, text))


def rate(option: str, text: str) -> int:
    """A limit in bytes a second, such as 100MiB/s or 100M."""
    amount, slash, period = text.partition("/")
    if slash and period.strip() not in ("s", "S", "sec", "second"):
        raise Failure(f"{option}: {text!r} is not a rate such as 100MiB/s")
    return limit(option, amount)


def duration(option: str, text: str) -> int:
    """A time such as 12h, 2w or 1h30m. Only 0 needs no unit."""
    return _seconds(option, text, is_retention=False)


def retention(option: str, text: str) -> int:
    """A time that decides what is deleted. A lone m is refused: in restic it means months."""
    return _seconds(option, text, is_retention=True)


def time_of_day(option: str, text: str) -> int:
    """The seconds after midnight of a time such as 22:30 or 2h."""
    plain = text.strip()
    if match := re.fullmatch(r"([01]?[0-9]|2[0-3]):([0-5][0-9])", plain):
        return int(match[1]) * 3600 + int(match[2]) * 60
    if re.fullmatch(NUMBER, plain) and float(plain):
        raise Failure(
            f'{option}: {plain} is not a time of day. Write the time in quotes, such as "22:30": '
            "without them, YAML turns 22:30 into the number 1350"
        )
    if ":" in plain or (seconds := duration(option, plain)) >= DAY_SECONDS:
        raise Failure(f'{option}: {text!r} is not a time from "00:00" to "23:59"')
    return seconds


def timeout(option: str, text: str) -> int:
    """A time limit. These options are documented in seconds, so they need no unit."""
    plain = text.strip()
    return duration(option, plain + "s" if re.fullmatch(NUMBER, plain) else plain)


def _seconds(option: str, text: str, is_retention: bool) -> int:
    plain = text.strip()
    if re.fullmatch("0+", plain):
        return 0
    if re.fullmatch(NUMBER, plain):
        raise Failure(f"{option}: {plain} has no unit. Write a time such as {plain}h or {plain}d")
    parts = re.findall(TIME_PART, plain)
    is_complete = parts and not re.sub(TIME_PART, "", plain)
    if not is_complete or any(unit.lower() not in TIME_UNITS for _, unit in parts):
        raise Failure(f"{option}: {text!r} is not a time such as 30s, 15min, 12h, 7d, 6mo or 1y")
    lengths = [None, *(TIME_UNITS[unit.lower()] for _, unit in parts), None]
    for index, (number, unit) in enumerate(parts):
        is_minutes = _is_minutes(lengths[index], lengths[index + 2], is_retention)
        if unit == "M" or (unit == "m" and not is_minutes):
            raise Failure(
                f"{option}: {text!r} is ambiguous: write {number}mo for months, or {number}min "
                "for minutes"
            )
    seconds = sum(Fraction(number) * TIME_UNITS[unit.lower()] for number, unit in parts)
    if seconds != int(seconds):
        raise Failure(f"{option}: {text!r} is not a whole number of seconds")
    return int(seconds)


def _is_minutes(before: Fraction | None, after: Fraction | None, is_retention: bool) -> bool:
    """Whether an m between these units is minutes. In restic's 1y6m or 5m7d it is months."""
    if after is not None and after >= DAY_SECONDS:
        return False
    if before == TIME_UNITS["h"] or (after is not None and after <= 1):
        return True
    return before != TIME_UNITS["y"] and not is_retention


def _exact_size(option: str, text: str) -> Fraction:
    match = re.fullmatch(rf"({NUMBER})\s*([a-z]*)", text.strip().lower())
    if not match or match[2] not in SIZE_UNITS:
        raise Failure(f"{option}: {text!r} is not a size such as 500MiB, 10G or 1.5TiB")
    unit = SIZE_UNITS[match[2]]
    exact = Fraction(match[1]) * unit
    # Rounded down to 0, such a size would remove a quota.
    if 0 < exact < 1 or (unit == 1 and exact.denominator != 1):
        raise Failure(f"{option}: {text!r} is not a whole number of bytes. Add a unit such as GiB")
    if exact > SIZE_BYTES_MAX:
        raise Failure(f"{option}: {text!r} is larger than 1 EiB")
    return exact
