//! Judges a cluster's figures: one verdict, and a sentence for each finding.
//!
//! Invariant: a verdict other than [`Health::Ok`] always comes with its reasons.

use std::collections::BTreeSet;

use hedgerow_env::{ByteCount, NodeId};
use hedgerow_protocol::{
    CatchingUp, ClusterReport, DiskReplication, HealthReport, NodeRecord, NodeState, Policy,
    Residence, SecurityReport,
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::healing::counted;
use crate::{AlertKind, ClusterStatus, NamedDiskHealth, Node, Pool, PoolState};

/// A pool this full gets a warning: early enough to order disks, or to delete data.
pub const USED_PERCENT_WARNING: u8 = 80;

/// Most disks that get a warning of their own for one cause; the others are counted.
pub(crate) const DISK_WARNINGS_MAX: usize = 10;

/// The overall state of a cluster, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// Every node answers, all data has all of its copies, and every pool has room. Any one node may
    /// stop, as far as the policies promise that.
    Ok,
    /// Clients are served, but with less redundancy or little room.
    Degraded,
    /// Some reads or writes may fail or stall.
    Critical,
}

type Finding = (Health, String);

/// The verdict on `status` and the findings, worst first.
pub(crate) fn assess(healing: &HealthReport, status: &ClusterStatus) -> (Health, Vec<String>) {
    let report = &healing.cluster;
    let pools = &status.pools[..];
    let mut findings = metadata(report);
    findings.extend(nodes(report, &status.nodes));
    findings.extend(replicas(healing));
    findings.extend(unready(healing));
    findings.extend(crate::sources::findings(healing));
    match &status.disk_health {
        Some(all) => findings.extend(disks(all)),
        None => findings.extend(quorums(report, &status.nodes)),
    }
    findings.extend(crate::conditions::findings(status));
    findings.extend(lack_of_room(healing));
    findings.extend(copies(report, status));
    findings.extend(pools.iter().filter_map(space));
    findings.extend(pools.iter().filter_map(oversized));
    findings.extend(pools.iter().filter_map(flash));
    findings.extend(idle_flash(pools));
    findings.extend(unreported(pools));
    findings.extend(suspects(status));
    findings.extend(protection(status));
    findings.extend(crate::issued::alert(status).map(|alert| (Health::Ok, alert.message)));
    findings.extend(unfinished(healing));
    findings.extend(crate::erasure::alerts(status).map(|alert| (Health::Ok, alert.message)));
    findings.extend(unreported_shards(healing));
    findings.extend(plaintext(&status.nodes));
    findings.extend(status.nodes.iter().filter_map(gateway_files));
    findings.extend(lacking_gateways(&status.nodes));
    findings.extend(status.nodes.iter().filter_map(client_cache));
    findings.extend(crate::upgrade::unfinished(status).map(|alert| (Health::Ok, alert.message)));
    findings.extend(needed_nodes(healing));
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
    let mut findings = Vec::from_iter(silent.iter().map(leaderless));
    let mut missing = BTreeSet::new();
    for shard in (report.status.shards.iter()).filter(|it| silent.contains(&it.shard.0)) {
        let nodes = report.status.view.nodes.iter();
        let absent = nodes.filter(|it| shard.members.contains(&it.node) && is_absent(report, it));
        let absent = Vec::from_iter(absent.map(|node| node.name.as_str()));
        if 2 * absent.len() >= shard.members.len() {
            missing.extend(absent);
        }
    }
    if !missing.is_empty() {
        let text = format!(
            "the metadata has no quorum without {}: start these nodes. If they are lost for good, \
             see `hedgerow recover --help`",
            Vec::from_iter(missing).join(", ")
        );
        findings.push((Health::Critical, text));
    }
    findings
}

/// Whether a node is down, or does not answer and will soon be marked so.
fn is_absent(report: &ClusterReport, node: &NodeRecord) -> bool {
    let answered = report.pools.iter().any(|(id, _)| *id == node.node);
    // Silent nodes are listed by name, and a replaced node shares its name with its successor.
    let silent = !answered && report.status.silent_nodes.contains(&node.name);
    node.state == NodeState::Down || silent
}

fn nodes(report: &ClusterReport, shown: &[Node]) -> Vec<Finding> {
    let finding = |(record, node): (&NodeRecord, &Node)| {
        let Node { name, id, .. } = node;
        let is_empty = node.containers == Some(0) && node.metadata_replicas == Some(0);
        // A name that two nodes have is refused as ambiguous.
        let is_unique = shown.iter().filter(|other| other.name == *name).count() == 1;
        let remove = format!(
            "`hedgerow cluster remove {}`",
            if is_unique { name } else { id }
        );
        if node.replaced_by.is_some() {
            // What it still lacks shows in the findings on copies and replicas.
            let text = format!("node {name} was replaced; remove the former one with {remove}");
            return Some((Health::Ok, text));
        }
        if node.drained {
            let text = format!("node {name} is drained; remove it with {remove}");
            return Some((Health::Ok, text));
        }
        if !is_absent(report, record) {
            let text = format!("node {name} is in maintenance: it is not rebuilt if it goes down");
            return node.maintenance.then_some((Health::Ok, text));
        }
        let text = match node.state {
            _ if node.maintenance => format!("node {name} is down for maintenance"),
            _ if node.failed && is_empty => {
                format!("node {name} is down and holds nothing any more: start it, or {remove}")
            }
            _ if node.failed => format!("node {name} is down and is no longer waited for"),
            NodeState::Down => format!("node {name} is down"),
            _ => format!("node {name} does not answer"),
        };
        Some((Health::Degraded, text))
    };
    let nodes = report.status.view.nodes.iter().zip(shown);
    nodes.filter_map(finding).collect()
}

/// The members of the root and of each shard.
pub(crate) fn groups(report: &HealthReport) -> impl Iterator<Item = &Vec<NodeId>> {
    let shards = report.cluster.status.shards.iter();
    std::iter::once(&report.root_members).chain(shards.map(|shard| &shard.members))
}

/// Groups with a member on a node that is absent or removed.
fn replicas(report: &HealthReport) -> Option<Finding> {
    let is_present = |id: &NodeId| {
        let mut nodes = report.cluster.status.view.nodes.iter();
        nodes.any(|node| node.node == *id && !is_absent(&report.cluster, node))
    };
    let short = groups(report).filter(|members| !members.iter().all(is_present));
    let short = short.count() as u64;
    let text = format!(
        "a replica is missing in {}",
        counted(short, "metadata group")
    );
    (short > 0).then_some((Health::Degraded, text))
}

/// Nodes that are up, and yet could not stand in for another.
fn unready(report: &HealthReport) -> Option<Finding> {
    let nodes = CatchingUp::unready_in(&report.conditions().extensions).0;
    let text = format!(
        "{} cannot stand in for another node (a metadata replica does not vote yet, the node is \
         starting, or some node does not reach it): stop no other node meanwhile",
        nodes.join(", ")
    );
    (!nodes.is_empty()).then_some((Health::Degraded, text))
}

/// Nodes that `cluster maintenance` would refuse.
fn needed_nodes(report: &HealthReport) -> Option<Finding> {
    let (text, degrades) = report.stop_warning()?;
    Some((
        if degrades {
            Health::Degraded
        } else {
            Health::Ok
        },
        text,
    ))
}

/// Tiering fills flash pools on purpose, and empties them from 95 % on. They are nearly full only
/// beyond that, or by data that has to stay on flash.
pub(crate) fn allow_for_tiering(pools: &mut [Pool], demotable_bytes: u64) {
    const TIERED_PERCENT_WARNING: u8 = 96;
    let is_flash = |pool: &Pool| pool.holds_data && pool.residence == Residence::Flash;
    let sum = |figure: fn(&Pool) -> Option<u64>| -> u128 {
        let flash = pools.iter().filter(|pool| is_flash(pool));
        flash.filter_map(figure).map(u128::from).sum()
    };
    let (used, available) = (
        sum(|pool| pool.used_bytes),
        sum(|pool| pool.available_bytes),
    );
    let staying = used.saturating_sub(demotable_bytes.into());
    if demotable_bytes > 0 && staying * 100 < (used + available) * u128::from(USED_PERCENT_WARNING)
    {
        for pool in pools.iter_mut().filter(|pool| is_flash(pool)) {
            pool.warning_percent = TIERED_PERCENT_WARNING;
        }
    }
}

fn disks(all: &[NamedDiskHealth]) -> Vec<Finding> {
    let outages = all
        .iter()
        .filter_map(|one| Some((one, one.copies.outage()?)));
    let obstacles = all
        .iter()
        .filter_map(|one| Some((one, one.copies.obstacle()?)));
    let mut findings = some_disks(Health::Critical, outages);
    findings.extend(some_disks(Health::Degraded, obstacles));
    let losses = all.iter().filter_map(|one| Some((one, one.copies.loss()?)));
    findings.extend(some_disks(Health::Degraded, losses));
    findings
}

/// How much room the copies need that a rebuild, a drain or a change of policy waits with.
fn lack_of_room(healing: &HealthReport) -> Option<Finding> {
    let disks = healing.replication.disks.iter();
    let bytes: u64 = disks.map(DiskReplication::waiting_for_room_bytes).sum();
    let raise = match healing.state.settings.settings.fill_limit_percent() {
        100 => String::new(),
        limit => format!(", or raise rebuild-fill-limit from {limit}%"),
    };
    let text = format!(
        "copies wait for {} of room, and are made as soon as there is some: add a pool or a node, \
         delete data{raise}",
        ByteCount(bytes)
    );
    (bytes > 0).then_some((Health::Degraded, text))
}

fn some_disks<'a>(
    health: Health,
    mut found: impl Iterator<Item = (&'a NamedDiskHealth, String)>,
) -> Vec<Finding> {
    let first = found.by_ref().take(DISK_WARNINGS_MAX);
    let first = first.map(|(disk, text)| (health, format!("disk {}: {text}", disk.name)));
    let mut findings: Vec<Finding> = first.collect();
    let more = found.count() as u64;
    if more > 0 {
        let text = format!(
            "likewise {} (CLI: see `disk_health` in --json) (REST: see disk_health)",
            counted(more, "more disk")
        );
        findings.push((health, text));
    }
    findings
}

/// A recovery that is not finished, and backups that fail.
fn protection(status: &ClusterStatus) -> Vec<Finding> {
    let held = "the cluster was recovered, and frees no space: check its data, and then run `hedgerow \
                recover finish`";
    let held = status.held.then(|| (Health::Degraded, held.into()));
    let backups = (status.alerts.iter())
        .filter(|alert| {
            matches!(
                alert.kind,
                AlertKind::BackupFailed | AlertKind::BackupOverdue
            )
        })
        .map(|alert| (Health::Ok, alert.message.clone()));
    held.into_iter().chain(backups).collect()
}

/// Imports and restores that are running or were interrupted. No data is at risk.
fn unfinished(report: &HealthReport) -> Vec<Finding> {
    let finding = |name: &String| (Health::Ok, hedgerow_protocol::unfinished_advice(name));
    report.unfinished_disks().iter().map(finding).collect()
}

fn suspects(status: &ClusterStatus) -> Vec<Finding> {
    let nodes = status.nodes.iter();
    let nodes = nodes.map(|node| (format!("node {}", node.name), &node.suspect));
    let pools = status.pools.iter().map(|pool| (name(pool), &pool.suspect));
    let finding = |(name, reason): (String, &Option<String>)| {
        let text = format!("{name} is suspect and is avoided: {}", reason.as_ref()?);
        Some((Health::Degraded, text))
    };
    nodes.chain(pools).filter_map(finding).collect()
}

/// Shards that have a leader, but did not report on their copies.
fn unreported_shards(report: &HealthReport) -> Option<Finding> {
    let silent = &report.cluster.status.view.silent_groups;
    let shards = report.unreported.iter().map(|shard| shard.0);
    let shards: Vec<u32> = shards.filter(|shard| !silent.contains(shard)).collect();
    let text =
        format!("the health of disks is unknown: shards {shards:?} did not report it (busy)");
    (!shards.is_empty()).then_some((Health::Degraded, text))
}

/// Nodes whose RPC other hosts can use without authentication.
fn plaintext(nodes: &[Node]) -> Option<Finding> {
    let is_open = |node: &&Node| node.security.as_ref().is_some_and(SecurityReport::is_open);
    let names: Vec<&str> = (nodes.iter().filter(is_open))
        .map(|node| node.name.as_str())
        .collect();
    let text = format!(
        "RPC accepts plaintext connections without TLS on {}, so anyone who reaches it can read or \
         delete every disk: see `hedgerow cluster secure --help`",
        names.join(", ")
    );
    (!names.is_empty()).then_some((Health::Ok, text))
}

/// A revocation list that a node has rejected revokes nothing.
fn gateway_files(node: &Node) -> Option<Finding> {
    let problem = node.security.as_ref()?.gateway_problem()?;
    let text = format!(
        "node {} keeps its gateways' former TLS files, and could not restart: {problem}",
        node.name
    );
    Some((Health::Ok, text))
}

/// No data depends on a client cache, so the cluster stays healthy.
fn client_cache(node: &Node) -> Option<Finding> {
    let warning = node.client_cache.as_ref()?.warning(&node.name)?;
    Some((Health::Ok, warning))
}

/// An estimate, where the shards did not report on their containers.
///
/// A write is acknowledged by a write quorum, so that many absent nodes may hold every copy of it;
/// and with fewer nodes than that present, no write succeeds.
fn quorums(report: &ClusterReport, shown: &[Node]) -> Vec<Finding> {
    let nodes = report.status.view.nodes.iter().zip(shown);
    let (absent, present): (Vec<_>, Vec<_>) = nodes
        .filter_map(|(node, shown)| shown.replaced_by.is_none().then_some(node))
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

fn copies(report: &ClusterReport, status: &ClusterStatus) -> Vec<Finding> {
    let view = &report.status.view;
    let mut findings = Vec::new();
    let disks = status.disk_health.iter().flatten();
    if view.under_replicated_bytes > disks.map(|disk| disk.copies.in_flight_bytes).sum() {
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
    (percent >= pool.warning_percent).then_some((Health::Degraded, text))
}

/// A journal that did not move, and a read cache that fails, cost only speed.
fn flash(pool: &Pool) -> Option<Finding> {
    let problem = pool.flash.as_ref()?.problem.as_ref()?;
    Some((Health::Ok, format!("{}: {problem}", name(pool))))
}

/// Disks prefer HDD pools by default, so a drive of the wrong kind takes all of its node's data.
fn idle_flash(pools: &[Pool]) -> Option<Finding> {
    let serving = |kind| {
        let serves = |pool: &&Pool| pool.holds_data && !pool.draining && pool.reason.is_none();
        let pools = pools.iter().filter(serves);
        pools.filter(move |pool| pool.residence == kind)
    };
    let is_idle = |pool: &Pool| pool.containers == Some(0);
    let is_used = |pool: &&Pool| pool.containers.is_some_and(|count| count > 0);
    let (flash, hdd) = serving(Residence::Hdd).filter(is_used).find_map(|hdd| {
        let mut own = serving(Residence::Flash).filter(|flash| flash.node == hdd.node);
        Some((
            own.next().filter(|it| is_idle(it) && own.all(is_idle))?,
            hdd,
        ))
    })?;
    let text = format!(
        "{} is flash and holds no data, while the hdd pool {} beside it does: a disk prefers hdd \
         pools unless its residence is flash or auto",
        name(flash),
        hdd.label()
    );
    Some((Health::Ok, text))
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

/// A proxy that lacks what all others serve may be meant so, and does not lower the verdict.
fn lacking_gateways(nodes: &[Node]) -> Vec<Finding> {
    let proxies = nodes.iter().filter(|node| node.roles.contains(&"proxy"));
    let proxies =
        proxies.filter_map(|node| Some((&node.name, node.host.as_ref()?.gateways.as_ref()?)));
    let proxies = Vec::from_iter(proxies);
    let finding = |(name, own): &(&String, &Vec<String>)| {
        let mut others = proxies.iter().filter(|(other, _)| other != name);
        let mut lacked = others.next().filter(|_| proxies.len() > 2)?.1.clone();
        lacked.retain(|it| !own.contains(it) && others.clone().all(|(_, its)| its.contains(it)));
        let tables = Vec::from_iter(lacked.iter().map(|it| format!("[{it}]"))).join(", ");
        let text = format!(
            "node {name} lacks {tables} in its configuration, which all other proxies have"
        );
        (!lacked.is_empty()).then_some((Health::Ok, text))
    };
    proxies.iter().filter_map(finding).collect()
}

fn unreported(pools: &[Pool]) -> Option<Finding> {
    let unknown = pools.iter().filter(|pool| pool.state == PoolState::Unknown);
    let mut nodes: Vec<&str> = unknown.map(|pool| pool.node.as_str()).collect();
    nodes.dedup();
    let text = format!(
        "used and available space do not include {} (no answer)",
        nodes.join(", ")
    );
    (!nodes.is_empty()).then_some((Health::Ok, text))
}
