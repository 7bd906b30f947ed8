"""Manage an access key for S3 and Swift."""

from __future__ import annotations

import json
import os
import tempfile
from pathlib import Path
from typing import ClassVar
from urllib.parse import quote

from ..module_utils.errors import Failure
from ..module_utils.rest import Json, Resource

DOCUMENTATION = """
module: access_key
short_description: Manage an access key for S3 and Swift
description: Manage an access key for S3 and Swift.
author: The Hedgerow authors
extends_documentation_fragment:
  - hedgerow.storage.common
options:
  tenant: {description: The tenant that the key belongs to. Left out means none., type: str}
  read_only: {description: Whether it only reads. Fixed at creation., type: bool}
  buckets:
    description: Limits it to these buckets or prefixes. Fixed at creation.
    type: list
    elements: str
  secret_file:
    description:
      - Receives the new key as JSON with C(id) and C(secret), with mode 0600.
      - Required for a creation. The module never returns the secret.
    type: path
"""

EXAMPLES = """
- name: Manage an access key for S3 and Swift
  hedgerow.storage.access_key:
    name: backups
    secret_file: backups-key.json
"""


class AccessKey(Resource):
    collection = "keys"
    required = ("secret_file",)
    fixed = ("read_only", "buckets")
    options: ClassVar[Json] = {
        "tenant": {},
        "read_only": {"type": "bool"},
        "buckets": {"type": "list", "elements": "str"},
    }
    controls: ClassVar[Json] = {"secret_file": {"type": "path", "no_log": False}}

    def read(self) -> Json | None:
        # A tenant's token sees and creates only that tenant's keys.
        tenant = self.wanted.get("tenant") or self.api.request("GET", "/whoami").get("tenant")
        for key in self.api.items("/keys"):
            if (key["name"], key.get("tenant")) == (self.name, tenant):
                return key
        return None

    def differs(self, field: str, current: Json) -> bool:
        if field == "buckets":
            return set(self.wanted[field]) != set(current[field])
        return super().differs(field, current)

    def check(self, changes: Json, current: Json) -> None:
        super().check(changes, current)
        path = self.params["secret_file"]
        if path and not Path(path).exists():
            self.module.warn(f"{path} is missing: delete the key and create it again for a secret")

    def create(self) -> None:
        path = Path(self.params["secret_file"]).absolute()
        if path.is_dir() or not path.parent.is_dir():
            raise Failure(f"secret_file: {path} must be a file in an existing directory")
        # The file is opened first, since the API shows the secret only once.
        descriptor, temporary = tempfile.mkstemp(dir=path.parent)
        try:
            with os.fdopen(descriptor, "w") as file:
                key = self.api.request("POST", "/keys", self.creation(self.wanted))
                if not key["secret"]:
                    self.delete(key)
                    raise Failure("the response with the secret was lost: run the task again")
                json.dump({"id": key["id"], "secret": key["secret"]}, file)
                file.flush()
                os.fsync(descriptor)
            os.replace(temporary, path)
        finally:
            Path(temporary).unlink(missing_ok=True)

    def delete(self, current: Json) -> None:
        self.api.request("DELETE", f"/keys/{quote(current['id'], safe='')}")


if __name__ == "__main__":
    AccessKey.main()
