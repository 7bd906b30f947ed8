//! Judges a cluster's figures: one verdict, and a sentence for each finding.
//!
//! Invariant: a verdict other than [`Health::Ok`] always comes with its reasons.

use hedgerow_env::ByteCount;
use hedgerow_protocol::{ClusterReport, NodeRecord, NodeState, Policy};
use serde::Serialize;

use crate::{Pool, PoolState};

/// A pool this full gets a warning: early enough to order disks, or to delete data.
pub const USED_PERCENT_WARNING: u8 = 80;

/// The overall state of a cluster, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// Every node answers, all data has all of its copies, and every pool has room.
    Ok,
    /// Clients are served, but with less redundancy or little room.
    Degraded,
    /// Some reads or writes may fail or stall.
    Critical,
}

type Finding = (Health, String);

/// The verdict and the findings, worst first.
pub(crate) fn assess(report: &ClusterReport, pools: &[Pool]) -> (Health, Vec<String>) {
    let mut findings = metadata(report);
    findings.extend(nodes(report));
    findings.extend(quorums(report));
    findings.extend(copies(report));
    findings.extend(pools.iter().filter_map(space));
    findings.extend(pools.iter().filter_map(oversized));
    findings.extend(unreported(pools));
    findings.sort_by_key(|(health, _)| std::cmp::Reverse(*health));
    let health = findings.first().map_or(Health::Ok, |(health, _)| *health);
    (health, findings.into_iter().map(|(_, text)| text).collect())
}

fn metadata(report: &ClusterReport) -> Vec<Finding> {
    if report.status.shards.is_empty() {
        let text = "the cluster is still forming: it has no shards yet";
        return vec![(Health::Critical, text.into())];
    }
    let leaderless = |shard| {
        let text = format!("shard {shard} has no leader: I/O to its part of every disk stalls");
        (Health::Critical, text)
    };
    let silent = &report.status.view.silent_groups;
    silent.iter().map(leaderless).collect()
}

/// Whether a node is down, or does not answer and will soon be marked so.
fn is_absent(report: &ClusterReport, node: &NodeRecord) -> bool {
    let answered = report.pools.iter().any(|(id, _)| *id == node.node);
    // Silent nodes are listed by name, and a replaced node shares its name with its successor.
    let silent = !answered && report.status.silent_nodes.contains(&node.name);
    node.state == NodeState::Down || silent
}

fn nodes(report: &ClusterReport) -> Vec<Finding> {
    let nodes = report.status.view.nodes.iter();
    let absent = nodes.filter(|node| is_absent(report, node));
    let finding = |node: &NodeRecord| {
        let text = match node.state {
            NodeState::Down => format!("node {} is down", node.name),
            _ => format!("node {} does not answer", node.name),
        };
        (Health::Degraded, text)
    };
    absent.map(finding).collect()
}

/// A write is acknowledged by a write quorum, so that many absent nodes may hold every copy of it;
/// and with fewer nodes than that present, no write succeeds.
fn quorums(report: &ClusterReport) -> Vec<Finding> {
    let nodes = report.status.view.nodes.iter();
    let (absent, present): (Vec<_>, Vec<_>) = nodes
        .filter(|node| node.keeps_data())
        .partition(|node| is_absent(report, node));
    let (absent, present) = (absent.len(), present.len());
    let finding = |&replication_factor: &u8| {
        let policy = Policy {
            replication_factor,
            ..Policy::default()
        };
        let quorum = usize::from(policy.write_quorum());
        let text = format!(
            "I/O to disks with replication factor {replication_factor} may stall: {present} of {} \
             data nodes are up",
            absent + present
        );
        (absent >= quorum || present < quorum).then_some((Health::Critical, text))
    };
    let factors = report.replication_factors.iter();
    factors.filter_map(finding).collect()
}

fn copies(report: &ClusterReport) -> Vec<Finding> {
    let view = &report.status.view;
    let mut findings = Vec::new();
    if view.under_replicated_bytes > 0 {
        let bytes = ByteCount(view.under_replicated_bytes);
        findings.push((Health::Degraded, format!("{bytes} is under-replicated")));
    }
    if view.damaged > 0 {
        let text = format!("damaged copies await repair: {}", view.damaged);
        findings.push((Health::Degraded, text));
    }
    findings
}

fn name(pool: &Pool) -> String {
    format!("pool {} of node {}", pool.label(), pool.node)
}

fn space(pool: &Pool) -> Option<Finding> {
    const REMEDY: &str = "delete or trim disks, free space on its file system, or add capacity";
    let name = name(pool);
    if let Some(reason) = &pool.reason {
        return Some((Health::Degraded, format!("{name} has failed: {reason}")));
    }
    if pool.state == PoolState::Full {
        let health = match pool.draining {
            true => Health::Degraded,
            false => Health::Critical,
        };
        let text = format!("{name} is full and refuses writes: {REMEDY}");
        return Some((health, text));
    }
    let percent = pool.used_percent?;
    let left = ByteCount(pool.available_bytes?);
    let text = format!("{name} is {percent}% full, with {left} left: {REMEDY}");
    (percent >= USED_PERCENT_WARNING).then_some((Health::Degraded, text))
}

fn oversized(pool: &Pool) -> Option<Finding> {
    let size = pool.file_system_bytes?;
    let text = format!(
        "{} has a capacity of {}, but its file system holds only {}: lower `capacity` in the \
         node's configuration",
        name(pool),
        ByteCount(pool.capacity_bytes),
        ByteCount(size)
    );
    (pool.capacity_bytes > size).then_some((Health::Ok, text))
}

fn unreported(pools: &[Pool]) -> Option<Finding> {
    let unknown = pools.iter().filter(|pool| pool.state == PoolState::Unknown);
    let mut nodes: Vec<&str> = unknown.map(|pool| pool.node.as_str()).collect();
    nodes.dedup();
    let text = format!(
        "used and available space do not include {} (no answer, or an older version)",
        nodes.join(", ")
    );
    (!nodes.is_empty()).then_some((Health::Ok, text))
}
