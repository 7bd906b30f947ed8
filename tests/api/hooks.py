"""Keeps schemathesis from locking itself out, naming a host or a path, and reading whole disks."""

import schemathesis


@schemathesis.hook
def before_call(context, case, kwargs):
    """Runs before each request, in every phase."""
    if case.path.endswith("/webhook"):
        raise RuntimeError("the webhook must be disabled in schemathesis.toml")
    if case.path == "/api/v1/backup-targets" and case.method.upper() != "GET":
        raise RuntimeError("adding a backup target must be disabled in schemathesis.toml")
    if case.path.startswith("/api/v1/destinations/") and case.method.upper() in ("PUT", "POST"):
        raise RuntimeError("setting or testing a destination must be disabled in schemathesis.toml")
    # The run's own token is listed by GET /tokens, so the run would try to revoke it.
    if case.path == "/api/v1/tokens/{name}" and (case.path_parameters or {}).get("name") == "dev":
        case.path_parameters["name"] = "not-dev"
    # A generated tag is malformed or stale. test_conditions.py tests these headers.
    for name in ("If-Match", "If-None-Match"):
        (case.headers or {}).pop(name, None)
    # An image has its disk's size, which may be 1 EiB.
    if case.path.endswith("/{snapshot}/image"):
        case.headers = {**(case.headers or {}), "Range": "bytes=0-511"}
