"""Manage a class of service."""

from __future__ import annotations

from ..module_utils.volumes import POLICY_OPTIONS, WithPolicy

DOCUMENTATION = """
module: service_class
short_description: Manage a class of service
description: Manage a class of service.
author: The Hedgerow authors
extends_documentation_fragment:
  - hedgerow.storage.common
  - hedgerow.storage.common.policy
"""

EXAMPLES = """
- name: Manage a class of service
  hedgerow.storage.service_class:
    name: databases
    residence: flash
    max_iops: 20000
"""


class ServiceClass(WithPolicy):
    collection = "classes"
    options = POLICY_OPTIONS


if __name__ == "__main__":
    ServiceClass.main()
