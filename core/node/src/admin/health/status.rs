//! The state of the cluster, collected from the root, the shards and the nodes.
//!
//! Invariant: whoever did not answer is named, so that no partial sum passes for a total.

use std::collections::BTreeSet;

use futures_util::future::{join, join_all};
use hedgerow_env::{NodeId, TenantId, VirtualDiskId};
use hedgerow_protocol::{
    BackupHealth, ClusterReport, ClusterView, Condition, ConditionCause, DiskRecord, Extensions,
    FullStatus, HealthReport, NodeRecord, NodeReply, NodeRequest, PoolReport, ReplicationReport,
    Residence, RootAnswer, RootQuery, StatusView, StoreRecord,
};

use super::Health;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::admin::survey::{Copies, orphan_label};
use crate::control::{AdminError, Pending, unexpected_answer};
use crate::recovery::quorum::is_behind_small_mtu;
use crate::recovery::stopped_groups;

/// The state of the cluster, and what it was summed from.
pub(in crate::admin) struct StatusSurvey {
    pub(in crate::admin) status: FullStatus,
    disks: Vec<DiskRecord>,
    cluster: ClusterView,
    copies: Copies,
}

impl Health {
    #[inline(never)]
    pub(in crate::admin) fn status(&self) -> Pending<'_, StatusSurvey> {
        Box::pin(async move {
            let cluster = match self
                .groups
                .root_query(RootQuery::Cluster, GROUP_TIMEOUT)
                .await
            {
                Ok(RootAnswer::Cluster(cluster)) => cluster,
                Ok(_) => return Err(unexpected_answer()),
                Err(error) => {
                    let who = self.who_answers().await;
                    return Err(AdminError::TryAgain(format!("{error}; {who}")));
                }
            };
            let known = self.groups.cluster_view(GROUP_TIMEOUT).await?;
            let disks = self.lookup.disks().await?;
            let mut view = StatusView {
                cluster: cluster
                    .map(|cluster| cluster.to_string())
                    .unwrap_or_default(),
                nodes: known.topology.nodes.clone(),
                disks: u64::try_from(disks.len()).expect("usize fits 64 bits"),
                under_replicated_bytes: 0,
                damaged: 0,
                silent_groups: Vec::new(),
            };
            if self.groups.directory().table().distinct().is_empty() {
                // A node that has just started may not know the shards yet.
                self.cluster.newest_table().await?;
            }
            let (shards, copies) =
                join(self.nodes.shards(&mut view), self.surveyor.copies(&known)).await;
            let lacking = copies.sum.disks.iter();
            let lacking = lacking.map(|disk| disk.under_replicated_bytes).sum();
            // The shards' own counters know nothing of dead holders, and count copies that only
            // move.
            view.under_replicated_bytes = match copies.unreported.is_empty() {
                true => lacking,
                false => view.under_replicated_bytes.max(lacking),
            };
            let replies = self
                .cluster
                .ask_unless_down(&view.nodes, &NodeRequest::Health)
                .await;
            // A node that was replaced is not waited for, and shares its name with one that
            // answers.
            let replies = view.nodes.iter().zip(&replies).filter(|(node, reply)| {
                let status = known.state.node(node.node);
                reply.is_some() || status.is_none_or(|status| status.replaced_by.is_none())
            });
            let silent_nodes;
            (view.damaged, silent_nodes) = damage(replies);
            let status = FullStatus {
                view,
                silent_nodes,
                shards,
            };
            Ok(StatusSurvey {
                status,
                disks,
                cluster: known,
                copies,
            })
        })
    }

    #[inline(never)]
    pub(in crate::admin) fn health(&self) -> Pending<'_, HealthReport> {
        Box::pin(async move {
            let StatusSurvey {
                status,
                mut disks,
                cluster,
                mut copies,
            } = self.status().await?;
            let nodes = &status.view.nodes;
            let replies = self.cluster.ask_unless_down(nodes, &NodeRequest::Pools);
            let (replies, conditions) = join(replies, self.surveyor.conditions(&cluster)).await;
            let (surveyor, sum) = (&self.surveyor, &mut copies.sum);
            surveyor.add_corruption(&cluster, &conditions, sum).await;
            surveyor.add_inherited_faults(&cluster, sum).await?;
            self.lookup.add_retained(&cluster, &mut disks).await?;
            let factors = disks.iter().map(|disk| disk.policy.replication_factor);
            let mut report = ClusterReport {
                pools: pools(nodes, replies),
                replication_factors: factors.collect::<BTreeSet<_>>().into_iter().collect(),
                feature_level: self.groups.feature_level(GROUP_TIMEOUT).await?,
                status,
                extensions: Extensions::default(),
            };
            self.nodes.add_last_known_pools(&mut report).await;
            let root = self.groups.directory().table().root.members;
            let mut health = HealthReport {
                cluster: report,
                state: (*cluster.state).clone(),
                root_members: root.iter().map(|member| member.node).collect(),
                disks: labels(&disks, &copies.sum),
                replication: copies.sum,
                unreported: copies.unreported,
                extensions: Extensions::default(),
            };
            self.nodes
                .add_maintenance_ends(&mut health.state.nodes)
                .await;
            health.set_demotable_bytes(demotable_bytes(&disks, &cluster, &health.replication));
            if let Some(scheme) = self.disks.widest_scheme(&health.replication).await? {
                health.set_widest_scheme(scheme);
            }
            health.set_conditions(&conditions.of_cluster(&disks));
            self.add_stopped_groups(&mut health).await;
            self.damage.add_missing_writes(&disks, &mut health).await?;
            let proxies = (&cluster, &conditions.exports);
            Box::pin(self.surveyor.add_unexported(proxies, &disks, &mut health)).await?;
            self.nodes
                .add_stop_warning(&cluster, &disks, &mut health)
                .await?;
            self.add_refused_schedules(&disks, &mut health).await?;
            health.set_issued(self.access.announced().await?);
            health.set_unfinished_disks(unfinished(&disks));
            let jobs = self.backups.scheduled_backups().await?.jobs;
            health.set_backups(&BackupHealth::of(&jobs, self.backups.backup_time()));
            Ok(health)
        })
    }

    /// Puts first the condition of the groups that damaged replicas keep from electing a leader.
    async fn add_stopped_groups(&self, health: &mut HealthReport) {
        if !health.cluster.status.view.silent_groups.is_empty()
            && let Some(advice) = Box::pin(stopped_groups::advice(&self.groups)).await
        {
            let mut stopped = Condition::new(ConditionCause::REPLICA_DAMAGED, "", 0, &advice);
            stopped.is_critical = true;
            let mut report = health.conditions();
            report.conditions.insert(0, stopped);
            health.set_conditions(&report);
        }
    }

    /// When the root does not answer: which nodes do, of those that were known last.
    async fn who_answers(&self) -> String {
        let topology = self.groups.directory().topology();
        let replies = join_all(
            topology
                .nodes
                .iter()
                .map(|node| self.cluster.ask_node(node, &NodeRequest::Health)),
        )
        .await;
        let mut text = roll_call(topology.nodes.iter().zip(&replies));
        let found = self.rpc.black_holes();
        if let Some(mtu) = found.iter().map(|(_, mtu)| mtu).min() {
            let lost = format!("packets above {mtu} bytes are lost between this node and");
            let is_cut = |node: &&NodeRecord| found.iter().any(|(id, _)| *id == node.node);
            let cut = Vec::from_iter(topology.nodes.iter().filter(is_cut).map(|it| &*it.name));
            text = match is_behind_small_mtu(&self.groups) {
                true => format!(
                    "{lost} the others: check the MTU of this node's interface and switch port"
                ),
                false => format!("{text}; {lost} {}: check the MTU there", cut.join(", ")),
            };
        }
        text
    }

    /// Names the tenants whose quotas have no room for their scheduled snapshots.
    async fn add_refused_schedules(
        &self,
        disks: &[DiskRecord],
        health: &mut HealthReport,
    ) -> Result<(), AdminError> {
        if disks.iter().any(|disk| disk.tenant != TenantId(0)) {
            let tenants = self.lookup.tenants().await?.into_iter();
            let refused = tenants.filter(|one| !one.refused_schedules().is_empty());
            let names: Vec<String> = refused.map(|one| one.record.name).collect();
            health.set_tenants_with_refused_schedules(&names);
        }
        Ok(())
    }
}

/// The pools of those `nodes` that have answered.
fn pools(nodes: &[NodeRecord], replies: Vec<Option<NodeReply>>) -> Vec<(NodeId, Vec<PoolReport>)> {
    let of_node = |(node, reply): (&NodeRecord, _)| match reply {
        Some(NodeReply::Pools(pools)) => Some((node.node, pools)),
        _ => None,
    };
    nodes.iter().zip(replies).filter_map(of_node).collect()
}

/// The names of the disks whose import or restore has not finished.
fn unfinished(disks: &[DiskRecord]) -> impl Iterator<Item = &str> {
    let ready = (disks.iter()).filter(|it| it.state == hedgerow_protocol::DiskState::Ready);
    let marked = ready.filter(|it| hedgerow_protocol::is_unfinished(&it.description));
    marked.map(|it| it.name.as_str())
}

/// The bytes on flash, in all copies, of the tiered disks that have enough nodes with HDD pools.
fn demotable_bytes(disks: &[DiskRecord], view: &ClusterView, copies: &ReplicationReport) -> u64 {
    let is_hdd = |store: &StoreRecord| store.residence == Residence::Hdd && !store.is_draining();
    let nodes = view.topology.nodes.iter();
    let nodes = nodes.filter(|node| node.keeps_data() && node.stores.iter().any(is_hdd));
    let hdd_nodes = nodes.count();
    let demotable = |record: &DiskRecord| {
        let factor = record.policy.replication_factor;
        let can_move =
            record.policy.residence == Residence::Auto && usize::from(factor) <= hdd_nodes;
        let disk = can_move.then(|| copies.disk(record.disk))?;
        let mut bytes = disk.tiers()?.flash_bytes;
        if let Some(coded) = disk.coded() {
            // Only what is not coded has copies.
            let coded_bytes = coded.coded_bytes + coded.dead_bytes;
            bytes = bytes.min(disk.stored_bytes.saturating_sub(coded_bytes));
        }
        Some(bytes.saturating_mul(factor.into()))
    };
    disks
        .iter()
        .filter_map(demotable)
        .fold(0, u64::saturating_add)
}

/// The names of the disks, and of the deleted ones whose data deduplicated disks still use.
fn labels(disks: &[DiskRecord], copies: &ReplicationReport) -> Vec<(VirtualDiskId, String)> {
    let mut labels: Vec<_> = disks.iter().map(|one| (one.disk, one.label())).collect();
    if disks.iter().any(|one| one.policy.deduplication) {
        let known: BTreeSet<_> = disks.iter().map(|one| one.disk).collect();
        let placed = copies.disks.iter().filter(|one| one.containers > 0);
        let gone = placed.filter(|one| !known.contains(&one.disk));
        labels.extend(gone.map(|one| (one.disk, orphan_label(one.disk))));
    }
    labels
}

/// The damaged copies that nodes told of, and the names of those that told nothing.
fn damage<'a>(
    replies: impl Iterator<Item = (&'a NodeRecord, &'a Option<NodeReply>)>,
) -> (u64, Vec<String>) {
    let mut sum = 0;
    let mut silent = Vec::new();
    for (node, reply) in replies {
        match reply {
            Some(NodeReply::Healthy { damaged }) => sum += damaged,
            _ => silent.push(node.name.clone()),
        }
    }
    (sum, silent)
}

/// Who answers and who does not, for people.
fn roll_call<'a>(replies: impl Iterator<Item = (&'a NodeRecord, &'a Option<NodeReply>)>) -> String {
    let (answering, silent): (Vec<_>, Vec<_>) = replies.partition(|(_, reply)| reply.is_some());
    let names = |nodes: &[(&NodeRecord, &Option<NodeReply>)]| {
        let names: Vec<&str> = nodes.iter().map(|(node, _)| node.name.as_str()).collect();
        names.join(", ")
    };
    if silent.is_empty() {
        return format!("all nodes answer ({}): ask again", names(&answering));
    }
    format!(
        "{} of {} nodes answer ({}), start the others or check the network to them: {}",
        answering.len(),
        answering.len() + silent.len(),
        names(&answering),
        names(&silent)
    )
}

#[cfg(test)]
mod tests {
    use hedgerow_env::NodeId;
    use hedgerow_protocol::{Location, Roles};

    use super::*;
    use hedgerow_protocol::NodeState;

    fn node(name: &str) -> NodeRecord {
        NodeRecord {
            node: NodeId(1),
            name: name.into(),
            address: String::new(),
            roles: Roles::ALL,
            location: Location::default(),
            stores: Vec::new(),
            state: NodeState::Up,
            reason: String::new(),
        }
    }

    #[test]
    fn without_a_majority_it_is_said_whom_to_start() {
        let nodes = ["a", "b", "c"].map(node);
        let told = |replies: &[Option<NodeReply>; 3]| roll_call(nodes.iter().zip(replies));
        let healthy = || Some(NodeReply::Healthy { damaged: 0 });
        let text = "1 of 3 nodes answer (b), start the others or check the network to them: a, c";
        assert_eq!(told(&[None, healthy(), None]), text);
        let text = "all nodes answer (a, b, c): ask again";
        assert_eq!(told(&[healthy(), healthy(), healthy()]), text);
    }

    #[test]
    fn who_tells_nothing_is_named() {
        let nodes = ["a", "b", "c"].map(node);
        let healthy = |damaged| Some(NodeReply::Healthy { damaged });
        let some = [healthy(3), None, healthy(0)];
        let told = damage(nodes.iter().zip(&some));
        assert_eq!(told, (3, vec!["b".into()]));
        let whole = [healthy(0), healthy(0), healthy(0)];
        assert_eq!(damage(nodes.iter().zip(&whole)), (0, Vec::new()));
    }
}
