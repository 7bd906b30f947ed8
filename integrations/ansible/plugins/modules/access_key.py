"""Manage an access key for S3 and Swift."""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import tempfile
from pathlib import Path
from typing import ClassVar
from urllib.parse import quote

from ..module_utils.access import ANY
from ..module_utils.errors import Failure
from ..module_utils.key_file import saved_key_id, unused_name
from ..module_utils.rest import Json, Resource, if_match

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
    description:
      - Limits it to these buckets or prefixes. Fixed at creation. An empty list is refused.
      - C([any]) allows all buckets, unless a bucket has the name C(any).
    type: list
    elements: str
  secret_file:
    description:
      - Receives the new key as JSON with C(id) and C(secret), with mode 0600.
      - Required for a creation. The module never returns the secret.
      - A file that holds anything but a deleted key is refused. A deleted key is kept as a backup.
      - On the controller, a path that Ansible parses as inventory or variables is refused.
      - That includes the C(defaults) and C(vars) of a role.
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
        if field == "buckets" and self.wanted[field] == [ANY]:
            return current[field] not in ([], [ANY])
        if field == "buckets":
            return set(self.wanted[field]) != set(current[field])
        return super().differs(field, current)

    def check(self, changes: Json, current: Json) -> None:
        super().check(changes, current)
        path = self.params["secret_file"]
        if path and saved_key_id(Path(path)) != current["id"]:
            state = "does not hold this key" if Path(path).exists() else "is missing"
            self.module.warn(f"{path} {state}: delete the key and create it again for a secret")

    def check_creation(self) -> None:
        super().check_creation()
        path = Path(self.params["secret_file"]).absolute()
        if not path.exists() or (path.is_file() and path.stat().st_size == 0):
            return
        saved = saved_key_id(path)
        if saved is None:
            raise Failure(f"secret_file: {path} exists and holds no key. It is not overwritten")
        for key in self.api.items("/keys"):
            if key["id"] == saved:
                raise Failure(
                    f"secret_file: {path} holds the secret of the key {key['name']}, which cannot "
                    "be shown again. Choose another file"
                )

    def creation(self, fields: Json) -> Json:
        body = super().creation(fields)
        if body.get("buckets") != [ANY]:
            return body
        if self.api.request("GET", f"/buckets/{ANY}"):
            self.module.warn(f"{self.name} is limited to the bucket {ANY}; omit buckets for all")
        else:
            del body["buckets"]
        return body

    def create(self) -> None:
        path = Path(self.params["secret_file"]).absolute()
        if not path.parent.is_dir():
            raise Failure(f"secret_file: {path} must be a file in an existing directory")
        directory = os.open(path.parent, os.O_RDONLY)
        try:
            # Tasks of several hosts may name one file. NFS cannot lock a directory.
            with contextlib.suppress(OSError):
                fcntl.flock(directory, fcntl.LOCK_EX)
            self.check_creation()
            self._create_into(path)
            os.fsync(directory)
        finally:
            os.close(directory)

    def _create_into(self, path: Path) -> None:
        # The file is opened first, since the API shows the secret only once.
        descriptor, temporary = tempfile.mkstemp(prefix=".", dir=path.parent)
        try:
            with os.fdopen(descriptor, "w") as file:
                key = self.api.request("POST", "/keys", self.creation(self.wanted))
                if not key["secret"]:
                    self.delete(key)
                    raise Failure("the response with the secret was lost: run the task again")
                json.dump({"id": key["id"], "secret": key["secret"]}, file)
                file.flush()
                os.fsync(descriptor)
            # A key that this token cannot list may belong to another tenant or cluster.
            if saved_key_id(path):
                backup = path.rename(unused_name(path))
                self.module.warn(f"the key that was in {path} is kept in {backup}")
            os.replace(temporary, path)
        finally:
            Path(temporary).unlink(missing_ok=True)

    def delete(self, current: Json) -> None:
        path = f"/keys/{quote(current['id'], safe='')}"
        self.api.request("DELETE", path, condition=if_match(current.get("etag")))


if __name__ == "__main__":
    AccessKey.main()
