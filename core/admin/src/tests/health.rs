//! The verdict, the warnings and the totals of a three-node cluster in various states.

use hedgerow_env::{GroupId, NodeId, StoreId, WallTime};
use hedgerow_protocol::{
    ClusterReport, Extensions, FullStatus, HealthReport, Location, NodeRecord, NodeState,
    PoolReport, Residence, Roles, SecurityReport, ShardView, StatusView, StoreRecord, TlsMode,
};
use serde_json::{json, to_value};

use crate::{ClusterStatus, Health, PoolState};

pub(super) fn node(number: u64) -> NodeRecord {
    NodeRecord {
        node: NodeId(number),
        name: format!("n{number}"),
        address: format!("n{number}:7100"),
        roles: Roles::ALL,
        location: Location::default(),
        stores: vec![StoreRecord {
            store: StoreId(number),
            capacity_bytes: 1000,
            residence: Residence::Hdd,
            system: true,
        }],
        state: NodeState::Up,
        reason: String::new(),
    }
}

fn pool(number: u64) -> PoolReport {
    PoolReport {
        store: Some(StoreId(number)),
        directory: "pool-0".into(),
        residence: Residence::Hdd,
        capacity_bytes: 1000,
        used_bytes: Some(100),
        available_bytes: Some(700),
        file_system_bytes: Some(1000),
        failure: None,
        extensions: Extensions::default(),
    }
}

/// The status of a healthy cluster after `change`.
fn status(change: impl FnOnce(&mut ClusterReport)) -> ClusterStatus {
    let mut report = healthy();
    change(&mut report);
    judged(report)
}

/// The status of `cluster`, whose shards report no disks.
pub(super) fn judged(cluster: ClusterReport) -> ClusterStatus {
    without_disks(cluster).into()
}

fn without_disks(cluster: ClusterReport) -> HealthReport {
    HealthReport {
        cluster,
        state: Default::default(),
        root_members: Vec::new(),
        disks: Vec::new(),
        replication: Default::default(),
        unreported: Vec::new(),
        extensions: Extensions::default(),
    }
}

pub(super) fn healthy() -> ClusterReport {
    ClusterReport {
        status: FullStatus {
            view: StatusView {
                cluster: "c1".into(),
                nodes: (1..=3).map(node).collect(),
                disks: 1,
                ..StatusView::default()
            },
            silent_nodes: Vec::new(),
            shards: vec![ShardView {
                shard: GroupId(3),
                leader: Some(NodeId(2)),
                members: vec![NodeId(1), NodeId(2), NodeId(3)],
                containers: Some(4),
            }],
        },
        pools: (1..=3).map(|n| (NodeId(n), vec![pool(n)])).collect(),
        replication_factors: vec![3],
        feature_level: hedgerow_protocol::FEATURE_LEVEL,
        extensions: Extensions::default(),
    }
}

/// Checks the verdict and the first warning after `change`.
#[track_caller]
fn check(change: impl FnOnce(&mut ClusterReport), health: Health, warning: &str) -> ClusterStatus {
    let status = status(change);
    assert_eq!(status.health, health, "{:?}", status.warnings);
    assert!(
        status.warnings[0].contains(warning),
        "{:?}",
        status.warnings
    );
    status
}

fn first_pool(report: &mut ClusterReport) -> &mut PoolReport {
    &mut report.pools[0].1[0]
}

pub(super) fn lose_last_node(report: &mut ClusterReport) {
    report.status.view.nodes[2].state = NodeState::Down;
    report.status.silent_nodes.push("n3".into());
    report.pools.pop();
}

#[test]
fn a_healthy_cluster_keeps_its_released_keys_and_adds_its_space() {
    let mut status = to_value(status(|_| ())).unwrap();
    let node = json!({
        "id": "0000000000000001", "name": "n1", "state": "up", "reason": "",
        "roles": ["pages", "hblock", "proxy"], "address": "n1:7100", "data_centre": "", "rack": "",
        "failed": false, "replaced_by": null, "maintenance": false, "suspect": null,
        "maintenance_ends_at": null,
        "drained": false, "containers": 0, "metadata_replicas": 1,
        "tls": null, "exposed": null, "certificate_expires": null, "authority_expires": null,
        "api_certificate_expires": null, "host": null,
    });
    assert_eq!(status["nodes"].take()[0], node);
    let pool = json!({
        "node": "n1", "id": "0000000000000001", "directory": "pool-0", "residence": "hdd",
        "state": "ok", "reason": null, "holds_data": true, "capacity_bytes": 1000,
        "used_bytes": 100, "available_bytes": 700, "used_percent": 12, "file_system_bytes": 1000,
        "suspect": null, "flash": null, "space": null, "scrub": null, "draining": false,
        "system": true, "containers": 0, "warning_percent": 80,
        "etag": "\"4fb896f4279dee9c\"",
    });
    assert_eq!(status["pools"].take()[0], pool);
    assert_eq!(status["outlook"].take()["usable_capacity_bytes"], 800);
    let members = ["n1", "n2", "n3"];
    let rest = json!({
        "cluster": "c1", "disks": 1, "under_replicated_bytes": 0, "damaged": 0, "feature_level": hedgerow_protocol::FEATURE_LEVEL,
        "silent_nodes": [], "silent_groups": [], "split": null, "nodes": null, "pools": null,
        "shards": [{"shard": 3, "leader": "n2", "members": members, "containers": 4}],
        "health": "ok", "warnings": [], "capacity_bytes": 3000, "used_bytes": 300,
        "savings": null, "usable_bytes": 700, "outlook": null,
        "available_bytes": 2100, "used_percent": 12,
        "misplaced_bytes": 0, "disk_health": [], "activities": [], "alerts": [],
        "catching_up": [], "held": false,
        "backups": { "ok": 0, "pending": 0, "failed": 0, "overdue": 0, "oldest_age_seconds": null },
    });
    assert_eq!(status, rest);
}

#[test]
fn only_the_silence_of_a_node_is_shown_as_a_lower_bound() {
    let reason = |replaced_by| {
        let mut report = without_disks(healthy());
        let record = &mut report.cluster.status.view.nodes[2];
        (record.state, record.reason) = (NodeState::Down, "mute for 5 s".into());
        report.state.nodes.push(hedgerow_protocol::NodeStatus {
            node: record.node,
            unreachable: true,
            replaced_by,
            ..Default::default()
        });
        ClusterStatus::from(report).nodes.remove(2).reason
    };
    assert_eq!(reason(None), "mute for 5 s or more");
    assert_eq!(reason(Some(node(1).node)), "mute for 5 s");
}

#[test]
fn a_shard_shows_a_removed_member_by_its_id() {
    let status = status(|report| report.status.shards[0].members[2] = NodeId(9));
    let members = json!(["n1", "n2", "0000000000000009"]);
    assert_eq!(to_value(status).unwrap()["shards"][0]["members"], members);
}

#[test]
fn the_outlook_tells_what_fits_and_for_how_long() {
    const GIB: u64 = 1 << 30;
    let of = |nodes: u64, used_gib: u64| {
        status(|report| {
            report.status.view.nodes = (1..=nodes).map(node).collect();
            let pool = |number| PoolReport {
                used_bytes: Some(used_gib * GIB),
                available_bytes: Some((120 - used_gib) * GIB),
                ..pool(number)
            };
            report.pools = (1..=nodes).map(|n| (NodeId(n), vec![pool(n)])).collect();
        })
    };
    let facts = |it: ClusterStatus| {
        (
            it.usable_bytes.unwrap() / GIB,
            it.outlook.can_rebuild.unwrap(),
        )
    };
    assert_eq!(
        [of(1, 0), of(2, 0), of(3, 30)].map(facts),
        [(120, false), (120, false), (90, false)]
    );
    assert_eq!(
        [2, 3, 4].map(|nodes| of(nodes, 0).outlook.lacks_only_spare_node),
        [false, true, false]
    );
    // Three nodes take the fourth one's copies only up to 90 %.
    assert_eq!([of(4, 81), of(4, 84)].map(facts), [(52, true), (48, false)]);

    let mut status = of(3, 30);
    let at = |day: u64, used_gib: u64| {
        let space = hedgerow_protocol::SpaceSample {
            used_bytes: used_gib * GIB,
            available_bytes: 0,
        };
        (WallTime(day * 86_400_000), space)
    };
    let (first, last, extensions) = (at(1, 30), at(3, 90), Default::default());
    status.look_ahead(Some(hedgerow_protocol::SpaceTrend {
        first,
        last,
        extensions,
    }));
    let outlook = status.outlook;
    assert_eq!(outlook.usable_capacity_bytes, Some(120 * GIB));
    assert_eq!(outlook.growth_bytes_per_day, Some(10 << 30));
    assert_eq!(outlook.seconds_until_full, Some(9 * 86_400));
}

#[test]
fn journals_and_metadata_are_no_growth() {
    let mut status = status(|_| ());
    for pool in &mut status.pools {
        pool.space = Some(crate::PoolSpace {
            live_bytes: 5,
            metadata_bytes: 15,
            journal_bytes: 80,
            reserve_bytes: 0,
            reclaimable_bytes: 0,
        });
    }
    let sample = crate::history::space_sample(&status).unwrap();
    assert_eq!(sample.used_bytes, 3 * 5);
}

#[test]
fn minutes_of_history_give_no_forecast() {
    let mut status = status(|_| ());
    let at = |minute: u64| {
        let space = hedgerow_protocol::SpaceSample {
            used_bytes: minute * 3,
            available_bytes: 0,
        };
        (WallTime(minute * 60_000), space)
    };
    for (minutes, forecast) in [(59, None), (60, Some(700 * 60))] {
        status.look_ahead(Some(hedgerow_protocol::SpaceTrend {
            first: at(0),
            last: at(minutes),
            extensions: Extensions::default(),
        }));
        assert_eq!(status.outlook.seconds_until_full, forecast);
    }
}

#[test]
fn a_pool_is_as_full_as_writes_find_it() {
    let available = |bytes| {
        move |report: &mut ClusterReport| {
            first_pool(report).available_bytes = Some(bytes);
        }
    };
    assert_eq!(status(available(26)).health, Health::Ok);
    check(
        available(25),
        Health::Degraded,
        "pool-0 of node n1 is 80% full, with 25 B left",
    );
    // A tenth of its capacity is used, but its file system has no more room.
    let full = check(available(0), Health::Critical, "refuses writes");
    let pool = &full.pools[0];
    assert_eq!(
        (pool.state, pool.used_percent),
        (PoolState::Full, Some(100))
    );
}

#[test]
fn a_capacity_above_the_file_system_is_only_a_warning() {
    let small = |report: &mut ClusterReport| first_pool(report).file_system_bytes = Some(999);
    check(small, Health::Ok, "holds only 999 B");
}

#[test]
fn what_no_node_reported_is_null_and_named() {
    let one_down = check(lose_last_node, Health::Degraded, "node n3 is down");
    assert_eq!(
        (one_down.capacity_bytes, one_down.used_bytes),
        (3000, Some(200))
    );
    let pool = &one_down.pools[2];
    assert_eq!((pool.state, pool.used_bytes), (PoolState::Unknown, None));
    assert!(
        one_down
            .warnings
            .iter()
            .any(|text| text.contains("do not include n3"))
    );

    let all_silent = check(|report| report.pools.clear(), Health::Ok, "n1, n2, n3");
    assert_eq!(
        (all_silent.used_bytes, all_silent.used_percent),
        (None, None)
    );
}

#[test]
fn lost_redundancy_is_degraded_and_lost_service_is_critical() {
    use Health::{Critical, Degraded};
    check(|r| r.status.view.damaged = 2, Degraded, "damaged");
    let lagging = |report: &mut ClusterReport| report.status.view.under_replicated_bytes = 4096;
    check(lagging, Degraded, "4 KiB is under-replicated");
    let failed = |report: &mut ClusterReport| first_pool(report).failure = Some("EIO".into());
    check(failed, Degraded, "has failed: EIO");
    check(|r| r.status.view.silent_groups.push(3), Critical, "shard 3");
    check(|r| r.status.shards.clear(), Critical, "forming");

    // Without the shard's report on its copies, the replication factors decide.
    let mut report = without_disks(healthy());
    lose_last_node(&mut report.cluster);
    (report.cluster.replication_factors, report.unreported) = (vec![1, 3], vec![GroupId(3)]);
    let status = ClusterStatus::from(report);
    assert_eq!(status.health, Critical);
    assert!(status.warnings[0].contains("replication factor 1"));
}

#[test]
fn totals_leave_out_space_that_data_cannot_use() {
    let status = status(|report| {
        report.status.view.nodes[0].roles = Roles::PAGES;
        report.status.view.nodes[1].state = NodeState::Draining;
        report.replication_factors.clear();
    });
    assert_eq!(
        (status.capacity_bytes, status.available_bytes),
        (2000, Some(700))
    );
    assert_eq!(status.health, Health::Ok);
}

#[test]
fn only_plaintext_beyond_loopback_gets_a_warning() {
    let secured = |nodes: [(TlsMode, bool); 3]| {
        move |report: &mut ClusterReport| {
            for ((mode, exposed), (_, pools)) in nodes.into_iter().zip(&mut report.pools) {
                let security = SecurityReport {
                    mode,
                    exposed,
                    certificate_expires: (mode != TlsMode::Off).then_some(WallTime(0)),
                    ..SecurityReport::default()
                };
                security.attach_to(pools);
            }
        }
    };
    assert!(
        status(secured([(TlsMode::Off, false); 3]))
            .warnings
            .is_empty()
    );
    let modes = [TlsMode::Off, TlsMode::Permissive, TlsMode::Required];
    let exposed = secured(modes.map(|mode| (mode, true)));
    let status = to_value(check(exposed, Health::Ok, "without TLS on n1, n2, so")).unwrap();
    let last = &status["nodes"][2];
    assert_eq!(last["tls"], "required");
    assert_eq!(last["certificate_expires"], "1970-01-01T00:00:00.000Z");
}

#[test]
fn a_client_cache_with_a_problem_gets_a_warning() {
    let failed = |report: &mut ClusterReport| {
        let cache = hedgerow_protocol::ClientCacheReport {
            problem: Some("its file system is full".into()),
            ..Default::default()
        };
        cache.attach_to(&mut report.pools[1].1);
    };
    let warning = "the client cache of node n2 is not in use, which costs only speed: its file";
    let status = to_value(check(failed, Health::Ok, warning)).unwrap();
    assert_eq!(status["nodes"][1]["client_cache"]["up"], false);
    assert!(status["nodes"][0].get("client_cache").is_none());
}
