"""The base of the REST modules: a client, and the comparison of wanted and current state.

An option that is left out keeps its current value. Check mode sends only GET requests.
A change names the entity tag of the state that it was compared with, so it undoes nobody else's.
"""

from __future__ import annotations

import json
import re
import time
import uuid
from collections.abc import Callable
from http.client import HTTPException
from pathlib import Path
from typing import Any, ClassVar
from urllib.error import HTTPError
from urllib.parse import quote

from ansible.module_utils.basic import AnsibleModule, _load_params, env_fallback
from ansible.module_utils.urls import open_url

from . import access, units
from .errors import Failure

Json = dict[str, Any]

# With one second between attempts, this outlasts an election or a node's restart.
ATTEMPTS = 15
REQUEST_SECONDS = 60
# Enough for the tasks of many hosts that change one object at once.
COMPARISONS_MAX = 10
# Options with a unit: the REST field of each, and its parser.
QUANTITIES: dict[str, tuple[str, Callable[[str, str], int]]] = {
    "size": ("size_bytes", units.size),
    "quota": ("quota_bytes", units.limit),
    "max_bandwidth": ("max_bytes_per_second", units.rate),
    "every": ("every_seconds", units.duration),
    "at": ("at_seconds", units.time_of_day),
    "keep": ("keep_seconds", units.retention),
    "keep_within": ("keep_within_seconds", units.retention),
}
SECRETS = ("api_token", "chap_secret", "nvme_secret", "nvme_controller_secret")
BYTE_ORDER_MARK = "\ufeff"
ACCESS_LISTS = ("ip_ranges", "initiators", "allowed_hosts", "exports", "buckets")
# In Ansible, null means that an option is left out. So 0 or "" stands for the API's null.
NULLABLE = {"tenant", "class", "chap_user", "keep_last", "keep_within_seconds"}
NULLABLE |= {"quota_bytes", "quota_objects", "max_iops", "max_bytes_per_second"}
COMMON_OPTIONS: Json = {
    "api_url": {"required": True, "fallback": (env_fallback, ["HEDGEROW_API"])},
    "api_token": {"no_log": True, "fallback": (env_fallback, ["HEDGEROW_TOKEN"])},
    "api_token_file": {"type": "path", "no_log": False},
    "ca_file": {"type": "path"},
    "name": {"required": True},
    "state": {"choices": ["present", "absent"], "default": "present"},
}


class Changed(Failure):
    """The object is no longer as it was read."""


def if_match(etag: str | None) -> dict[str, str]:
    """The header that names a tag. A cluster of an earlier release gives none."""
    return {"If-Match": etag} if etag else {}


class Api:
    """A client of one node's REST API. It uses no proxy and follows no redirect."""

    def __init__(self, params: Json, warn: Callable[[str], None]) -> None:
        self.warn = warn
        self.url = params["api_url"].rstrip("/").removesuffix("/api/v1") + "/api/v1"
        if not self.url.startswith(("https://", "http://")):
            raise Failure("api_url must be a URL, such as https://10.0.0.1:7480")
        self.ca_file = params["ca_file"]
        if self.ca_file and not Path(self.ca_file).is_file():
            raise Failure(f"ca_file: {self.ca_file} is not a file")
        token = params["api_token"] or ""
        if params["api_token_file"]:
            token = Path(params["api_token_file"]).read_text("utf-8-sig", "replace")
        self.token = token.strip()
        if not re.fullmatch(r"[!-~]+", self.token):
            raise Failure("api_token or api_token_file must hold one token")

    def request(
        self,
        method: str,
        path: str,
        body: Json | None = None,
        condition: dict[str, str] | None = None,
    ) -> Any:
        """Returns the response, or None for a GET or DELETE of something that does not exist."""
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        headers |= condition or {}
        if method == "POST":
            headers["Idempotency-Key"] = uuid.uuid4().hex
        for _ in range(ATTEMPTS):
            try:
                response = open_url(
                    self.url + path,
                    method=method,
                    data=None if body is None else json.dumps(body),
                    headers=headers,
                    ca_path=self.ca_file,
                    timeout=REQUEST_SECONDS,
                    use_proxy=False,
                    use_netrc=False,
                    follow_redirects="none",
                )
                for header in response.headers.get_all("Warning", []):
                    self.warn(warning_text(header))
                return json.loads(response.read() or "null")
            except HTTPError as error:
                problem = _problem(error)
                cause = f"{problem.get('detail', error.reason)} ({error.code})"
                if problem.get("code") == "not_found" and method in ("GET", "DELETE"):
                    return None
                if error.code == 412:
                    raise Changed(f"{method} {self.url}{path}: {cause}") from error
                if error.code != 503 and problem.get("code") != "in_progress":
                    break
            except (OSError, HTTPException) as error:
                cause = str(error)
                if "CERTIFICATE_VERIFY_FAILED" in cause:
                    cause += "; set ca_file to the cluster's ca.pem"
                    break
            except ValueError:
                cause = "the response is not JSON"
                break
            time.sleep(1)
        raise Failure(f"{method} {self.url}{path}: {cause}")

    def items(self, path: str) -> list[Json]:
        """All pages of a list."""
        found: list[Json] = []
        cursor = ""
        while True:
            page = self.request("GET", f"{path}?limit=500{cursor}")
            if page is None:
                raise Failure(f"{self.url}{path} does not exist")
            found += page["items"]
            if not page["next_cursor"]:
                return found
            cursor = "&cursor=" + quote(page["next_cursor"], safe="")


def _problem(error: HTTPError) -> Json:
    try:
        return dict(json.loads(error.read()))
    except (OSError, TypeError, ValueError):
        return {}


def warning_text(header: str) -> str:
    """The text of a `Warning` header (RFC 7234 5.5), without the API's escapes."""

    def unescape(escape: re.Match[str]) -> str:
        if escape[1]:
            return chr(int(escape[1], 16))
        return " " if escape[2] in "nrt" else escape[2]

    match = re.fullmatch(r'\d{3} \S+ "(.*)"', header.strip())
    return re.sub(r"\\u\{([0-9a-f]{1,5})\}|\\(.)", unescape, match[1]) if match else header


class Resource:
    """One object of the API. Its state is a flat dictionary of REST fields."""

    collection: ClassVar[str]
    # Options that describe the object, and options that only say how to change it.
    options: ClassVar[Json]
    controls: ClassVar[Json] = {}
    # Fields that a creation needs, and fields that cannot change afterwards.
    required: ClassVar[tuple[str, ...]] = ()
    fixed: ClassVar[tuple[str, ...]] = ()

    def __init__(self, module: AnsibleModule) -> None:
        self.module = module
        self.params: Json = module.params
        for option, value in _load_params().items():
            # `params` has the number as text, which may not be the text that was written.
            if option in SECRETS and isinstance(value, (int, float)):
                raise Failure(f"{option}: YAML has not read the secret as text. Write it in quotes")
        for option in SECRETS:
            # The lookup `file` keeps a file's byte order mark.
            if (self.params.get(option) or "").startswith(BYTE_ORDER_MARK):
                self.params[option] = self.params[option].removeprefix(BYTE_ORDER_MARK)
                module.no_log_values.add(self.params[option])
        self.api = Api(self.params, module.warn)
        self.name: str = self.params["name"]
        if self.name in ("", ".", ".."):
            raise Failure(f"{self.name!r} is not a usable name")
        self.path = f"/{self.collection}/{quote(self.name, safe=':')}"
        # The entity tag of the object as it was last read or changed.
        self.etag: str | None = None
        self.wanted: Json = {}
        for option in self.options:
            field, value = option, self.params[option]
            if value is None:
                continue
            if self.params["state"] == "present":
                field, value = self._parse(option, value)
            self.wanted[field] = (value or None) if field in NULLABLE else value

    def _parse(self, option: str, given: Any) -> tuple[str, Any]:
        """The REST field of an option, and its value."""
        if option in ACCESS_LISTS:
            return option, access.entries(option, given)
        if option not in QUANTITIES:
            return option, given
        field, parse = QUANTITIES[option]
        value = parse(option, given)
        if warning := units.unit_warning(option, given, value):
            self.module.warn(warning)
        return field, value

    def read(self) -> Json | None:
        found: Json | None = self.api.request("GET", self.path)
        self.etag = (found or {}).get("etag")
        return found

    def change(self, method: str, path: str, body: Json | None = None) -> Any:
        """Changes the object unless somebody else has since it was read."""
        response = self.api.request(method, path, body, if_match(self.etag))
        self.etag = (response or {}).get("etag")
        return response

    def body(self, fields: Json) -> Json:
        """The request body that sets these fields."""
        return fields

    def create(self) -> None:
        self.api.request("POST", f"/{self.collection}", self.creation(self.wanted))

    def creation(self, fields: Json) -> Json:
        given = {field: value for field, value in fields.items() if value is not None}
        return {"name": self.name, **self.body(given)}

    def update(self, changes: Json, current: Json) -> None:
        self.change("PATCH", self.path, self.body(changes))

    def delete(self, current: Json) -> None:
        query = "&".join(f"{flag}=true" for flag in ("force", "purge") if self.params.get(flag))
        self.change("DELETE", self.path + (f"?{query}" if query else ""))

    def differs(self, field: str, current: Json) -> bool:
        return bool(self.wanted[field] != current.get(field))

    def changes(self, current: Json) -> Json:
        """The wanted fields that an update must send."""
        return {key: value for key, value in self.wanted.items() if self.differs(key, current)}

    def check_creation(self) -> None:
        """Refuses a creation that must not be made. It runs in check mode too."""
        for option in self.required:
            if self.params[option] is None:
                raise Failure(f"{option} is required to create {self.name}")
        # A template that prints nothing gives null, which `params` shows as left out.
        for option, value in _load_params().items():
            if option in ACCESS_LISTS and value is None:
                access.entries(option, value)

    def check(self, changes: Json, current: Json) -> None:
        """Refuses changes that must not be made. It runs in check mode too."""
        for field in self.fixed:
            if field in changes:
                raise Failure(
                    f"{field} of {self.name} is {current.get(field)!r}, and is fixed at creation"
                )

    def reconcile(self) -> Json:
        """Brings the object to the wanted state, and returns the module's result."""
        current = self.read()
        diff: Json = {"before": {}, "after": {}}
        identity = (current or {}).get("id")
        for remaining in reversed(range(COMPARISONS_MAX)):
            try:
                self._apply(current, diff)
                break
            except Changed:
                # The task's own request may be the cause, if its first response was lost.
                current = self.read()
                if not remaining or (current or {}).get("id", identity) != identity:
                    raise
        changed = any(diff.values())
        if changed and not self.module.check_mode:
            current = self.read()
        return {"changed": changed, "diff": diff, "resource": current}

    def _apply(self, current: Json | None, diff: Json) -> None:
        """Compares `current` with the wanted state, adds that to `diff`, and makes the change."""
        is_real = not self.module.check_mode
        if self.params["state"] == "absent":
            if current is not None:
                diff["before"] = {"name": self.name}
                if is_real:
                    self.delete(current)
        elif current is None:
            self.check_creation()
            diff["after"] = {"name": self.name, **self.wanted}
            if is_real:
                self.create()
        else:
            changes = self.changes(current)
            diff["before"] |= {key: current.get(key) for key in changes}
            diff["after"] |= changes
            self.check(changes, current)
            if changes and is_real:
                self.update(dict(changes), current)

    @classmethod
    def main(cls) -> None:
        options = {**COMMON_OPTIONS, **cls.options, **cls.controls}
        module = AnsibleModule(options, supports_check_mode=True)
        try:
            module.exit_json(**cls(module).reconcile())
        except (Failure, OSError) as error:
            module.fail_json(msg=str(error))
