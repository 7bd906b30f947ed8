//! After quiescence every Raft group has as many members as the cluster has room for, and every member of
//! every group runs, has caught up, and holds the same contents as the others: key by key, value by value. No group stays
//! amid a change of its voters, where it bears fewer losses. At no time is a replica given up for lost, or its state
//! found damaged, where the disk is sound.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::{GroupId, StoreId};
use hedgerow_pages::GroupReplica;
use hedgerow_protocol::{GroupRecord, Roles, ShardTable};

use super::losses::Losses;
use super::{census, voters};
use crate::failure::Failure;
use crate::plan::Plan;
use crate::view::ReadOnlyCluster;
use crate::world::{NodeIndex, World};

const ORACLE: &str = "replicas";
/// Members that lag behind have caught up within this time.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A prime number of milliseconds. In step with the renewals of a pair's lease, every poll could
/// find the leader one entry ahead of its followers.
const POLL_INTERVAL: Duration = Duration::from_millis(487);
/// Pairs read at once.
const PAGE: usize = 512;
/// What a replica logs when it finds its state damaged: at its start, and while it runs.
const REPAIR_REASONS: [&str; 2] = [
    " does not run: state damaged: ",
    " does not run: its state is damaged",
];

pub(super) type Contents = BTreeMap<Vec<u8>, Vec<u8>>;

pub(super) async fn contents(replica: &dyn GroupReplica) -> Option<(u64, Contents)> {
    let found = Arc::new(Mutex::new(None));
    let filling = Arc::clone(&found);
    replica
        .read(Box::new(move |view, index| {
            let Ok(view) = view else { return };
            let mut all = Contents::new();
            let mut from = Vec::new();
            loop {
                let Ok(page) = view.scan(&from, &[0xFF; 64], PAGE) else {
                    return;
                };
                let Some((last, _)) = page.last() else { break };
                from.clone_from(last);
                from.push(0);
                all.extend(page);
            }
            *filling.lock().expect("no panic under this lock") = Some((index, all));
        }))
        .await;
    let mut found = found.lock().expect("no panic under this lock");
    found.take()
}

/// Judges what nodes have logged as errors.
///
/// # Errors
/// A replica was given up for lost, or its state was damaged, though nothing had happened to its disk.
pub fn check_losses(
    errors: &[(NodeIndex, String)],
    cluster: &ReadOnlyCluster,
) -> Result<(), Failure> {
    let is_lost = |(node, text): &&(NodeIndex, String)| {
        // A disk that fails reads for a minute is not sound, whatever it holds.
        let is_unreadable = text.contains("could not be read for ");
        let excused = is_unreadable && cluster.may_look_damaged(*node);
        text.contains(" is lost: ") && !excused && !cluster.is_deeply_damaged(*node)
    };
    // The replica repairs its state from its log or a peer, which would hide the bug behind the damage.
    let is_damaged = |(node, text): &&(NodeIndex, String)| {
        let is_repaired = REPAIR_REASONS.iter().any(|reason| text.contains(reason));
        is_repaired && !cluster.may_look_damaged(*node)
    };
    let (what, (node, text)) = match (errors.iter().find(is_lost), errors.iter().find(is_damaged)) {
        (Some(error), _) => ("gave up a Raft replica", error),
        (None, Some(error)) => ("found a Raft replica's state damaged", error),
        (None, None) => return Ok(()),
    };
    let text = format!("node {node} {what}, though no fault damaged its disk: {text}");
    Err(Failure::correctness(ORACLE, text))
}

/// Waits until every member of every group runs, whole, at one index with the others, and compares
/// them there.
///
/// # Errors
/// Two replicas at one index differ; or some member lags, is damaged or does not run for too long.
pub async fn check_groups(
    world: &World,
    cluster: &ReadOnlyCluster,
    lost_disks: usize,
) -> Result<(), Failure> {
    let timeout = timeout(cluster.plan());
    let give_up_ns = world.now_ns() + u64::try_from(timeout.as_nanos()).expect("some minutes");
    let mut open: BTreeSet<GroupId> = groups(cluster);
    if open.is_empty() {
        return Err(Failure::liveness(ORACLE, "no node knows of any Raft group"));
    }
    let mut last = String::new();
    while world.now_ns() < give_up_ns {
        for group in open.clone() {
            match compare(cluster, group, lost_disks).await? {
                None => {
                    open.remove(&group);
                }
                Some(reason) => last = format!("in {group}, {reason}"),
            }
        }
        if open.is_empty() {
            return Ok(());
        }
        world.sleep(POLL_INTERVAL).await;
    }
    let text = format!(
        "{} Raft groups have not converged after {timeout:?}; {last}",
        open.len()
    );
    Err(Failure::liveness(ORACLE, text))
}

/// A follower gets one append for each round trip. With one entry in each, it gains 20 entries a second
/// between distant data centres, and may be thousands behind.
fn timeout(plan: &Plan) -> Duration {
    let appends_singly = plan
        .tunables
        .is_some_and(|it| it.limits.append_entries == 1);
    match appends_singly && plan.latency.is_some() {
        true => 5 * TIMEOUT,
        false => TIMEOUT,
    }
}

/// Every group of a table.
pub(crate) fn records(table: ShardTable) -> Vec<GroupRecord> {
    let mut records: Vec<GroupRecord> = table.distinct().into_iter().cloned().collect();
    records.push(table.root);
    records
}

fn groups(cluster: &ReadOnlyCluster) -> BTreeSet<GroupId> {
    let nodes = cluster.nodes().into_iter();
    nodes
        .flat_map(|(_, node)| records(node.groups().directory().table()))
        .map(|record| record.group)
        .collect()
}

fn members_wanted(cluster: &ReadOnlyCluster) -> usize {
    let running = cluster.nodes().into_iter().map(|(index, _)| index);
    let voters = running.filter(|index| cluster.plan().roles(*index).contains(Roles::PAGES));
    let places = Vec::from_iter(voters.map(|index| census::place(cluster, index)));
    voters::fewest(&places, cluster.group_replicas())
}

/// None: all members stand at one index and are equal. Else: why they cannot be compared yet.
async fn compare(
    cluster: &ReadOnlyCluster,
    group: GroupId,
    lost_disks: usize,
) -> Result<Option<String>, Failure> {
    let tables = cluster.nodes().into_iter();
    let newest = tables
        .map(|(_, node)| node.groups().directory().table())
        .max_by_key(|table| table.epoch);
    let record = newest
        .into_iter()
        .flat_map(records)
        .find(|record| record.group == group);
    let Some(record) = record else {
        return Ok(Some("no node's shard table lists the group".into()));
    };
    let wanted = members_wanted(cluster);
    if record.members.len() < wanted {
        let count = record.members.len();
        return Ok(Some(format!(
            "there are {count} members instead of {wanted}"
        )));
    }
    let mut seen: Vec<(NodeIndex, u64, Contents)> = Vec::new();
    let mut described = String::new();
    for (index, node) in cluster.nodes() {
        for replica in node.replicas() {
            let named = replica.group() == group
                && record
                    .members
                    .iter()
                    .any(|one| one.member == replica.member());
            if named && replica.leadership().changes_to.is_some() {
                return Ok(Some("a membership change has not finished".into()));
            }
            if named && let Some((applied, contents)) = contents(&*replica).await {
                seen.push((index, applied, contents));
                described.push_str(&format!("\n  node {index}: {}", replica.describe()));
            }
        }
    }
    for (position, (node, applied, contents)) in seen.iter().enumerate() {
        for (other, other_applied, other_contents) in &seen[..position] {
            if applied == other_applied && contents != other_contents {
                let key = first_difference(contents, other_contents);
                return Err(Failure::correctness(
                    ORACLE,
                    format!(
                        "the replicas of Raft group {group} on nodes {node} and {other} have \
                         both applied index {applied}, but their states differ: {key}"
                    ),
                ));
            }
        }
    }
    let indexes: Vec<u64> = seen.iter().map(|(_, applied, _)| *applied).collect();
    let together = indexes.windows(2).all(|pair| pair[0] == pair[1]);
    let losses = Losses::of(cluster, lost_disks);
    let stores = record.members.iter().map(|member| member.member.store);
    let gone: BTreeSet<StoreId> = stores.filter(|store| losses.excuse(*store)).collect();
    losses.bear(cluster, &gone, ORACLE)?;
    let members = record.members.len() - gone.len();
    if seen.len() == members && together {
        return Ok(None);
    }
    Ok(Some(format!(
        "{} of {members} members answer, and have applied the indexes {indexes:?}{described}",
        seen.len()
    )))
}

fn first_difference(one: &Contents, other: &Contents) -> String {
    let keys = one.keys().chain(other.keys());
    let mut different: Vec<&Vec<u8>> = keys
        .filter(|key| one.get(*key) != other.get(*key))
        .collect();
    different.sort();
    different.first().map_or_else(String::new, |key| {
        format!(
            "key {key:02x?} is {:02x?} on the first and {:02x?} on the second",
            one.get(*key),
            other.get(*key)
        )
    })
}
