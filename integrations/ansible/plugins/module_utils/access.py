"""The lists that say who may use something.

A template gives an empty list for an empty or misspelt group of hosts, and to the API that can
close a disk that is in use. So the modules refuse it. Only the word `any` admits everybody.
"""

from __future__ import annotations

from typing import Any

from .errors import Failure

ANY = "any"


def entries(option: str, given: list[Any] | None) -> list[Any]:
    """The entries of an access list without surrounding spaces, or `[ANY]`."""
    found = [entry.strip() if isinstance(entry, str) else entry for entry in given or []]
    if not found or "" in found or None in found:
        problem = "has an empty entry" if any(found) else "is empty"
        everybody = "[{clients: any}]" if option == "exports" else "[any]"
        raise Failure(f"{option} {problem}. List what is allowed, or write {everybody} for all")
    if not any(isinstance(entry, str) and entry.lower() == ANY for entry in found):
        return found
    # A key may be limited to several buckets, one of which has this name.
    if len(found) > 1 and option != "buckets":
        raise Failure(f"{option}: `any` allows all, so it cannot stand beside other entries")
    return found if len(found) > 1 else [ANY]
