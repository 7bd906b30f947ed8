//! The status of a three-node cluster that heals.

use hedgerow_env::{GroupId, NodeId, Scheme, StoreId, VirtualDiskId, WallTime};
use hedgerow_protocol::{
    ClusterState, CodedUsage, DiskReplication, Extensions, HealthReport, NodeState, NodeStatus,
    ReplicationReport, StoreHolding, StoreStatus,
};
use serde_json::{json, to_value};

use super::health::{healthy, lose_last_node, node};
use crate::{ClusterStatus, Health};

fn status(change: impl FnOnce(&mut HealthReport)) -> ClusterStatus {
    let members: Vec<NodeId> = (1..=3).map(NodeId).collect();
    let holding = |store| StoreHolding {
        store: StoreId(store),
        containers: 4,
        ..StoreHolding::default()
    };
    let mut report = HealthReport {
        cluster: healthy(),
        state: ClusterState::default(),
        root_members: members,
        disks: vec![(VirtualDiskId(7), "db".into())],
        replication: ReplicationReport {
            disks: vec![DiskReplication {
                disk: VirtualDiskId(7),
                ..DiskReplication::default()
            }],
            stores: (1..=3).map(holding).collect(),
            ..ReplicationReport::default()
        },
        unreported: Vec::new(),
        extensions: Extensions::default(),
    };
    change(&mut report);
    report.into()
}

#[track_caller]
fn check(change: impl FnOnce(&mut HealthReport), health: Health, warning: &str) -> ClusterStatus {
    let status = status(change);
    assert_eq!(status.health, health, "{:?}", status.warnings);
    let is_said = status.warnings.iter().any(|text| text.contains(warning));
    assert!(is_said, "{:?}", status.warnings);
    status
}

#[test]
fn flash_that_tiering_fills_is_nearly_full_only_with_data_that_has_to_stay() {
    for (used, demotable, health) in [
        (85, 0, Health::Degraded),
        (85, 200, Health::Ok),
        (85, 6, Health::Degraded),
        (97, 200, Health::Degraded),
    ] {
        let found = status(|report| {
            for pool in report.cluster.pools.iter_mut().flat_map(|(_, pools)| pools) {
                pool.residence = hedgerow_protocol::Residence::Flash;
                (pool.used_bytes, pool.available_bytes) = (Some(used), Some(100 - used));
            }
            report.set_demotable_bytes(demotable);
        });
        assert_eq!(found.health, health, "{used} {demotable}");
        assert_eq!(
            found.alerts_at(Default::default()).is_empty(),
            health == Health::Ok
        );
    }
}

#[test]
fn each_disk_has_a_health_and_copies_that_move_do_not_degrade_it() {
    let moving = status(|report| report.replication.disks[0].misplaced_bytes = 9);
    assert_eq!(
        (moving.health, moving.misplaced_bytes),
        (Health::Ok, Some(9))
    );
    let expected = json!([{
        "name": "db", "id": 7, "health": "ok", "under_replicated_bytes": 0, "misplaced_bytes": 9,
        "unavailable_bytes": 0, "stalled_containers": 0, "blocked_containers": 0,
        "blocked_reason": null, "in_flight_bytes": 0, "lost_bytes": 0, "corrupt_bytes": 0,
        "waiting_for_room_bytes": 0,
    }]);
    assert_eq!(to_value(moving.disk_health).unwrap(), expected);
    let first = &moving.nodes[0];
    assert_eq!(
        (first.containers, first.metadata_replicas),
        (Some(4), Some(2))
    );
}

#[test]
fn what_cannot_be_read_written_or_rebuilt_is_named_with_its_disk() {
    check(
        |report| report.replication.disks[0].unavailable_bytes = 4096,
        Health::Critical,
        "disk db: 4 KiB has no live copy",
    );
    check(
        |report| report.replication.disks[0].stalled_containers = 1,
        Health::Critical,
        "disk db: writes wait for a quorum in 1 container",
    );
    let blocked = |report: &mut HealthReport| {
        report.replication.disks[0].blocked_containers = 2;
        report.replication.disks[0].blocked_reason = Some("3 copies need 3 nodes".into());
    };
    let warning = "disk db: 2 containers cannot meet its policy: 3 copies need 3 nodes";
    check(blocked, Health::Degraded, warning);
}

#[test]
fn a_shard_that_does_not_report_leaves_the_health_of_disks_unknown() {
    let silent = |report: &mut HealthReport| report.unreported.push(GroupId(3));
    let status = check(silent, Health::Degraded, "shards [3] did not report");
    assert_eq!((status.disk_health, status.misplaced_bytes), (None, None));
    assert_eq!(status.nodes[0].containers, None);
}

#[test]
fn a_replaced_node_degrades_the_cluster_only_while_a_group_names_it() {
    let replace = |report: &mut HealthReport| {
        let mut former = node(4);
        (former.name, former.state) = ("n3".into(), NodeState::Down);
        report.cluster.status.view.nodes.push(former);
        report.state.nodes.push(NodeStatus {
            node: NodeId(4),
            failed: true,
            replaced_by: Some(NodeId(3)),
            ..NodeStatus::default()
        });
    };
    let healed = check(replace, Health::Ok, "cluster remove 0000000000000004`");
    assert_eq!((healed.capacity_bytes, healed.warnings.len()), (3000, 1));
    let still_a_voter = |report: &mut HealthReport| {
        replace(report);
        report.root_members[2] = NodeId(4);
    };
    check(
        still_a_voter,
        Health::Degraded,
        "missing in 1 metadata group",
    );
}

#[test]
fn maintenance_and_suspects_are_shown() {
    let rebooting = |report: &mut HealthReport| {
        lose_last_node(&mut report.cluster);
        report.state.nodes.push(NodeStatus {
            node: NodeId(3),
            maintenance: Some(Default::default()),
            ..NodeStatus::default()
        });
    };
    check(rebooting, Health::Degraded, "n3 is down for maintenance");
    let slow = |report: &mut HealthReport| {
        report.state.stores.push(StoreStatus {
            store: StoreId(2),
            suspect: Some("fsync takes 900 ms".into()),
            ..StoreStatus::default()
        });
    };
    let warning = "pool pool-0 of node n2 is suspect and is avoided: fsync takes 900 ms";
    check(slow, Health::Degraded, warning);
}

#[test]
fn copies_in_flight_are_counted_but_degrade_nothing() {
    let lacking = |in_flight_bytes| {
        status(|report| {
            report.cluster.status.view.under_replicated_bytes = 4096;
            report.replication.disks[0].under_replicated_bytes = 4096;
            report.replication.disks[0].in_flight_bytes = in_flight_bytes;
        })
    };
    for (in_flight_bytes, health) in [(4096, Health::Ok), (512, Health::Degraded)] {
        let status = lacking(in_flight_bytes);
        assert_eq!(
            (status.health, status.under_replicated_bytes),
            (health, 4096)
        );
        assert_eq!(status.disk_health.unwrap()[0].copies.health, health);
    }
}

#[test]
fn an_obstacle_to_coding_is_an_alert_only_while_data_waits() {
    for (waiting_bytes, expected) in [(0, vec![]), (1024, vec!["coding_blocked:db"])] {
        let mut usage = CodedUsage::default();
        (usage.waiting_bytes, usage.obstacle) = (waiting_bytes, Some("too few racks".into()));
        let found = status(|report| report.replication.disks[0].add_coded(usage));
        let alerts = found.alerts_at(WallTime(0));
        assert_eq!(
            Vec::from_iter(alerts.iter().map(|it| it.id.as_str())),
            expected
        );
        assert_eq!(
            (found.health, found.warnings.len()),
            (Health::Ok, expected.len())
        );
    }
}

#[test]
fn the_outlook_has_each_scheme_that_fits_and_counts_fragments_for_a_rebuild() {
    let outlook = |scheme: Option<Scheme>| {
        let found = status(|report| {
            report.cluster.replication_factors = vec![2];
            if let Some(scheme) = scheme {
                report.set_widest_scheme(scheme);
            }
        });
        found.outlook
    };
    let (copied, coded) = (outlook(None), outlook(Some(Scheme::TwoPlusOne)));
    let space = json!([{"scheme": "2+1", "usable_bytes": 1400, "usable_capacity_bytes": 1600}]);
    assert_eq!(to_value(&copied.erasure).unwrap(), space);
    assert_eq!(
        (copied.can_rebuild, coded.can_rebuild),
        (Some(true), Some(false))
    );
    assert!(coded.lacks_only_spare_node);
}

#[test]
fn a_lost_node_is_called_harmless_only_while_all_copies_exist() {
    assert!(status(|_| {}).outlook.lacks_only_spare_node);
    let short = status(|report| report.replication.disks[0].under_replicated_bytes = 4096);
    assert!(!short.outlook.lacks_only_spare_node);
}
