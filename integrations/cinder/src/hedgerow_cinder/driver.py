"""`HedgerowDriver`: Cinder volumes as Hedgerow disks, attached over iSCSI.

Invariants: a disk is named after its volume's id, so a repeated request finds what an earlier one
made; from its creation a disk needs its own CHAP secret, and admits only attached initiators; all
hosts of a disk that is not clustered get the same portals, because one node serves it at a time.
"""

import contextlib
import hashlib
import secrets
import time
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import SplitResult, quote, urlsplit

from cinder import coordination, exception, interface, objects
from cinder.volume import configuration, driver, volume_types
from oslo_config import cfg
from oslo_log import log

from hedgerow_cinder import policy
from hedgerow_cinder.client import PAUSE_SECONDS, ApiError, Client, Json

LOG = log.getLogger(__name__)

GIB = 1 << 30
# The API refuses an empty list beside CHAP, so a detached disk lists a name that nobody has.
NOBODY = "iqn.2026-11.io.hedgerow:detached-"
# Followed by a volume's id; held while its list of initiators is changed.
LOCK = "hedgerow-"
# The most portals that a multipath host logs in at. It never adds one later, hence a spare.
PATHS_MAX = 4

OPTIONS = [
    cfg.ListOpt("hedgerow_api_urls", default=[], help="URLs of nodes: https://node-1:7480."),
    cfg.StrOpt("hedgerow_token", secret=True, help="A token with the role operator."),
    cfg.StrOpt("hedgerow_ca_file", help="The cluster's ca.pem; by default the system's CAs."),
    cfg.IntOpt(
        "hedgerow_retry_seconds",
        default=30,
        min=0,
        help="How long a request is repeated while the cluster cannot answer.",
    ),
    cfg.IntOpt(
        "hedgerow_capacity_copies",
        default=3,
        min=1,
        help="The cluster's raw capacity is reported divided by this number of copies.",
    ),
]
cfg.CONF.register_opts(OPTIONS, group=configuration.SHARED_CONF_GROUP)


@contextlib.contextmanager
def _reported(*expected_codes: str) -> Iterator[None]:
    """Raises failures as Cinder's exceptions, and ignores API errors with the given codes."""
    try:
        yield
    except policy.SpecError as error:
        raise exception.InvalidVolumeType(reason=str(error)) from error
    except ApiError as error:
        if error.code not in expected_codes:
            raise exception.VolumeBackendAPIException(data=f"Hedgerow: {error}") from error


def disk_name(volume: objects.Volume) -> str:
    """`name_id` follows the data when Cinder migrates a volume."""
    return f"volume-{volume.name_id}"


def _path(volume: objects.Volume) -> str:
    return f"/disks/{disk_name(volume)}"


def _snapshot_name(snapshot: objects.Snapshot) -> str:
    return f"snapshot-{snapshot.id}"


def _masked(initiators: set[str]) -> Json:
    return {"initiators": sorted(initiators) or [NOBODY + secrets.token_hex(16)]}


def _admitted(disk: Json) -> set[str]:
    return {name for name in disk["access"]["initiators"] if not name.startswith(NOBODY)}


def _initiator(connector: Json | None) -> str:
    """iSCSI names are compared in lower case (RFC 3722)."""
    return str((connector or {}).get("initiator", "")).lower()


def _requested(type_id: str) -> Json:
    extra_specs = volume_types.get_volume_type_extra_specs(type_id)
    qos_specs = volume_types.get_volume_type_qos_specs(type_id)["qos_specs"]
    return policy.requested(extra_specs, qos_specs)


def _rank(url: str) -> bytes:
    """A rendezvous hash, so that two attachments that do not see each other yet agree."""
    return hashlib.sha256(url.encode()).digest()


def _choose_url(volume: objects.Volume, disk: Json, paths: list[Json]) -> str:
    """The portal that the volume's hosts use, or else a pair's, or else one that its name picks."""
    urls: list[str] = [url for url in disk["urls"] if url.startswith("iscsi://")]
    if not urls:
        raise ApiError("unavailable", f"no node that is up exports {disk['name']} over iSCSI")
    # Multipath hosts move a disk, and then the portal that they were given refuses I/O.
    standby = {path["address"] for path in paths if path["state"] == "standby"}
    used = {(one.connection_info or {}).get("target_portal") for one in volume.volume_attachment}
    pairs = {path["address"] for path in paths if len(path["nodes"]) > 1}

    def preference(url: str) -> tuple[bool, bool, bool, bytes]:
        portal = urlsplit(url).netloc
        return portal not in standby, portal in used, portal in pairs, _rank(url)

    return max(urls, key=preference)


def _portals(first: SplitResult, paths: list[Json]) -> list[str]:
    """The portals of a multipath host. os-brick passes over those that are down."""
    others = [path for path in paths if path["address"] != first.netloc]
    others.sort(
        key=lambda path: (
            path["state"] != "unavailable",
            _rank(first._replace(netloc=path["address"]).geturl()),
        ),
        reverse=True,
    )
    return [first.netloc, *(path["address"] for path in others)][:PATHS_MAX]


@interface.volumedriver
class HedgerowDriver(driver.ISCSIDriver):
    """The driver that `volume_driver` names."""

    VERSION = "1.0.0"
    # It keeps no state, and its one lock is Cinder's distributed lock.
    SUPPORTS_ACTIVE_ACTIVE = True

    _api: Client

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.configuration.append_config_values(OPTIONS)

    @staticmethod
    def get_driver_options() -> list[cfg.Opt]:
        return OPTIONS

    @classmethod
    def clean_volume_file_locks(cls, volume_id: str) -> None:
        coordination.synchronized_remove(LOCK + volume_id)

    def do_setup(self, context: Any) -> None:
        options = self.configuration
        for name in ("hedgerow_api_urls", "hedgerow_token"):
            if not options.safe_get(name):
                raise exception.InvalidInput(reason=f"{name} is not set")
        try:
            self._api = Client(
                options.hedgerow_api_urls,
                options.hedgerow_token,
                options.hedgerow_ca_file,
                options.hedgerow_retry_seconds,
            )
        except ValueError as error:
            raise exception.InvalidInput(reason=f"Hedgerow: {error}") from error
        except OSError as error:
            reason = f"hedgerow_ca_file {options.hedgerow_ca_file}: {error}"
            raise exception.InvalidInput(reason=reason) from error

    @_reported()
    def check_for_setup_error(self) -> None:
        role = self._api.request("GET", "/whoami")["role"]
        if role not in ("operator", "admin"):
            reason = f"hedgerow_token has the role {role}, and needs the role operator"
            raise exception.InvalidInput(reason=reason)

    def _init_vendor_properties(self) -> tuple[Json, str]:
        properties: Json = {}
        for name, spec in policy.SPECS.items():
            title = name.replace("_", " ").capitalize()
            self._set_property(properties, policy.PREFIX + name, title, spec.description, spec.kind)
        return properties, "hedgerow"

    def _update_volume_stats(self) -> None:
        """Reports a cluster that cannot answer as down and full, so the scheduler avoids it."""
        options = self.configuration
        try:
            status = self._api.request("GET", "/status")
        except ApiError as error:
            LOG.error("Hedgerow's capacity is unknown: %s", error)
            status = {}
        unit = GIB * options.hedgerow_capacity_copies
        self._stats = {
            "volume_backend_name": options.safe_get("volume_backend_name") or "hedgerow",
            "vendor_name": "Hedgerow",
            "driver_version": self.VERSION,
            "storage_protocol": "iSCSI",
            "backend_state": "up" if status else "down",
            "total_capacity_gb": round(status.get("capacity_bytes", 0) / unit, 2),
            "free_capacity_gb": round((status.get("available_bytes") or 0) / unit, 2),
            "reserved_percentage": options.reserved_percentage,
            "max_over_subscription_ratio": options.max_over_subscription_ratio,
            "thin_provisioning_support": True,
            "thick_provisioning_support": False,
            # Cinder would skip zeros also when it re-images a volume, and keep old data there.
            "sparse_copy_volume": False,
            "shared_targets": False,
            "QoS_support": True,
            "multiattach": True,
            "online_extend_support": True,
        }

    @_reported()
    def create_volume(self, volume: objects.Volume) -> Json:
        fields = _requested(volume.volume_type_id)
        if volume.multiattach:
            # Every portal then serves it, so its hosts fail over independently of each other.
            return self._create("/disks", volume, fields | {"clustered": True})
        return self._create("/disks", volume, fields)

    @_reported()
    def create_volume_from_snapshot(
        self, volume: objects.Volume, snapshot: objects.Snapshot
    ) -> Json:
        return self._clone(volume, snapshot.volume, {"snapshot": _snapshot_name(snapshot)})

    @_reported()
    def create_cloned_volume(self, volume: objects.Volume, src_vref: objects.Volume) -> Json:
        return self._clone(volume, src_vref, {})

    def _clone(self, volume: objects.Volume, source: objects.Volume, origin: Json) -> Json:
        fields, conflicts = self._adapt(source, volume.volume_type_id)
        if conflicts:
            raise policy.SpecError(f"a clone keeps its source's format: {'; '.join(conflicts)}")
        return self._create(f"{_path(source)}/clones", volume, fields | origin)

    def _adapt(self, volume: objects.Volume, type_id: str) -> tuple[Json, list[str]]:
        """The fields that give a volume's disk, or its clone, a type; and what cannot change."""
        fields = _requested(type_id)
        service_class = None
        if "class" in fields:
            service_class = self._api.request("GET", f"/classes/{quote(fields['class'], safe='')}")
        fields, fixed = policy.complete(fields, service_class)
        disk = self._api.request("GET", _path(volume))
        return fields, policy.conflicts(fixed, disk)

    def _create(self, path: str, volume: objects.Volume, fields: Json) -> Json:
        user, secret = disk_name(volume), secrets.token_hex(16)
        access = _masked(set()) | {"chap": {"user": user, "secret": secret}}
        size_bytes = volume.size * GIB
        disk = {
            "name": disk_name(volume),
            "size_bytes": size_bytes,
            "description": f"Cinder volume of the project {volume.project_id}",
            "access": access,
        }
        try:
            self._api.request("POST", path, fields | disk)
        except ApiError as error:
            if error.code != "exists":
                raise
            if self._api.request("GET", _path(volume))["size_bytes"] != size_bytes:
                raise
            # An earlier attempt made it, and Cinder never learned that attempt's secret.
            self._api.request("PATCH", _path(volume), {"access": access})
        return {"provider_auth": f"CHAP {user} {secret}"}

    @_reported("not_found")
    def delete_volume(self, volume: objects.Volume) -> None:
        """Moves the disk to the trash. A host or a hold leaves the volume as it is."""
        deadline = time.monotonic() + self.configuration.hedgerow_retry_seconds
        while True:
            try:
                self._api.request("DELETE", _path(volume))
                return
            except ApiError as error:
                if error.code not in ("force_required", "held"):
                    raise
                # A host may still be logging out, but a hold does not end by itself.
                if error.code == "held" or time.monotonic() >= deadline:
                    LOG.error("Hedgerow keeps %s: %s", disk_name(volume), error)
                    raise exception.VolumeIsBusy(volume_name=volume.name) from error
            time.sleep(PAUSE_SECONDS)

    @_reported()
    def extend_volume(self, volume: objects.Volume, new_size: int) -> None:
        self._api.request("POST", f"{_path(volume)}/resize", {"size_bytes": new_size * GIB})

    @_reported()
    def retype(
        self, context: Any, volume: objects.Volume, new_type: Any, diff: Any, host: Any
    ) -> bool:
        """False if the data must be copied. Otherwise the cluster moves it in the background."""
        fields, conflicts = self._adapt(volume, new_type["id"])
        if conflicts:
            LOG.warning("Retyping %s needs a migration: %s", volume.id, "; ".join(conflicts))
            return False
        self._api.request("PATCH", _path(volume), fields)
        return True

    @_reported("exists")
    def create_snapshot(self, snapshot: objects.Snapshot) -> None:
        body = {"name": _snapshot_name(snapshot)}
        self._api.request("POST", f"{_path(snapshot.volume)}/snapshots", body)

    @_reported("not_found")
    def delete_snapshot(self, snapshot: objects.Snapshot) -> None:
        path = f"{_path(snapshot.volume)}/snapshots/{_snapshot_name(snapshot)}"
        self._api.request("DELETE", path)

    def snapshot_revert_use_temp_snapshot(self) -> bool:
        """The cluster finishes a revert that it has begun, so none leaves a mixture to repair."""
        return False

    @_reported()
    def revert_to_snapshot(
        self, context: Any, volume: objects.Volume, snapshot: objects.Snapshot
    ) -> None:
        """The volume keeps its size, and reads as zeros beyond that of the snapshot."""
        path = _path(volume)
        deadline = time.monotonic() + self.configuration.hedgerow_retry_seconds
        while True:
            try:
                self._begin_revert(f"{path}/snapshots/{_snapshot_name(snapshot)}/revert")
                break
            except ApiError as error:
                # A host may still be logging out, or an attempt whose response was lost may run.
                if error.code != "in_use":
                    raise
                if time.monotonic() >= deadline and not self._api.request("GET", path)["reverting"]:
                    raise
            time.sleep(PAUSE_SECONDS)
        while (disk := self._api.request("GET", path))["reverting"]:
            time.sleep(PAUSE_SECONDS)
        if disk["size_bytes"] < volume.size * GIB:
            self.extend_volume(volume, volume.size)
        # A node that is down still lists its hosts, but Cinder reverts only a detached volume.
        if disk["refused_clients"]:
            self._api.request("POST", f"{path}/admit", {"all": True})

    def _begin_revert(self, route: str) -> None:
        """Without an undo snapshot: Cinder would not know of it, and it counts against a quota."""
        try:
            self._api.request("POST", f"{route}?undo=false", {})
        except ApiError as error:
            # A node of 1.0.0 refuses the query, and takes no such snapshot.
            if error.code != "malformed":
                raise
            self._api.request("POST", route, {})

    def create_export(self, context: Any, volume: objects.Volume, connector: Json) -> None:
        """A disk is exported for as long as it exists."""

    def ensure_export(self, context: Any, volume: objects.Volume) -> None:
        """See `create_export`."""

    def remove_export(self, context: Any, volume: objects.Volume) -> None:
        """See `create_export`."""

    @_reported()
    def initialize_connection(self, volume: objects.Volume, connector: Json) -> Json:
        if not volume.provider_auth:
            raise exception.InvalidVolume(reason="its creation did not finish; delete it")
        initiator = _initiator(connector)
        # The API reads the name `any` as every initiator.
        if not initiator.startswith(("iqn.", "eui.", "naa.")):
            raise exception.InvalidInput(reason=f"the initiator {initiator!r} is not an iSCSI name")
        with coordination.COORDINATOR.get_lock(LOCK + volume.id):
            disk = self._api.request("GET", _path(volume))
            paths = self._api.request("GET", f"{_path(volume)}/paths")["paths"]
            url = urlsplit(_choose_url(volume, disk, paths))
            self._admit(volume, disk, lambda admitted: admitted | {initiator})
        _, target, lun = url.path.split("/")
        method, user, secret = volume.provider_auth.split()
        data = {
            "volume_id": volume.id,
            "target_discovered": False,
            "target_portal": url.netloc,
            "target_iqn": target,
            "target_lun": int(lun),
            "auth_method": method,
            "auth_username": user,
            "auth_password": secret,
            "discard": True,
            "logical_block_size": str(disk["block_size"]),
            "physical_block_size": str(disk["block_size"]),
        }
        # Without the lists, os-brick discovers every portal through this one, and fails while it is
        # down. A host without multipath would try them in turn, and could end up at a standby.
        if connector.get("multipath"):
            portals = _portals(url, paths)
            data["target_portals"] = portals
            data["target_iqns"] = [target] * len(portals)
            data["target_luns"] = [int(lun)] * len(portals)
        return {"driver_volume_type": "iscsi", "data": data}

    @_reported("not_found")
    def terminate_connection(
        self, volume: objects.Volume, connector: Json | None, **kwargs: Any
    ) -> None:
        """Without a connector, detaches every host."""
        initiator = _initiator(connector)
        # Instances on one host share its session.
        users = [one for one in volume.volume_attachment if _initiator(one.connector) == initiator]
        if connector and len(users) > 1:
            return
        with coordination.COORDINATOR.get_lock(LOCK + volume.id):
            disk = self._api.request("GET", _path(volume))
            self._admit(volume, disk, lambda hosts: hosts - {initiator} if connector else set())

    def _admit(
        self, volume: objects.Volume, disk: Json, edit: Callable[[set[str]], set[str]]
    ) -> None:
        """Edits the hosts that `disk` admits. Another Cinder service may not share the lock."""
        self._api.update(_path(volume), disk, lambda now: {"access": _masked(edit(_admitted(now)))})
