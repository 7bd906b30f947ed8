//! Maintenance and removal of a node: checks what depends on it, then tells the root.
//!
//! Invariants: the root gets a command only if no node or store has come or gone since the check,
//! and applies it only on that view; the check has heard every shard, with no split under way; a
//! maintenance is reported as granted only after a second check, by a view that has it.
//! Does not: decide what is safe (`hedgerow_pages::root::absence` does).

use std::time::Duration;

use futures_util::future::try_join_all;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{NodeId, StoreId};
use hedgerow_pages::root::absence::{self, Holdings};
use hedgerow_protocol::{
    AdminReply, ClusterView, DiskRecord, DiskState, GroupRecord, Liveness, NodeRecord, NodeReport,
    NodeState, RefusalKind, ReplicationReport, RootCommand, RootOutcome, RootRefusal, ShardTable,
    SplitRecord, ViewIndex, check_maintenance,
};

use super::Nodes;
use crate::admin::cluster::{GROUP_TIMEOUT, Named, naming, unexpected};
use crate::control::AdminError;

/// A shard's leader must learn of the view and finish a walk before it reports.
const REPORT_TIMEOUT: Duration = Duration::from_secs(8);
/// A removal waits so long for the shards to drop destroyed disks.
const DROP_TIMEOUT: Duration = Duration::from_secs(2);
/// No attempt begins later than this, so that the answer comes before the client gives up.
const PATIENCE: Duration = Duration::from_secs(10);
/// Views that one request reads: a check takes two, and each concurrent change one or two more.
const ATTEMPTS: usize = 12;

/// What an operator asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NodeChange {
    Remove,
    Maintain { duration_ms: u64, force: bool },
    EndMaintenance,
}

/// The part of a view that a check depends on. Progress texts and fill levels are not in it, since
/// they change all the time.
#[derive(Debug, PartialEq, Eq)]
struct Availability {
    /// With whether each is in maintenance.
    nodes: Vec<(NodeId, NodeState, Liveness, bool)>,
    stores: Vec<(StoreId, Liveness)>,
}

impl Availability {
    fn of(view: &ClusterView) -> Self {
        let node = |record: &NodeRecord| {
            let status = view.state.node(record.node);
            let in_maintenance = status.is_some_and(|status| status.maintenance.is_some());
            let liveness = view.liveness_of(record);
            (record.node, record.state, liveness, in_maintenance)
        };
        let records = view.topology.nodes.iter();
        let stores = records.clone().flat_map(|record| &record.stores);
        Self {
            nodes: records.map(node).collect(),
            stores: stores
                .map(|store| (store.store, view.store_liveness(store.store)))
                .collect(),
        }
    }
}

fn reply(report: NodeReport) -> AdminReply {
    AdminReply::Node(Box::new(report))
}

impl Nodes {
    /// Answers `ReportNode`.
    pub(in crate::admin) async fn report_node(
        &self,
        named: &str,
    ) -> Result<AdminReply, AdminError> {
        let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
        let mut report = naming::find(&view, named)?.report(&view);
        let is_down = |record: &NodeRecord| view.liveness_of(record) != Liveness::Up;
        if report.record.as_ref().is_some_and(is_down)
            && let Some(time) = self.last_contact(report.status.node).await
        {
            hedgerow_admin::set_last_contact(&mut report, time);
        }
        self.add_maintenance_ends(std::slice::from_mut(&mut report.status))
            .await;
        Ok(reply(report))
    }

    /// Answers `RemoveNode`.
    pub(in crate::admin) async fn remove_node(
        &self,
        named: &str,
        check_only: bool,
    ) -> Result<AdminReply, AdminError> {
        let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
        match naming::find(&view, named)? {
            Named::Member(record) if check_only => {
                self.check_change(&view, record, NodeChange::Remove).await?;
                Ok(reply(Named::Member(record).report(&view)))
            }
            Named::Member(record) => self.change_node(record.node, NodeChange::Remove).await,
            removed @ Named::Removed(_) => Ok(reply(removed.report(&view))),
        }
    }

    /// Removes `node` if another has taken its name and address.
    pub(crate) async fn remove_if_replaced(&self, node: NodeId) -> Result<(), AdminError> {
        let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
        if (view.state.node(node)).is_some_and(|status| status.replaced_by.is_some()) {
            self.change_node(node, NodeChange::Remove).await?;
        }
        Ok(())
    }

    /// Answers `SetMaintenance`.
    pub(in crate::admin) async fn set_maintenance(
        &self,
        named: &str,
        duration_ms: Option<u64>,
        force: bool,
    ) -> Result<AdminReply, AdminError> {
        let change = match duration_ms {
            Some(duration_ms) => {
                check_maintenance(duration_ms).map_err(AdminError::invalid)?;
                NodeChange::Maintain { duration_ms, force }
            }
            None => NodeChange::EndMaintenance,
        };
        let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
        let node = naming::member(&view, named)?.node;
        let mut granted = self.change_node(node, change).await?;
        let began_at = self.env.cluster_time().estimate;
        let is_new = (view.state.node(node)).is_none_or(|status| status.maintenance.is_none());
        let is_checked = matches!(change, NodeChange::Maintain { force: false, .. });
        if is_new
            && is_checked
            && !active(Mutant::MaintenanceNotConfirmed)
            && let Err(refusal) = Box::pin(self.confirm_stop(node)).await
        {
            let Err(error) = Box::pin(self.change_node(node, NodeChange::EndMaintenance)).await
            else {
                return Err(refusal);
            };
            // Never `TryAgain`: a second request would find the maintenance granted.
            return Err(AdminError::invalid(format!(
                "{}. Do not stop {named}, though it may be shown in maintenance: ending that failed ({})",
                refusal.text(),
                error.text()
            )));
        }
        if let AdminReply::Node(report) = &mut granted {
            self.record_maintenance_end(&mut report.status, began_at)
                .await;
        }
        Ok(granted)
    }

    /// Checks and proposes `change`, and does both again while other changes get in between.
    async fn change_node(
        &self,
        node: NodeId,
        change: NodeChange,
    ) -> Result<AdminReply, AdminError> {
        let (id, deadline) = (naming::id_of(node), self.env.now() + PATIENCE);
        let (mut checked, mut proposed_on) = (None, None);
        for _ in 0..ATTEMPTS {
            let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
            let report = naming::find(&view, &id)?.report(&view);
            if change.is_done(&report, proposed_on) {
                return Ok(reply(report));
            }
            if self.env.now() >= deadline {
                break;
            }
            let availability = Some(Availability::of(&view));
            if checked != availability {
                let record = naming::member(&view, &id)?;
                self.check_change(&view, record, change).await?;
                checked = availability;
                continue;
            }
            let seen = ViewIndex::of(&view);
            proposed_on = Some(seen);
            match self.cluster.command(change.command(node, seen)).await? {
                RootOutcome::Done => return self.report_node(&id).await,
                RootOutcome::Refused(RootRefusal::NodesChanged { .. }) => {}
                RootOutcome::Refused(refusal) => return Err(refusal.into()),
                other => return Err(unexpected(&other)),
            }
        }
        let text = "nodes kept changing while the request was checked";
        Err(AdminError::TryAgain(text.into()))
    }

    async fn check_change(
        &self,
        view: &ClusterView,
        record: &NodeRecord,
        change: NodeChange,
    ) -> Result<(), AdminError> {
        match change {
            NodeChange::Remove => {
                self.check_removal(view, record).await?;
                self.check_chap_remains(record).await
            }
            NodeChange::Maintain { force: false, .. }
                if view.liveness_of(record) == Liveness::Up =>
            {
                self.check_stop(view, record).await
            }
            NodeChange::Maintain { .. } | NodeChange::EndMaintenance => Ok(()),
        }
    }

    async fn check_removal(
        &self,
        view: &ClusterView,
        record: &NodeRecord,
    ) -> Result<(), AdminError> {
        let (table, split) = self.cluster.table_and_split().await?;
        let groups = absence::groups(&table, split.as_ref());
        absence::check_removal(view, &groups, record).map_err(AdminError::invalid)?;
        // The containers of a disk that was just purged count until the shards have dropped them.
        let give_up = self.env.now() + DROP_TIMEOUT;
        while self.lookup.is_dropping().await? && self.env.now() < give_up {
            self.env.sleep(DROP_TIMEOUT / 20).await;
        }
        let reports = self.complete_reports(view, &table, split.as_ref()).await?;
        let mut sum = ReplicationReport::default();
        for report in &reports {
            sum.add(report.clone());
        }
        self.surveyor.add_inherited_faults(view, &mut sum).await?;
        let mut disks = self.lookup.disks().await?;
        self.lookup.add_retained(view, &mut disks).await?;
        disks.retain(|disk| sum.disk(disk.disk).unavailable_bytes > 0);
        let names: Vec<String> = disks.iter().map(|disk| disk.label()).collect();
        let holdings = Holdings::of(view, record, &reports);
        let Err(reason) = absence::check_removal_of_data(view, record, holdings, &names) else {
            return Ok(());
        };
        let lacks_data =
            holdings.last_copy_containers > 0 && view.liveness_of(record) != Liveness::Up;
        let is_trashed = |disk: &DiskRecord| disk.state == DiskState::Trashed;
        if lacks_data && !disks.is_empty() && disks.iter().all(is_trashed) {
            let text = format!(
                "{} holds the last copy of data of {}: bring the node back, or destroy that now \
                 (CLI: --purge) (REST: ?purge=true)",
                record.name,
                names.join(", ")
            );
            return Err(AdminError::Refused(RefusalKind::BLOCKED_BY_TRASH, text));
        }
        Err(match lacks_data {
            true => AdminError::Refused(RefusalKind::LAST_COPY, reason),
            false => AdminError::invalid(reason),
        })
    }

    /// Reports that cover every container. During a split some may be in no shard's report.
    pub(super) async fn complete_reports(
        &self,
        view: &ClusterView,
        table: &ShardTable,
        split: Option<&SplitRecord>,
    ) -> Result<Vec<ReplicationReport>, AdminError> {
        let splitting = || {
            let text = "a shard is being split, so what depends on the node cannot be checked";
            AdminError::TryAgain(text.into())
        };
        if split.is_some() {
            return Err(splitting());
        }
        let ask = |shard: &GroupRecord| self.groups.replication(shard.group, view, REPORT_TIMEOUT);
        let asked: Vec<_> = table.distinct().into_iter().map(ask).collect();
        let reports = try_join_all(asked).await.map_err(|error| {
            AdminError::TryAgain(format!("cannot check what depends on the node: {error}"))
        })?;
        let (after, split) = self.cluster.table_and_split().await?;
        if split.is_some() || after.distinct().len() != reports.len() {
            return Err(splitting());
        }
        Ok(reports)
    }
}

impl NodeChange {
    fn command(self, node: NodeId, seen: ViewIndex) -> RootCommand {
        let duration_ms = match self {
            Self::Remove => return RootCommand::RemoveNode { node, seen },
            Self::Maintain { duration_ms, .. } => Some(duration_ms),
            Self::EndMaintenance => None,
        };
        RootCommand::SetMaintenance {
            node,
            seen,
            duration_ms,
        }
    }

    /// Whether it has taken effect. A command whose reply was lost is sent again, and that copy is
    /// refused because the first one changed the view.
    fn is_done(self, node: &NodeReport, proposed_on: Option<ViewIndex>) -> bool {
        match (self, &node.status.maintenance, proposed_on) {
            (Self::Remove, ..) => node.record.is_none(),
            (Self::Maintain { duration_ms, .. }, Some(maintenance), Some(seen)) => {
                maintenance.began > seen.state && maintenance.duration_ms == duration_ms
            }
            _ => false,
        }
    }
}
