"""How the modules read their options. They run in this process, against a stand-in for the API."""

import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.testing import patch_module_args
from plugins.modules.access_key import AccessKey
from plugins.modules.backup_schedule import BackupSchedule
from plugins.modules.bucket import Bucket
from plugins.modules.disk import Disk
from plugins.modules.share import Share
from plugins.modules.snapshot_schedule import SnapshotSchedule
from plugins.modules.tenant import Tenant

GIB, DAY = 1 << 30, 86400
DISK = {"name": "db", "size": "1G"}
SCHEDULE = {"name": "disk:db", "target": "offsite", "every": "1d"}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.is_stale():
            return self.reply(412, {"code": "changed", "detail": "it was changed"})
        found = self.server.objects.get(self.path.removeprefix("/api/v1").partition("?")[0])
        self.server.objects |= self.server.after_read
        return self.reply(*((404, {"code": "not_found"}) if found is None else (200, found)))

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"] or 0)) or "null")
        if self.is_stale():
            return self.reply(412, {"code": "changed", "detail": "it was changed"})
        self.server.sent.append(body)
        self.server.tags.append(self.headers["If-Match"])
        return self.reply(200, {"id": "NEW", "secret": "new secret"}, self.server.warning_headers)

    do_PUT = do_PATCH = do_DELETE = do_POST

    def is_stale(self):
        tags = [found.get("etag") for found in self.server.objects.values()]
        return self.headers["If-Match"] not in (None, *tags)

    def reply(self, status, body, warnings=()):
        self.send_response(status)
        for warning in warnings:
            self.send_header("Warning", warning)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


class Api(HTTPServer):
    """Answers a GET from `objects`, and records the other requests' bodies in `sent`."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        empty = {"items": [], "next_cursor": None}
        self.objects = {"/whoami": {}, "/keys": empty, "/backup-schedules": empty}
        self.sent, self.warning_headers, self.warnings = [], [], []
        # The `If-Match` of each of `sent`, and what somebody else changes after the first GET.
        self.tags, self.after_read = [], {}

    def run(self, module, **options):
        """Returns the module's error message, or an empty string."""
        url = f"http://127.0.0.1:{self.server_port}"
        arguments = {"api_url": url, "api_token": "a-token", **options}
        with patch_module_args(arguments), pytest.raises(SystemExit) as ended:
            module.main()
        return ended.value.code


@pytest.fixture
def api(monkeypatch):
    def end(_, msg="", **result):
        raise SystemExit(msg)

    with Api() as server:
        monkeypatch.setattr(AnsibleModule, "exit_json", end)
        monkeypatch.setattr(AnsibleModule, "fail_json", end)
        monkeypatch.setattr(AnsibleModule, "warn", lambda _, text: server.warnings.append(text))
        monkeypatch.setattr(AnsibleModule, "log", lambda *_, **__: None)
        # Loading the system's certificates would take most of the time.
        monkeypatch.setattr("ansible.module_utils.urls.make_context", lambda **_: None)
        threading.Thread(target=server.serve_forever, args=(0.005,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize(
    ("module", "options", "field", "value"),
    [
        (Disk, DISK | {"size": "10G"}, "size_bytes", 10 * GIB),
        (Disk, DISK | {"size": " 1.5 tib "}, "size_bytes", 1536 * GIB),
        (Disk, DISK | {"size": GIB}, "size_bytes", GIB),
        (Disk, DISK | {"size": "1.1K"}, "size_bytes", 1536),
        (Disk, DISK | {"size": "1.1K", "block_size": 4096}, "size_bytes", 4096),
        (Disk, DISK | {"max_bandwidth": "2 MB/s"}, "qos", {"max_bytes_per_second": 2 << 20}),
        (Disk, DISK | {"max_bandwidth": "unlimited"}, "qos", None),
        (Disk, DISK | {"ip_ranges": "::1, ::2"}, "access", {"ip_ranges": ["::1", "::2"]}),
        (Disk, DISK | {"initiators": "Any"}, "access", {"initiators": ["any"]}),
        (Tenant, {"name": "acme", "quota": "2Gi"}, "quota_bytes", 2 * GIB),
        (BackupSchedule, SCHEDULE | {"keep_within": "2w"}, "keep_within_seconds", 14 * DAY),
        (BackupSchedule, SCHEDULE | {"keep_within": "24h30m"}, "keep_within_seconds", 88_200),
        (BackupSchedule, SCHEDULE | {"every": "15m"}, "every_seconds", 900),
        (BackupSchedule, SCHEDULE | {"keep_within": "6mo"}, "keep_within_seconds", 180 * DAY),
        (BackupSchedule, SCHEDULE | {"keep_within": 0}, "keep_within_seconds", None),
        (BackupSchedule, SCHEDULE | {"every": "1h 30Min"}, "every_seconds", 5400),
        (BackupSchedule, SCHEDULE | {"every": ".5d"}, "every_seconds", DAY // 2),
        (BackupSchedule, SCHEDULE | {"at": "22:30"}, "at_seconds", 81000),
        (BackupSchedule, SCHEDULE | {"at": "02:30"}, "at_seconds", 9000),
        (BackupSchedule, SCHEDULE | {"at": "2h"}, "at_seconds", 7200),
        (BackupSchedule, SCHEDULE | {"at": 0}, "at_seconds", 0),
    ],
)
def test_values_are_read_as_on_the_command_line(api, module, options, field, value):
    assert api.run(module, **options) == ""
    assert api.sent[0].get(field) == value and api.warnings == []


@pytest.mark.parametrize(
    ("module", "options", "cause"),
    [
        (BackupSchedule, SCHEDULE | {"keep_within": 30}, "keep_within: 30 has no unit"),
        (BackupSchedule, SCHEDULE | {"keep_within": "6M"}, "mo for months"),
        (BackupSchedule, SCHEDULE | {"keep_within": "6m"}, "6mo for months"),
        (BackupSchedule, SCHEDULE | {"keep_within": "1d6m"}, "6mo for months"),
        (BackupSchedule, SCHEDULE | {"keep_within": "2y5m7d"}, "5mo for months"),
        (BackupSchedule, SCHEDULE | {"every": "1y6m"}, "6mo for months"),
        (BackupSchedule, SCHEDULE | {"every": "1h30"}, "is not a time such as"),
        (BackupSchedule, SCHEDULE | {"every": "1500ms"}, "whole number of seconds"),
        (BackupSchedule, SCHEDULE | {"at": 1350}, "Write the time in quotes"),
        (BackupSchedule, SCHEDULE | {"at": "24:00"}, '"00:00" to "23:59"'),
        (SnapshotSchedule, {"name": "db", "every": "1h", "keep": 7}, "keep: 7 has no unit"),
        (SnapshotSchedule, {"name": "db", "every": 1.5, "keep": "7d"}, "every: 1.5 has no unit"),
        (Tenant, {"name": "acme", "quota": 0.5}, "Add a unit"),
        (Tenant, {"name": "acme", "quota": ""}, "is not a size"),
        (Disk, DISK | {"size": "1,5G"}, "is not a size"),
        (Disk, DISK | {"max_bandwidth": "1G/h"}, "is not a rate"),
        (Disk, DISK | {"chap_user": "ann", "chap_secret": 5744368105847}, "Write it in quotes"),
        (Disk, DISK | {"api_token": 1.5}, "api_token: YAML has not read the secret as text"),
        (Share, DISK | {"exports": []}, "write [{clients: any}]"),
        (Share, DISK | {"exports": None}, "exports is empty"),
        (Share, DISK | {"exports": [{"clients": " "}]}, "clients is empty"),
        (Disk, DISK | {"ip_ranges": ["any", "::1"]}, "cannot stand beside"),
    ],
)
def test_a_value_is_never_guessed(api, module, options, cause):
    assert cause in api.run(module, **options)
    assert api.sent == []


@pytest.mark.parametrize("empty", [[], "", [""], [" ", None], None])
def test_an_empty_list_never_means_everybody(api, tmp_path, empty):
    key = {"name": "app", "secret_file": str(tmp_path / "key")}
    for module, options, name in [
        (Disk, DISK, "ip_ranges"),
        (Disk, DISK, "initiators"),
        (AccessKey, key, "buckets"),
    ]:
        assert f"{name} is empty" in api.run(module, **options, **{name: empty})
        assert api.run(module, **options, **{name: empty}, state="absent") == ""
    assert api.sent == []


def test_any_allows_all_buckets_unless_one_has_that_name(api, tmp_path):
    api.run(AccessKey, name="all", buckets=["any"], secret_file=str(tmp_path / "all"))
    api.objects["/buckets/any"] = {"name": "any"}
    api.run(AccessKey, name="one", buckets=["any"], secret_file=str(tmp_path / "one"))
    assert api.sent == [{"name": "all"}, {"name": "one", "buckets": ["any"]}]


def test_a_small_size_without_a_unit_gets_a_warning(api):
    assert api.run(Tenant, name="acme", quota=100) == ""
    assert api.warnings == ["quota: 100 means 100 bytes. Add a unit, such as GiB"]


def test_a_grown_disk_is_not_shrunk(api):
    api.objects["/disks/db"] = {"size_bytes": 3 * GIB, "block_size": 512}
    assert "set size: 3GiB" in api.run(Disk, **DISK)
    assert api.run(Disk, **DISK, keep_larger=True) == "" and api.sent == []


def test_an_export_stays_read_only_unless_the_task_says_otherwise(api):
    export = {"clients": "10.0.0.0/24", "read_only": True, "squash": "all"}
    api.objects["/disks/db"] = {"access": {"exports": [export]}}
    same, new = {"clients": "10.0.0.0/24"}, {"clients": "10.0.1.0/24"}
    for exports in ([same], [same, new], [same | {"read_only": False}]):
        assert api.run(Share, name="db", exports=exports) == ""
    assert [body["access"]["exports"] for body in api.sent] == [
        [export, new | {"read_only": False}],
        [export | {"read_only": False}],
    ]


def test_check_mode_refuses_a_new_retention_below_one_interval(api):
    short = SCHEDULE | {"keep_within": "6min", "_ansible_check_mode": True}
    assert "at least one interval" in api.run(BackupSchedule, **short)
    assert api.run(BackupSchedule, **short, keep_last=3) == ""
    stored = {"target": "old", "every_seconds": DAY, "keep_within_seconds": 360}
    item = {"kind": "disk", "name": "db", "schedule": stored}
    api.objects["/backup-schedules"] = {"items": [item], "next_cursor": None}
    assert api.run(BackupSchedule, **short) == ""
    assert "at least one interval" in api.run(BackupSchedule, **short | {"every": "2d"})


def test_any_is_sent_with_the_removal_of_chap(api):
    access = {"chap_user": "host", "ip_ranges": [], "initiators": []}
    api.objects["/disks/db"] = {"closed": False, "block_size": 512, "access": access}
    assert api.run(Disk, name="db", chap_user="", ip_ranges=["any"]) == ""
    assert api.sent == [{"access": {"chap": None, "ip_ranges": ["any"]}}]


def test_any_is_no_range_of_a_disk_that_is_open(api):
    access = {"ip_ranges": ["any"], "initiators": []}
    api.objects["/disks/db"] = {"closed": False, "block_size": 512, "access": access}
    assert api.run(Disk, name="db", ip_ranges=["any"], initiators=["any"]) == ""
    assert api.sent == []


def test_an_export_keeps_its_source_ports_unless_the_task_names_them(api):
    stored = {"clients": "*", "read_only": False, "squash": "none", "insecure": True}
    api.objects["/disks/files"] = {"kind": "share", "access": {"exports": [stored]}}
    for export in ({}, {"insecure": True}, {"insecure": False}):
        assert api.run(Share, name="files", exports=[{"clients": "any", **export}]) == ""
    assert api.sent == [{"access": {"exports": [stored | {"insecure": False}]}}]


def test_a_task_does_not_pass_an_unfinished_restore_off_as_the_disk(api):
    api.objects["/disks/db"] = {"block_size": 512, "description": "INCOMPLETE: its restore"}
    assert "has not finished" in api.run(Disk, name="db", description="Orders")
    assert api.sent == []


def test_keep_access_goes_only_with_another_tenant(api):
    api.objects["/disks/db"] = {"block_size": 512, "tenant": "acme"}
    for options in ({"tenant": "acme", "protected": True}, {"tenant": ""}):
        assert api.run(Disk, name="db", keep_access=True, **options) == ""
    assert api.sent == [{"protected": True}, {"tenant": None, "keep_access": True}]


def test_another_tenant_needs_other_rules_and_then_gets_all_of_the_task(api):
    access = {"ip_ranges": ["::1/128"], "chap_user": "ann"}
    api.objects["/disks/db"] = {"closed": False, "block_size": 512, "access": access}
    task = {"name": "db", "tenant": "acme", "chap_user": "ann", "chap_secret": "a secret"}
    assert "keep_access: true" in api.run(Disk, **task, ip_ranges="::1", _ansible_check_mode=True)
    assert api.run(Disk, **task, ip_ranges="::2") == ""
    assert api.run(Disk, **task, drop_access=True) == ""
    chap = {"chap": {"user": "ann", "secret": "a secret"}}
    assert api.sent == [
        {"tenant": "acme", "access": {"ip_ranges": ["::2"], **chap}},
        {"tenant": "acme", "access": chap, "drop_access": True},
    ]


def test_files_may_have_a_byte_order_mark(api, tmp_path):
    token, key = tmp_path / "token", tmp_path / "key.json"
    token.write_text("a-token\r\n", "utf-8-sig")
    key.write_text('{"id": "OLD", "secret": "old secret"}', "utf-8-sig")
    api.objects["/keys"] = {"items": [{"id": "OLD", "name": "app"}], "next_cursor": None}
    assert api.run(AccessKey, name="app", api_token_file=str(token), secret_file=str(key)) == ""
    # The lookup `file` keeps the mark.
    secret = "\ufeffchap-secret-0451"
    options = {"api_token": "\ufeffa-token", "chap_user": "ann", "chap_secret": secret}
    assert api.run(Disk, **DISK, **options, nvme_secret="\ufeffDHHC-1:00:a:") == ""
    chap = {"user": "ann", "secret": secret[1:]}
    assert [body["access"] for body in api.sent] == [{"chap": chap, "nvme_secret": "DHHC-1:00:a:"}]
    assert api.warnings == []


def test_an_export_keeps_its_demand_for_tls_unless_the_task_names_another(api):
    stored = {"clients": "*", "read_only": False, "tls": "mutual", "hosts": ["a"]}
    api.objects["/disks/files"] = {"kind": "share", "access": {"exports": [stored]}}
    for export in ({"read_only": True}, {"tls": "required"}, {"tls": "mutual"}):
        assert api.run(Share, name="files", exports=[{"clients": "any", **export}]) == ""
    weaker = {"clients": "*", "read_only": False, "tls": "required"}
    assert [one["access"]["exports"] for one in api.sent] == [
        [stored | {"read_only": True}],
        [weaker],
    ]
    assert "is empty" in api.run(Share, name="files", exports=[{"clients": "any", "hosts": []}])


def test_the_warnings_of_the_api_are_passed_on(api):
    api.warning_headers = [r'299 - "disk \"db\" is open, caf\u{e9}"', '299 - "second"']
    api.run(Disk, **DISK)
    assert api.warnings == ['disk "db" is open, café', "second"]


def test_no_secret_file_is_overwritten(api, tmp_path):
    path, old = tmp_path / "key.json", '{"id": "OLD", "secret": "old secret"}'
    task = {"name": "app", "secret_file": str(path)}
    path.write_text("v1-0123 a master key")
    assert "holds no key" in api.run(AccessKey, **task)
    path.write_text(old)
    api.objects["/keys"] = {"items": [{"id": "OLD", "name": "other"}], "next_cursor": None}
    for is_check in (True, False):
        assert "the key other" in api.run(AccessKey, **task, _ansible_check_mode=is_check)
    assert api.sent == [] and path.read_text() == old

    # The key is not in this cluster, but may be in another.
    api.objects["/keys"]["items"] = []
    assert api.run(AccessKey, **task) == ""
    assert json.loads(path.read_text())["id"] == "NEW"
    assert (tmp_path / "key.json.1~").read_text() == old


def test_a_disk_that_grows_during_the_task_is_not_shrunk(api):
    disk = {"id": 1, "block_size": 512}
    api.objects["/disks/db"] = disk | {"size_bytes": GIB // 2, "etag": '"small"'}
    api.after_read["/disks/db"] = disk | {"size_bytes": 3 * GIB, "etag": '"grown"'}
    assert "set size: 3GiB" in api.run(Disk, **DISK)
    assert api.sent == []


def test_an_export_keeps_what_somebody_changes_during_the_task(api):
    def share(tag, read_only):
        exports = [{"clients": "*", "read_only": read_only, "squash": "root"}]
        return {"id": 1, "kind": "share", "etag": tag, "access": {"exports": exports}}

    api.objects["/disks/files"] = share('"writable"', False)
    api.after_read["/disks/files"] = share('"read-only"', True)
    assert api.run(Share, name="files", exports=[{"clients": "any", "squash": "all"}]) == ""
    exports = [{"clients": "*", "read_only": True, "squash": "all"}]
    assert (api.sent, api.tags) == ([{"access": {"exports": exports}}], ['"read-only"'])


@pytest.mark.parametrize(
    ("module", "path", "options", "tag"),
    [
        (Disk, "/disks/db", {"state": "absent"}, '"first"'),
        (Disk, "/disks/db", {"protected": True}, '"first"'),
        (Bucket, "/buckets/db", {"quota": "1G"}, '"first"'),
        (Bucket, "/buckets/db", {"versioning": True}, '"settings"'),
        (Bucket, "/buckets/db", {"protected": True}, '"disk"'),
    ],
)
def test_a_task_leaves_alone_what_takes_the_name_while_it_runs(api, module, path, options, tag):
    api.objects |= {"/buckets/db/settings": {"etag": '"settings"'}, "/disks/db": {"etag": '"disk"'}}
    api.objects[path] = {"id": 1, "etag": '"first"'}
    assert api.run(module, name="db", **options) == ""
    assert api.tags == [tag]
    api.after_read[path] = {"id": 2, "etag": '"second"'}
    assert "it was changed (412)" in api.run(module, name="db", **options)
    assert api.tags == [tag]
