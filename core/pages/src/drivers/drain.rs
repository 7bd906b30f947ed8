//! The progress of drains: the root's leader reads the shards' reports and the table, and records
//! what is left on each draining node.
//!
//! Invariants: a node is *drained* only if every shard has reported that no placement names it, no
//! group names it, and no split was under way; that is withdrawn as soon as one names it again.
//! Does not: move anything. The leader of each group moves its own data and replicas.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::{Instant, event};
use hedgerow_protocol::{
    ClusterView, DRAINED_REASON, DrainProgress, DrainReport, GroupRecord, Liveness, MemberId,
    NodeRecord, NodeState, ReplicationReport, Roles, RootAnswer, RootCommand, RootQuery,
    ShardTable, SplitRecord,
};

use super::Drivers;
use crate::replica::GroupReplica;
use crate::root::absence::{self, Holdings, counted, is_member};

/// A shard's leader must learn of the topology and finish a walk before it reports.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// A group that does not tell its members by then is asked again in the next round.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(3);
/// Between two rounds while every draining node is drained: little is ever placed on one.
const DRAINED_PAUSE: Duration = Duration::from_secs(10);
/// Between two changes of mere progress: each makes every node fetch the topology.
const PROGRESS_PAUSE: Duration = Duration::from_secs(3);
/// Shards asked at once, so that their reports do not crowd out other replies.
const SHARDS_AT_ONCE: usize = 64;
/// A group gives up a voter without a successor only if this many stay.
const VOTERS_KEPT_MIN: usize = 3;

/// What one round goes by.
struct Survey {
    view: ClusterView,
    table: ShardTable,
    split: Option<SplitRecord>,
    /// Of the shards that answered.
    reports: Vec<ReplicationReport>,
}

/// What is left on one draining node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Left {
    holdings: Holdings,
    /// Groups that it is a member of.
    replicas: u64,
    /// Those in which no other node can take its place.
    blocked_replicas: u64,
    /// Shards that did not report.
    silent_shards: u64,
    is_splitting: bool,
    /// Whether some copy waits for room.
    lacks_room: bool,
}

impl Left {
    /// The reason of the node, for people.
    fn text(self) -> String {
        let containers = self.holdings.containers;
        let mut parts = Vec::new();
        if containers > 0 {
            let left = format!("{} left", counted(containers, "container"));
            parts.push(match self.holdings.blocked_containers {
                0 => left,
                blocked if self.lacks_room => {
                    format!(
                        "{left}, {blocked} {} more room or another node",
                        need(blocked)
                    )
                }
                blocked => format!("{left}, {blocked} {} another node", need(blocked)),
            });
        }
        if self.silent_shards > 0 {
            let shards = counted(self.silent_shards, "shard");
            parts.push(format!("no report from {shards}"));
        } else if containers == 0 && self.is_splitting {
            parts.push("waiting for a shard split to end".to_owned());
        } else if containers == 0 && self.replicas == 0 {
            return DRAINED_REASON.to_owned();
        } else if containers == 0 {
            parts.push("holds no data".to_owned());
        }
        let replicas = counted(self.replicas, "metadata replica");
        let blocked = self.blocked_replicas;
        let lacking = format!("{} another node with role pages", need(blocked));
        match self.replicas {
            0 => {}
            all if all == blocked => parts.push(format!("{replicas} {lacking}")),
            _ if blocked == 0 => parts.push(format!("{replicas} left")),
            _ => parts.push(format!("{replicas} left, {blocked} {lacking}")),
        }
        parts.join("; ")
    }
}

fn need(count: u64) -> &'static str {
    if count == 1 { "needs" } else { "need" }
}

fn draining(view: &ClusterView) -> impl Iterator<Item = &NodeRecord> {
    let nodes = view.topology.nodes.iter();
    nodes.filter(|node| node.state == NodeState::Draining)
}

fn is_drained(view: &ClusterView, record: &NodeRecord) -> bool {
    let status = view.state.node(record.node);
    record.reason == DRAINED_REASON && status.is_some_and(|status| status.drained)
}

impl Survey {
    fn left(&self, record: &NodeRecord) -> Left {
        let mut groups = absence::groups(&self.table, self.split.as_ref());
        groups.retain(|group| is_member(group, record.node));
        let blocked = groups.iter().filter(|group| self.is_blocked(group));
        let count = |count: usize| u64::try_from(count).expect("usize fits 64 bits");
        Left {
            holdings: Holdings::of(&self.view, record, &self.reports),
            replicas: count(groups.len()),
            blocked_replicas: count(blocked.count()),
            silent_shards: count(self.table.distinct().len() - self.reports.len()),
            is_splitting: self.split.is_some(),
            lacks_room: (self.reports.iter().flat_map(|report| &report.disks))
                .any(|disk| disk.waiting_for_room_bytes() > 0),
        }
    }

    /// Whether a draining member of `group` has to wait for another node.
    fn is_blocked(&self, group: &GroupRecord) -> bool {
        let usable = self.view.topology.nodes.iter().filter(|node| {
            node.roles.contains(Roles::PAGES)
                && node.state == NodeState::Up
                && self.view.liveness_of(node) == Liveness::Up
        });
        let (staying, spare): (Vec<_>, Vec<_>) =
            usable.partition(|node| is_member(group, node.node));
        spare.is_empty() && staying.len() < VOTERS_KEPT_MIN
    }

    /// What the root is to record. Changes of mere progress are left out unless `with_progress`.
    fn changes(&self, with_progress: bool) -> Vec<DrainProgress> {
        let changed = draining(&self.view).filter_map(|record| {
            let left = self.left(record);
            let is_named = left.holdings.containers > 0 || left.replicas > 0;
            let was_drained = is_drained(&self.view, record);
            // A silent shard or a split is no evidence that anything came back.
            if was_drained && !is_named {
                return None;
            }
            let reason = left.text();
            let drained = reason == DRAINED_REASON;
            let has_moved = with_progress && reason != record.reason;
            (drained != was_drained || has_moved).then_some(DrainProgress {
                node: record.node,
                drained,
                reason,
            })
        });
        changed.collect()
    }
}

impl Drivers {
    /// The rounds of the root's leader.
    pub(super) async fn draining(self) {
        let (mut rests_until, mut progress_due) = (Instant::default(), Instant::default());
        loop {
            self.env.sleep(self.config.round).await;
            let Some((replica, _)) = self.leading_root() else {
                continue;
            };
            let answer = self.root_answer(&replica, RootQuery::ClusterState).await;
            let Some(RootAnswer::ClusterState(topology, state)) = answer else {
                continue;
            };
            let view = ClusterView {
                topology: Arc::new(topology),
                state: state.into(),
            };
            let is_idle = draining(&view).all(|record| is_drained(&view, record));
            if draining(&view).next().is_none() || (is_idle && self.env.now() < rests_until) {
                continue;
            }
            let Some(survey) = self.survey_drains(&replica, view).await else {
                continue;
            };
            let now = self.env.now();
            rests_until = now + DRAINED_PAUSE;
            let mut changes = survey.changes(now >= progress_due);
            self.confirm_drained(&survey, &mut changes).await;
            if changes.is_empty() {
                continue;
            }
            progress_due = now + PROGRESS_PAUSE;
            for DrainProgress { node, reason, .. } in &changes {
                event!(self.env, Info, "pages", "draining {node}: {reason}");
            }
            let command = RootCommand::ReportDrains(DrainReport {
                topology_index: survey.view.topology.index,
                epoch: survey.table.epoch,
                nodes: changes,
            });
            self.propose_root(vec![command]).await;
        }
    }

    /// Drops the changes to *drained* unless every group's leader confirms that the node is no
    /// member. The table lacks learners, and voters that were added just before the drain began; no
    /// later one gets a replica number.
    async fn confirm_drained(&self, survey: &Survey, changes: &mut Vec<DrainProgress>) {
        if !changes.iter().any(|change| change.drained) {
            return;
        }
        let mut answers = Vec::new();
        for groups in absence::groups(&survey.table, None).chunks(SHARDS_AT_ONCE) {
            let ask = |record: &&GroupRecord| self.client.members(record.group, MEMBERS_TIMEOUT);
            answers.extend(join_all(groups.iter().map(ask)).await);
        }
        let is_confirmed = |record: &NodeRecord| {
            let stores = absence::stores_of(&survey.view, record);
            let lacks_it = |all: &Vec<MemberId>| all.iter().all(|one| !stores.contains(&one.store));
            answers
                .iter()
                .all(|answer| answer.as_ref().is_ok_and(lacks_it))
        };
        changes.retain(|change| {
            !change.drained || survey.view.record(change.node).is_some_and(is_confirmed)
        });
    }

    /// The table and the split that is under way.
    async fn table_and_split(
        &self,
        replica: &Arc<dyn GroupReplica>,
    ) -> Option<(ShardTable, Option<SplitRecord>)> {
        let table = self.root_answer(replica, RootQuery::Table).await?;
        match (table, self.root_answer(replica, RootQuery::Split).await?) {
            (RootAnswer::Table(table), RootAnswer::Split(split)) => Some((table, split)),
            _ => None,
        }
    }

    /// Asks every shard. `None` if the table or the split changed meanwhile: containers may then
    /// have been in neither report.
    async fn survey_drains(
        &self,
        replica: &Arc<dyn GroupReplica>,
        view: ClusterView,
    ) -> Option<Survey> {
        let before = self.table_and_split(replica).await?;
        // Any cluster state will do: who is a member does not depend on it.
        let asked = ClusterView {
            topology: Arc::clone(&view.topology),
            state: Arc::default(),
        };
        let mut reports = Vec::new();
        for shards in before.0.distinct().chunks(SHARDS_AT_ONCE) {
            let ask = |shard: &&GroupRecord| {
                let client = &self.client;
                client.replication(shard.group, &asked, REPORT_TIMEOUT)
            };
            reports.extend(join_all(shards.iter().map(ask)).await.into_iter().flatten());
        }
        let after = self.table_and_split(replica).await?;
        let (table, split) = (after == before).then_some(after)?;
        Some(Survey {
            view,
            table,
            split,
            reports,
        })
    }
}

#[cfg(test)]
#[path = "drain_tests.rs"]
mod tests;
