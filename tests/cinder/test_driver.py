"""The driver in Cinder's services, against a running cluster. qemu-io stands for a compute host."""

import subprocess
from typing import Any

import pytest
from cinder import exception
from cinder.volume.configuration import Configuration
from cloud import TIMEOUT_SECONDS, Cloud, settled, wait
from hedgerow_cinder.client import ApiError, Client, Json
from hedgerow_cinder.driver import GIB, OPTIONS, HedgerowDriver, disk_name
from oslo_config import cfg
from relay import Relay

HOST_A, HOST_B = "iqn.2026-01.test:a", "iqn.2026-01.test:b"
MULTIATTACH = {"multiattach": "<is> True"}


def disk(admin: Client, volume: Any) -> Json:
    return admin.request("GET", f"/disks/{disk_name(volume)}")


def names(admin: Client) -> set[str]:
    return {one["name"] for one in admin.request("GET", "/disks?limit=500")["items"]}


def io(info: Json, initiator: str, command: str) -> bool:
    """Whether `initiator` logs in with an attachment's connection info, and `command` succeeds."""
    options = (
        f"driver=iscsi,transport=tcp,portal={info['target_portal']},target={info['target_iqn']},"
        f"lun={info['target_lun']},initiator-name={initiator},user={info['auth_username']},"
        "password-secret=chap"
    )
    secret = f"secret,id=chap,data={info['auth_password']}"
    line = ["qemu-io", "--object", secret, "--image-opts", options, "-c", command]
    return subprocess.run(line, timeout=120, check=False).returncode == 0


def use(cloud: Cloud, volume: Any, command: str) -> None:
    attachment = cloud.attach(volume, HOST_A)
    assert io(attachment.connection_info, HOST_A, command)
    cloud.detach(attachment)


def test_a_volume_is_written_snapshotted_cloned_extended_and_deleted(
    cloud: Cloud, admin: Client
) -> None:
    before = names(admin)
    volume = cloud.create()
    use(cloud, volume, "write -P 1 0 64k")
    snapshot = cloud.snapshot(volume)
    use(cloud, volume, "write -P 2 0 64k")
    restored = cloud.create(2, snapshot=snapshot)
    volume.refresh()
    clone = cloud.create(source_volume=volume)
    cloud.api.extend(cloud.context, settled(volume), 3)
    assert settled(volume).size == 3
    use(cloud, volume, f"write -P 3 {3 * GIB - 512} 512")

    cloud.delete(snapshot)
    assert f"snapshot-{snapshot.id}" not in str(
        admin.request("GET", f"/disks/{disk_name(volume)}/snapshots")
    )
    cloud.delete(volume)
    assert disk(admin, restored)["size_bytes"] == 2 * GIB
    use(cloud, restored, "read -P 1 0 64k")
    use(cloud, clone, "read -P 2 0 64k")
    cloud.delete(restored)
    cloud.delete(clone)
    wait(lambda: names(admin) == before, "the disks to go")


def test_a_revert_leaves_exactly_the_snapshot_also_after_an_extension_and_a_lost_response(
    cloud: Cloud, admin: Client, relays: list[Relay]
) -> None:
    volume = cloud.create()
    use(cloud, volume, "write -P 1 0 64k")
    snapshot = cloud.snapshot(volume)
    cloud.api.extend(cloud.context, settled(volume), 2)
    assert settled(volume).size == 2
    use(cloud, volume, "write -P 2 0 256k")
    use(cloud, volume, f"write -P 2 {GIB} 64k")

    relays[0].lose, relays[1].is_down = "POST", True
    cloud.api.revert_to_snapshot(cloud.context, settled(volume), snapshot)
    assert settled(volume).status == "available"
    assert relays[0].lose is None
    assert disk(admin, volume)["size_bytes"] == 2 * GIB
    assert disk(admin, volume)["snapshots"] == 1
    for command in ("read -P 1 0 64k", "read -P 0 64k 192k", f"read -P 0 {GIB} 64k"):
        use(cloud, volume, command)
    # Re-imaging from a snapshot copies into the volume, and must write its zeros too.
    assert not cloud.manager.driver.get_volume_stats()["sparse_copy_volume"]


def test_a_revert_works_through_an_older_node(cloud: Cloud, relays: list[Relay]) -> None:
    volume = cloud.create()
    snapshot = cloud.snapshot(volume)
    use(cloud, volume, "write -P 2 0 64k")
    relays[0].is_older = relays[1].is_older = True
    cloud.manager.driver.revert_to_snapshot(cloud.context, volume, snapshot)
    use(cloud, volume, "read -P 0 0 64k")


def test_only_attached_hosts_with_the_secret_log_in(cloud: Cloud, admin: Client) -> None:
    volume = cloud.create(volume_type=cloud.volume_type(MULTIATTACH))
    first, second = cloud.attach(volume, HOST_A), cloud.attach(volume, HOST_A)
    info = first.connection_info
    assert io(info, HOST_A, "length")
    assert not io(info, HOST_B, "length")
    assert not io(info | {"auth_password": "not-the-right-secret"}, HOST_A, "length")

    other = cloud.attach(volume, HOST_B)
    assert other.connection_info["target_portal"] == info["target_portal"]
    cloud.detach(first)
    assert disk(admin, volume)["access"]["initiators"] == [HOST_A, HOST_B]
    cloud.detach(second)
    assert disk(admin, volume)["access"]["initiators"] == [HOST_B]
    assert io(info, HOST_B, "length")
    cloud.detach(other)
    wait(lambda: not io(info, HOST_B, "length"), "the refusal")
    assert not io(info, HOST_A, "length")


def test_only_a_multipath_host_gets_the_list_of_portals(cloud: Cloud, admin: Client) -> None:
    volume = cloud.create(volume_type=cloud.volume_type(MULTIATTACH))
    assert disk(admin, volume)["policy"]["clustered"]
    assert "target_portals" not in cloud.attach(volume, HOST_A).connection_info
    info = cloud.attach(volume, HOST_B, multipath=True).connection_info
    paths = admin.request("GET", f"/disks/{disk_name(volume)}/paths")["paths"]
    assert sorted(info["target_portals"]) == sorted(path["address"] for path in paths)
    assert info["target_portals"][0] == info["target_portal"]
    for portal, target, lun in zip(
        info["target_portals"], info["target_iqns"], info["target_luns"], strict=True
    ):
        path = {"target_portal": portal, "target_iqn": target, "target_lun": lun}
        assert io(info | path, HOST_B, "write 0 4k")


def test_a_forced_detach_masks_every_host(cloud: Cloud, admin: Client) -> None:
    volume = cloud.create()
    cloud.attach(volume, HOST_A)
    volume.refresh()
    cloud.api.terminate_connection(cloud.context, volume, None)
    [nobody] = disk(admin, volume)["access"]["initiators"]
    assert "detached" in nobody


def test_a_connector_cannot_unmask_a_disk(cloud: Cloud, admin: Client) -> None:
    volume = cloud.create()
    for initiator in ("any", ""):
        with pytest.raises(exception.InvalidInput, match="not an iSCSI name"):
            cloud.manager.driver.initialize_connection(volume, {"initiator": initiator})
    [nobody] = disk(admin, volume)["access"]["initiators"]
    assert "detached" in nobody


def test_a_type_and_its_qos_specs_become_the_policy(cloud: Cloud, admin: Client) -> None:
    policy = {
        "replication_factor": 2,
        "placement": "rack-aware",
        "residence": "flash",
        "block_size": 4096,
        "compression": True,
        "deduplication": True,
        "client_cache": True,
        "encryption": "aes-256-gcm",
    }
    specs = {f"hedgerow:{name}": str(value) for name, value in policy.items()}
    specs |= {"hedgerow:compression": "<is> True", "hedgerow:data_centres": " dc-1, "}
    qos = {"total_iops_sec": "500", "max_bytes_per_second": str(8 << 20)}
    made = disk(admin, cloud.create(volume_type=cloud.volume_type(specs, qos)))
    assert made["policy"] == policy | {"clustered": False}
    assert made["data_centres"] == ["dc-1"]
    assert made["qos"] == {"max_iops": 500, "max_bytes_per_second": 8 << 20}


@pytest.mark.parametrize(("consumer", "limit"), [("front-end", None), ("both", 700)])
def test_the_hypervisors_limits_are_left_to_it(
    cloud: Cloud, admin: Client, consumer: str, limit: int | None
) -> None:
    qos = {"consumer": consumer, "total_iops_sec": "700", "read_iops_sec": "100"}
    volume = cloud.create(volume_type=cloud.volume_type({}, qos))
    assert disk(admin, volume)["qos"]["max_iops"] == limit


def test_a_retyped_or_cloned_disk_is_like_a_new_one_of_its_type(
    cloud: Cloud, admin: Client
) -> None:
    def settings(volume: Any) -> list[Any]:
        return [disk(admin, volume)[key] for key in ("policy", "qos", "class", "data_centres")]

    specs = {"hedgerow:class": "bronze", "hedgerow:compression": "true"}
    specs["hedgerow:placement"] = "rack-aware"
    cheap, plain = cloud.volume_type(specs, {"max_iops": "100"}), cloud.volume_type({})
    models = {one.id: settings(cloud.create(volume_type=one)) for one in (cheap, plain)}
    assert models[cheap.id][0]["replication_factor"] == 1
    volume = cloud.create(volume_type=plain)
    for wanted, other in [(cheap, plain), (plain, cheap)]:
        assert cloud.retype(volume, wanted)
        assert settings(volume) == models[wanted.id]
        assert settings(cloud.create(source_volume=volume, volume_type=other)) == models[other.id]


def test_a_retype_turns_erasure_coding_off_and_on(cloud: Cloud, admin: Client) -> None:
    coded = cloud.volume_type({"hedgerow:erasure": "2+1", "hedgerow:erasure_after_seconds": "60"})
    volume = cloud.create(volume_type=coded)
    for wanted, expected in [(cloud.volume_type({}), (None, None)), (coded, ("2+1", 60))]:
        assert cloud.retype(volume, wanted)
        found = disk(admin, volume)
        assert (found["erasure"], found["erasure_after_seconds"]) == expected


def test_a_fixed_setting_changes_neither_by_retype_nor_by_clone(
    cloud: Cloud, caplog: pytest.LogCaptureFixture
) -> None:
    volume = cloud.create(volume_type=cloud.volume_type({}))
    silver = cloud.volume_type({"hedgerow:class": "silver"})
    assert not cloud.retype(volume, silver)
    assert "needs a migration: hedgerow:deduplication is False" in caplog.text
    cloud.create(source_volume=volume, volume_type=silver, status="error")
    assert "a clone keeps its source's format: hedgerow:deduplication" in caplog.text


def test_the_scheduler_gets_the_capacity(cloud: Cloud, admin: Client) -> None:
    [pool] = cloud.pools()
    raw = admin.request("GET", "/status")["capacity_bytes"]
    stats = pool["capabilities"]
    assert stats["total_capacity_gb"] == pytest.approx(raw / 3 / GIB, abs=0.01)
    assert 0 < stats["free_capacity_gb"] <= stats["total_capacity_gb"]
    assert "hedgerow:residence" in cloud.manager.driver.capabilities["properties"]


@pytest.mark.parametrize(
    ("specs", "qos", "reason"),
    [
        ({"hedgerow:replicas": "2"}, None, "unknown extra spec hedgerow:replicas; known are"),
        ({"hedgerow:compression": "maybe"}, None, "hedgerow:compression is 'maybe'"),
        ({"hedgerow:replication_factor": "two"}, None, "must be a whole number"),
        ({"hedgerow:residence": "tape"}, None, "residence: expected one of hdd, flash, auto"),
        ({"hedgerow:data_centres": ","}, None, "hedgerow:data_centres is empty"),
        ({"hedgerow:class": "tin"}, None, '"tin"'),
        ({}, {"read_iops_sec": "100"}, "unknown QoS spec read_iops_sec"),
    ],
)
def test_a_bad_spec_fails_with_its_reason_and_leaves_no_disk(
    cloud: Cloud,
    admin: Client,
    caplog: pytest.LogCaptureFixture,
    specs: dict[str, str],
    qos: dict[str, str] | None,
    reason: str,
) -> None:
    volume = cloud.create(volume_type=cloud.volume_type(specs, qos), status="error")
    assert reason in caplog.text
    assert disk_name(volume) not in names(admin)
    cloud.delete(volume)


def test_a_hold_keeps_a_volume_and_a_deleted_one_is_in_the_trash(
    cloud: Cloud, admin: Client
) -> None:
    volume = cloud.create()
    snapshots = f"/disks/{disk_name(volume)}/snapshots"
    admin.request("POST", snapshots, {"name": "evidence"})
    admin.request("PUT", f"{snapshots}/evidence/holds/legal")
    with pytest.raises(exception.VolumeIsBusy):
        cloud.manager.driver.delete_volume(volume)
    admin.request("DELETE", f"{snapshots}/evidence/holds/legal")
    cloud.delete(volume)
    assert admin.request("GET", "/trash")["items"][0]["name"] == disk_name(volume)


def test_a_lost_response_leaves_one_disk_and_one_snapshot(
    cloud: Cloud, admin: Client, relays: list[Relay]
) -> None:
    def losing(method: str, operation: Any) -> Any:
        relays[0].lose, relays[1].is_down = method, True
        result = operation()
        assert relays[0].lose is None
        return result

    before = names(admin)
    volume = losing("POST", cloud.create)
    snapshot = losing("POST", lambda: cloud.snapshot(volume))
    assert disk(admin, volume)["snapshots"] == 1
    clone = losing("POST", lambda: cloud.create(snapshot=snapshot))
    assert names(admin) - before == {disk_name(volume), disk_name(clone)}
    use(cloud, clone, "write 0 4k")
    for resource in (clone, snapshot, volume):
        losing("DELETE", lambda resource=resource: cloud.delete(resource))
    wait(lambda: names(admin) == before, "the disks to go")


def test_one_node_is_enough_and_none_is_reported(
    cloud: Cloud, admin: Client, relays: list[Relay], caplog: pytest.LogCaptureFixture
) -> None:
    for down in relays:
        for relay in relays:
            relay.is_down = relay is down
        cloud.create()
    relays[0].is_down = relays[1].is_down = True
    cloud.set_retry_seconds(0)
    volume = cloud.create(status="error")
    assert "no node of the cluster can answer: http://127.0.0.1:" in caplog.text
    stats = cloud.manager.driver.get_volume_stats(refresh=True)
    assert (stats["backend_state"], stats["free_capacity_gb"]) == ("down", 0)

    relays[0].is_down = False
    cloud.set_retry_seconds(TIMEOUT_SECONDS)
    for _ in range(2):
        cloud.manager.driver.create_volume(volume)
    assert [name for name in names(admin) if volume.id in name] == [disk_name(volume)]
    cloud.delete(volume)


@pytest.mark.parametrize(
    ("option", "value", "reason"),
    [
        ("hedgerow_token", "hrt_" + "0" * 64, "unauthenticated"),
        ("hedgerow_token", "viewer", "has the role viewer, and needs the role operator"),
        ("hedgerow_token", "", "hedgerow_token is not set"),
        ("hedgerow_api_urls", ["node-1:7480"], "'node-1:7480' is not a URL"),
        ("hedgerow_ca_file", "missing.pem", "hedgerow_ca_file missing.pem"),
    ],
)
def test_a_bad_option_stops_the_backend_with_its_reason(
    cloud: Cloud, admin: Client, option: str, value: Any, reason: str
) -> None:
    if value == "viewer":
        value = admin.request("POST", "/tokens", {"name": "viewer", "role": "viewer"})["secret"]
    driver = HedgerowDriver(configuration=Configuration(OPTIONS, config_group="hedgerow"))
    cfg.CONF.set_override(option, value, group="hedgerow")
    try:
        with pytest.raises(exception.CinderException, match=reason):
            driver.do_setup(cloud.context)
            driver.check_for_setup_error()
    finally:
        cfg.CONF.clear_override(option, group="hedgerow")


def test_a_disk_of_another_size_is_not_taken_for_the_volume(cloud: Cloud, admin: Client) -> None:
    volume = cloud.create()
    volume.size = 2
    with pytest.raises(exception.VolumeBackendAPIException, match="exists") as raised:
        cloud.manager.driver.create_volume(volume)
    assert isinstance(raised.value.__cause__, ApiError)
