"""Cinder's own scheduler and volume service in this process, with the driver as their backend.

They talk over oslo.messaging's in-memory transport, and keep their state in SQLite. Requests go
through the class that Cinder's HTTP API calls.
"""

from cinder import monkey_patch, objects

# As cinder-volume does, before the rest of Cinder is imported.
monkey_patch.patch()
objects.register_all()

import contextlib
import time
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

from cinder import context, exception, rpc, service
from cinder.db import migration
from cinder.volume import api, qos_specs, volume_types
from oslo_config import cfg

# Long enough for a debug build on a busy machine. Nothing waits this long when it passes.
TIMEOUT_SECONDS = 120

CONFIGURATION = """
[DEFAULT]
host = controller
auth_strategy = noauth
transport_url = fake:/
state_path = {folder}
enabled_backends = hedgerow
quota_volumes = -1
quota_gigabytes = -1
scheduler_driver_init_wait_time = 1

[database]
connection = sqlite:///{folder}/cinder.sqlite
sqlite_synchronous = false

[oslo_concurrency]
lock_path = {folder}

[hedgerow]
volume_driver = hedgerow_cinder.driver.HedgerowDriver
volume_backend_name = hedgerow
hedgerow_api_urls = {urls}
hedgerow_token = {token}
hedgerow_retry_seconds = {retry_seconds}
"""


def wait(condition: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"waiting for {what}"
        time.sleep(0.1)


def settled(resource: Any) -> Any:
    """A volume or snapshot, once no operation on it is under way."""

    def is_settled() -> bool:
        resource.refresh()
        return resource.status.startswith("error") or not resource.status.endswith("ing")

    wait(is_settled, f"the end of an operation on {resource.id}")
    return resource


class Cloud:
    """There can be one in a process."""

    def __init__(self, folder: Path, urls: list[str], token: str) -> None:
        path = folder / "cinder.conf"
        values = {"urls": ",".join(urls), "token": token, "retry_seconds": TIMEOUT_SECONDS}
        path.write_text(CONFIGURATION.format(folder=folder, **values))
        cfg.CONF(["--config-file", str(path)], project="cinder", default_config_dirs=[])
        migration.db_sync()
        rpc.init(cfg.CONF)
        self.context = context.RequestContext(uuid.uuid4().hex, uuid.uuid4().hex, is_admin=True)
        self.context.roles = ["admin", "member", "reader"]
        self.scheduler = self._start("cinder-scheduler", host="controller")
        self.manager = self._start(
            "cinder-volume", host="controller@hedgerow", service_name="hedgerow", coordination=True
        )
        assert self.manager.driver.initialized
        wait(self.pools, "the scheduler to learn of the backend")
        self.api = api.API()

    def _start(self, binary: str, **options: Any) -> Any:
        started = service.Service.create(binary=binary, periodic_interval=0, **options)
        started.start()
        return started.manager

    def set_retry_seconds(self, seconds: int) -> None:
        cfg.CONF.set_override("hedgerow_retry_seconds", seconds, group="hedgerow")
        self.manager.driver.do_setup(self.context)

    def pools(self) -> Any:
        return self.scheduler.get_pools(self.context)

    def volume_type(self, specs: dict[str, str], qos: dict[str, str] | None = None) -> Any:
        name = uuid.uuid4().hex
        specs = specs | {"volume_backend_name": "hedgerow"}
        type_id = volume_types.create(self.context, name, specs)["id"]
        if qos:
            created = qos_specs.create(self.context, name, {"consumer": "back-end"} | qos)
            qos_specs.associate_qos_with_type(self.context, created.id, type_id)
        return objects.VolumeType.get_by_id(self.context, type_id)

    def create(self, size: int = 1, status: str = "available", **origin: Any) -> Any:
        volume = settled(self.api.create(self.context, size, "", "", **origin))
        assert volume.status == status
        return volume

    def snapshot(self, volume: Any) -> Any:
        volume.refresh()
        snapshot = settled(self.api.create_snapshot_force(self.context, volume, "", ""))
        assert snapshot.status == "available"
        return snapshot

    def retype(self, volume: Any, volume_type: Any) -> bool:
        self.api.retype(self.context, volume, volume_type.id, "never")
        return bool(settled(volume).volume_type_id == volume_type.id)

    def attach(self, volume: Any, initiator: str, multipath: bool = False) -> Any:
        volume.refresh()
        host = initiator.split(":")[-1]
        connector = {"initiator": initiator, "host": host, "multipath": multipath}
        attachment = self.api.attachment_create(self.context, volume, None, connector)
        attachment.update({"attach_status": "attached"})
        attachment.save()
        volume.update({"status": "in-use", "attach_status": "attached"})
        volume.save()
        return attachment

    def detach(self, attachment: Any) -> None:
        current = objects.VolumeAttachment.get_by_id(self.context, attachment.id)
        self.api.attachment_delete(self.context, current)

    def delete(self, resource: Any) -> None:
        resource.refresh()
        if isinstance(resource, objects.Snapshot):
            self.api.delete_snapshot(self.context, resource)
        else:
            self.api.delete(self.context, resource)
        with contextlib.suppress(exception.NotFound):
            raise AssertionError(f"{resource.id} is {settled(resource).status}")
