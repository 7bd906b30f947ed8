//! The series that a node knows without asking anybody: itself, its pools and its Raft replicas.

use hedgerow_admin::Exposition;
use hedgerow_env::Env;
use hedgerow_pages::GroupReplica;
use hedgerow_protocol::{ClockReport, FEATURE_LEVEL, NodeRecord, PoolReport, SecurityReport};

pub(super) fn node(page: &mut Exposition, own: &NodeRecord, is_serving: bool, damaged: u64) {
    let node = ("node", own.name.as_str());
    let level = FEATURE_LEVEL.to_string();
    let version = ("version", env!("CARGO_PKG_VERSION"));
    let help = "The version of this build, and the highest feature level that it supports.";
    let labels = [node, version, ("feature_level", &level)];
    page.gauge("hedgerow_build_info", help, &labels, 1);
    let labels = [
        node,
        ("id", &format!("{:016x}", own.node.0)),
        ("data_centre", &own.location.data_centre),
        ("rack", &own.location.rack),
    ];
    page.gauge(
        "hedgerow_node_info",
        "Who and where this node is.",
        &labels,
        1,
    );
    let help = "Whether this node has joined its cluster and runs its roles.";
    page.gauge("hedgerow_node_serving", help, &[node], u8::from(is_serving));
    let help = "Copies on this node that were found damaged and are not repaired yet.";
    page.gauge("hedgerow_node_damaged_copies", help, &[node], damaged);
}

pub(super) fn clock(page: &mut Exposition, node: &str, env: &Env) {
    if let Some(offset_ms) = ClockReport::new(env.wall(), env.cluster_time()).offset_ms() {
        let name = "hedgerow_clock_offset_seconds";
        let help = "How far this node's clock is ahead of the cluster's time; negative if behind.";
        page.gauge(name, help, &[("node", node)], offset_ms / 1000);
    }
}

pub(super) fn certificates(page: &mut Exposition, node: &str, security: &SecurityReport) {
    for expiry in security.expiries() {
        let name = "hedgerow_certificate_expiry_timestamp_seconds";
        let help = "When a certificate that this node uses expires, in Unix time.";
        let mut labels = vec![("node", node), ("certificate", expiry.kind.as_str())];
        labels.extend((!expiry.name.is_empty()).then_some(("name", expiry.name.as_str())));
        page.gauge(name, help, &labels, expiry.expires.0 / 1000);
    }
}

pub(super) fn pools(page: &mut Exposition, node: &str, pools: &[PoolReport]) {
    for pool in pools {
        let labels = [("node", node), ("pool", &pool.directory)];
        let with_kind = [labels[0], labels[1], ("residence", pool.residence.name())];
        let help = "Always 1, with the pool's kind of drive.";
        page.gauge("hedgerow_pool_info", help, &with_kind, 1_u8);
        let mut gauge = |name, help, value: Option<u64>| {
            if let Some(value) = value {
                page.gauge(name, help, &labels, value);
            }
        };
        let help = "Whether the pool works.";
        gauge(
            "hedgerow_pool_up",
            help,
            Some(pool.failure.is_none().into()),
        );
        let help = "The pool's configured capacity.";
        gauge(
            "hedgerow_pool_capacity_bytes",
            help,
            Some(pool.capacity_bytes),
        );
        let help = "Data, garbage, metadata and the journal in the pool.";
        gauge("hedgerow_pool_used_bytes", help, pool.used_bytes);
        let help = "What writes can still take in the pool.";
        gauge("hedgerow_pool_available_bytes", help, pool.available_bytes);
        let Some(flash) = pool.flash() else { continue };
        let help = "What the pool's journal takes on another device.";
        gauge(
            "hedgerow_pool_flash_journal_bytes",
            help,
            Some(flash.journal_bytes),
        );
        let name = "hedgerow_pool_read_cache_hits_total";
        let help = "Units that the pool's read cache has answered.";
        page.counter(name, help, &labels, flash.read_cache_hits);
        let name = "hedgerow_pool_read_cache_misses_total";
        let help = "Units that were read from the pool because its read cache lacked them.";
        page.counter(name, help, &labels, flash.read_cache_misses);
    }
}

pub(super) fn replica(page: &mut Exposition, node: &str, replica: &dyn GroupReplica) {
    let (group, leadership) = (replica.group().0.to_string(), replica.leadership());
    let labels = [("node", node), ("group", &group)];
    let mut gauge = |name, help, value: u64| page.gauge(name, help, &labels, value);
    let help = "Whether this node's replica leads the group. Group 0 is the root.";
    gauge("hedgerow_raft_is_leader", help, leadership.is_leader.into());
    let help = "Whether this node's replica knows a leader.";
    gauge(
        "hedgerow_raft_has_leader",
        help,
        leadership.leader.is_some().into(),
    );
    gauge("hedgerow_raft_term", "The replica's term.", leadership.term);
    let help = "The voting members of the group.";
    gauge("hedgerow_raft_voters", help, leadership.voters.len() as u64);
    let applied = replica.applied_index();
    let help = "The last log entry that the replica knows to be committed.";
    gauge(
        "hedgerow_raft_commit_index",
        help,
        replica.commit_index().max(applied),
    );
    let help = "The last log entry that the replica has applied.";
    gauge("hedgerow_raft_applied_index", help, applied);
}
