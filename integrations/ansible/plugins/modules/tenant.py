"""Manage a tenant."""

from __future__ import annotations

from typing import ClassVar

from ..module_utils.rest import Json, Resource

DOCUMENTATION = """
module: tenant
short_description: Manage a tenant
description: Manage a tenant.
author: The Hedgerow authors
extends_documentation_fragment:
  - hedgerow.storage.common
options:
  description: {description: Free text., type: str}
  quota: {description: "The total size of its disks, such as 1TiB. 0 removes the quota.", type: str}
  quota_counts_snapshots: {description: Whether snapshots count against the quota., type: bool}
  purge:
    description: Let a deletion destroy the tenant's disks in the trash, which otherwise block it.
    type: bool
    default: false
"""

EXAMPLES = """
- name: Manage a tenant
  hedgerow.storage.tenant:
    name: acme
    quota: 10TiB
"""


class Tenant(Resource):
    collection = "tenants"
    options: ClassVar[Json] = {
        "description": {},
        "quota": {},
        "quota_counts_snapshots": {"type": "bool"},
    }
    controls: ClassVar[Json] = {"purge": {"type": "bool", "default": False}}


if __name__ == "__main__":
    Tenant.main()
