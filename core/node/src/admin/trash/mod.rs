//! [`Trash`]: answers the requests on deletions and the trash (docs/protocol/trash.md), and purges
//! what has expired or takes space that a pool needs.
//!
//! Invariant: with an `owner`, which is the tenant that asks, another's entry is *not found*.
//! Does not: check what guards a disk against deletion (`disks` does), or a quota (the root does).

mod expiry;
mod pressure;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use hedgerow_admin::USED_PERCENT_WARNING;
use hedgerow_env::{Env, TenantId, VirtualDiskId};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    BlockedCommand, DiskDeletion, DiskEntry, DiskRecord, DiskState, LEASE_WAIT_MS,
    LEVEL_SAFE_DEFAULTS, MemberKind, NodeState, Principal, RefusalKind, RootCommand, RootOutcome,
    TrashCommand, TrashEntry, TrashFilter, TrashId, TrashPage, TrashQuery, TrashReply,
    TrashRequest, no_trash_warning,
};

use crate::admin::access::Access;
use crate::admin::cluster::{ClusterClient, GROUP_TIMEOUT, id_of, member, unexpected, view};
use crate::admin::disks::{Disks, check_chosen_name};
use crate::admin::guards::BucketGuards;
use crate::admin::lookup::{Lookup, no_such_disk, owns, shown_disk_size};
use crate::admin::nodes::Nodes;
use crate::admin::survey::Surveyor;
use crate::control::AdminError;

/// Answers the requests on the trash, and empties it.
pub(crate) struct Trash {
    env: Env,
    groups: GroupClient,
    cluster: Arc<ClusterClient>,
    lookup: Arc<Lookup>,
    access: Arc<Access>,
    guards: Arc<BucketGuards>,
    surveyor: Arc<Surveyor>,
    nodes: Arc<Nodes>,
    disks: Arc<Disks>,
}

/// What [`Trash`] is built from.
pub(super) struct Parts<'a> {
    pub(super) cluster: &'a Arc<ClusterClient>,
    pub(super) lookup: &'a Arc<Lookup>,
    pub(super) access: &'a Arc<Access>,
    pub(super) guards: &'a Arc<BucketGuards>,
    pub(super) surveyor: &'a Arc<Surveyor>,
    pub(super) nodes: &'a Arc<Nodes>,
    pub(super) disks: &'a Arc<Disks>,
}

impl Trash {
    pub(super) fn new(parts: &Parts<'_>) -> Arc<Self> {
        Arc::new(Self {
            env: parts.cluster.env().clone(),
            groups: parts.cluster.groups().clone(),
            cluster: Arc::clone(parts.cluster),
            lookup: Arc::clone(parts.lookup),
            access: Arc::clone(parts.access),
            guards: Arc::clone(parts.guards),
            surveyor: Arc::clone(parts.surveyor),
            nodes: Arc::clone(parts.nodes),
            disks: Arc::clone(parts.disks),
        })
    }

    pub(super) async fn answer_trash(
        &self,
        caller: &Principal,
        request: TrashRequest,
    ) -> Result<TrashReply, AdminError> {
        let owner = caller.tenant();
        match request {
            TrashRequest::Delete(deletion) => self.delete(caller, &deletion).boxed().await,
            TrashRequest::DeleteBucket(deletion) => {
                let found = self
                    .lookup
                    .entries_by_id(deletion.disk)
                    .await?
                    .entries
                    .pop();
                if found.is_some_and(|it| !it.options.is_bucket() || !owns(owner, &it.record)) {
                    return Err(no_such_disk(&deletion.name));
                }
                self.delete(caller, &deletion).boxed().await
            }
            TrashRequest::List { filter, after } => {
                let page = self.list(owner, filter, after).boxed().await?;
                Ok(TrashReply::Page(page))
            }
            TrashRequest::Undelete { id, name } => self.undelete(owner, id, name).boxed().await,
            TrashRequest::Purge { id, name } => {
                self.cluster.check_level(LEVEL_SAFE_DEFAULTS).await?;
                // The audit log records the name, so it must be that of the entry which is purged.
                let entry = self.lookup.trash_entry(owner, id.disk).await?;
                if entry.is_some_and(|entry| entry.record.id == id && entry.name != name) {
                    let text = format!(
                        "the entry {} of the trash is not called {name:?}",
                        id.disk.0
                    );
                    return Err(AdminError::Refused(RefusalKind::NOT_FOUND, text));
                }
                self.purge(id).await.map(|()| TrashReply::Purged)
            }
        }
    }

    async fn purge(&self, id: TrashId) -> Result<(), AdminError> {
        self.propose(TrashCommand::Purge(id)).await
    }

    async fn propose(&self, command: TrashCommand) -> Result<(), AdminError> {
        match self.cluster.command(RootCommand::Trash(command)).await? {
            RootOutcome::Done => Ok(()),
            RootOutcome::Refused(refusal) => Err(refusal.into()),
            other => Err(unexpected(&other)),
        }
    }

    /// An entry that has not been stamped yet ages from about now.
    fn dated(&self, mut entry: TrashEntry) -> TrashEntry {
        let now = self.env.cluster_time().latest;
        entry.record.deleted = entry.record.deleted.or(Some(now));
        entry
    }

    async fn delete(
        &self,
        caller: &Principal,
        deletion: &DiskDeletion,
    ) -> Result<TrashReply, AdminError> {
        let has_trash = match self.cluster.check_level(LEVEL_SAFE_DEFAULTS).await {
            Ok(()) => true,
            Err(AdminError::Refused(..)) => false,
            Err(error) => return Err(error),
        };
        let record = self.disks.delete(caller, deletion).boxed().await?;
        let is_destroyed = (record.as_ref()).is_some_and(|it| it.state == DiskState::Deleting);
        let (name, mut warnings, mut entry) = (&deletion.name, Vec::new(), None);
        if has_trash && !is_destroyed {
            let found = self
                .lookup
                .trash_entry(caller.tenant(), deletion.disk)
                .await;
            // The deletion is committed, so this must not pass for a refusal.
            let found = found.map_err(|error| AdminError::Unknown(error.text().into()))?;
            entry = found.map(|entry| Box::new(self.dated(entry)));
        } else if !has_trash && is_destroyed && !deletion.purge {
            warnings.push(no_trash_warning(name));
        }
        let state = self.groups.directory().view().state;
        let is_crowded = (state.stores.iter())
            .any(|store| store.failure.is_none() && store.used_percent > USED_PERCENT_WARNING);
        if entry.is_some() && is_crowded {
            warnings.push(format!(
                "a pool is more than {USED_PERCENT_WARNING} % full, so {name} may be purged at any \
                 moment"
            ));
        }
        let name = record.as_ref().map_or("", |record| &record.name);
        let exports = self.cluster.exports_of(name).await;
        Ok(TrashReply::Deleted {
            disk: record.map(|record| Box::new(view(record, &exports))),
            entry,
            warnings,
        })
    }

    async fn list(
        &self,
        owner: Option<TenantId>,
        filter: TrashFilter,
        after: Option<VirtualDiskId>,
    ) -> Result<TrashPage, AdminError> {
        self.cluster.check_level(LEVEL_SAFE_DEFAULTS).await?;
        let mut page = match filter {
            TrashFilter::Blocking(BlockedCommand::DrainNode(node)) => {
                self.blocking_node(&node, after).await?
            }
            filter => {
                let query = TrashQuery {
                    filter,
                    owner,
                    after,
                };
                self.lookup.trash_page(query).await?
            }
        };
        page.entries = page.entries.into_iter().map(|it| self.dated(it)).collect();
        Ok(page)
    }

    /// What keeps a node from draining or, if it drains already or is down, from being removed.
    async fn blocking_node(
        &self,
        named: &str,
        after: Option<VirtualDiskId>,
    ) -> Result<TrashPage, AdminError> {
        let cluster = self.groups.cluster_view(GROUP_TIMEOUT).await?;
        let node = member(&cluster, named)?;
        let is_up = cluster.liveness_of(node) == hedgerow_protocol::Liveness::Up;
        let mut query = TrashQuery {
            after,
            ..TrashQuery::default()
        };
        if is_up && node.state != NodeState::Draining {
            query.filter = TrashFilter::Blocking(BlockedCommand::DrainNode(id_of(node.node)));
            return self.lookup.trash_page(query).await;
        }
        let mut page = self.lookup.trash_page(query).await?;
        let relying = self.nodes.relying_on_chap(node).await?;
        let mut blockers = BTreeSet::from_iter(relying.iter().map(|entry| entry.record.disk));
        if !is_up {
            let mut copies = self.surveyor.copies(&cluster).await.sum;
            (self.surveyor.add_inherited_faults(&cluster, &mut copies)).await?;
            let listed = page.entries.iter().map(|entry| entry.record.id.disk);
            blockers.extend(listed.filter(|disk| copies.disk(*disk).unavailable_bytes > 0));
        }
        (page.entries).retain(|entry| blockers.contains(&entry.record.id.disk));
        Ok(page)
    }

    async fn undelete(
        &self,
        owner: Option<TenantId>,
        id: TrashId,
        name: String,
    ) -> Result<TrashReply, AdminError> {
        self.cluster.check_level(LEVEL_SAFE_DEFAULTS).await?;
        // Without an entry this is a retry, or the root refuses it.
        let entry = self.lookup.trash_entry(owner, id.disk).await?;
        let former_name = entry.as_ref().map_or(&name, |entry| &entry.name).clone();
        if let Some(entry) = entry.filter(|entry| entry.record.id == id) {
            if name != entry.name || matches!(entry.kind, MemberKind::Bucket(_)) {
                self.check_name(&entry, &name).boxed().await?;
            }
            self.await_former_holders(&entry).await;
        }
        let command = RootCommand::Trash(TrashCommand::Undelete { id, owner, name });
        let mut record = self.cluster.disk_command(command).await?;
        if record.name != former_name {
            self.disks.pause_backup_expiry(record.disk).await;
        }
        // The undelete is committed, so a failure to describe it is only a warning.
        let warnings = match self.lookup.entry(record.disk).await {
            Ok(entry) => {
                record.size_bytes = shown_disk_size(&entry);
                self.undelete_warnings(owner, &entry, &former_name).await
            }
            Err(error) => vec![format!("its barred hosts are unknown: {}", error.text())],
        };
        let exports = self.cluster.exports_of(&record.name).await;
        let disk = Box::new(view(record, &exports));
        Ok(TrashReply::Undeleted { disk, warnings })
    }

    /// A disk or share takes only a name that a rename could give it. A bucket must not take the
    /// name of a Swift container that its tenant uses.
    async fn check_name(&self, entry: &TrashEntry, name: &str) -> Result<(), AdminError> {
        let mut disks = self.lookup.entries_with_trash().await?;
        let own = (disks.iter()).position(|it| it.record.disk == entry.record.id.disk);
        let Some(mut own) = own.map(|position| disks.swap_remove(position)) else {
            return Ok(());
        };
        if !own.options.is_bucket() {
            return self.disks.check_new_name(&own, name).await;
        }
        if name != entry.name {
            check_chosen_name(name).map_err(AdminError::invalid)?;
            own.options.rename_bucket(entry.record.id.generation);
            name.clone_into(&mut own.record.name);
        }
        BucketGuards::check_container_can_return(&disks, &own)
    }

    /// A forced deletion ends attachments without waiting for their leases. A former holder must
    /// have stopped serving, and have reported its hosts, before the disk has another.
    async fn await_former_holders(&self, entry: &TrashEntry) {
        if !entry.record.was_attached {
            return;
        }
        let now = self.env.cluster_time().earliest;
        let age_ms = (entry.record.deleted).map_or(0, |at| now.0.saturating_sub(at.0));
        let left = Duration::from_millis(LEASE_WAIT_MS.saturating_sub(age_ms));
        self.env.sleep(left).await;
    }

    async fn undelete_warnings(
        &self,
        owner: Option<TenantId>,
        entry: &DiskEntry,
        former_name: &str,
    ) -> Vec<String> {
        let DiskRecord { name, .. } = &entry.record;
        if entry.options.is_bucket() {
            let grants = self.guards.undelete_warnings(&entry.record, former_name);
            return grants.boxed().await;
        }
        if entry.barred.is_empty() {
            return Vec::new();
        }
        // The hosts of another disk of this name may be another tenant's.
        let cure = match owner {
            Some(_) => "an operator admits them".to_owned(),
            None => format!("`hedgerow disk admit {name}`: {}", entry.barred.join(", ")),
        };
        vec![format!(
            "hosts that were using a disk called {name} when it was deleted may have stale caches, \
             and are refused until {cure}"
        )]
    }
}
