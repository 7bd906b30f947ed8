"""Raise the feature level of the cluster, which cannot be undone."""

from __future__ import annotations

from ..module_utils.server import Json, Server, main_of

DOCUMENTATION = """
module: server_feature_level
short_description: Raise the feature level of the cluster, which cannot be undone
description: Raise the feature level of the cluster, which cannot be undone.
author: The Hedgerow authors
"""


def raise_level(server: Server) -> Json:
    before = server.ask("status")["feature_level"]
    after = server.ask("cluster", "upgrade", "--yes")["feature_level"]
    return {"changed": after != before, "feature_level": after}


def main() -> None:
    main_of({}, raise_level)


if __name__ == "__main__":
    main()
