//! The operator's requests that delete, undelete and purge, for every workload.
//!
//! Each method returns `None` if its outcome is unknown. Below the feature level of the trash, the
//! trash reads as empty.

use std::collections::BTreeSet;

use hedgerow_env::{Random, VirtualDiskId};
use hedgerow_protocol::{
    AUDIT_PAGE_MAX, AccessReply, AccessRequest, AdminReply, AdminRequest, AuditAnswer, AuditQuery,
    AuditResult, DiskDeletion, DiskRecord, DiskState, RefusalKind, RootAnswer, RootQuery,
    TrashEntry, TrashFilter, TrashPage, TrashReply, TrashRequest,
};

use super::Cluster;
use super::console::Console;
use super::requests::Answer;
use crate::view::asking::{ASK_TIMEOUT, on_node};

/// The audited actions by which the cluster itself empties the trash.
pub(crate) const EXPIRY: &str = "trash.expire";
pub(crate) const EARLY_PURGE: &str = "trash.purge-early";
/// The audited action of an operator who purges an entry.
pub(crate) const PURGE: &str = "trash.purge";
/// A pool that is fuller than this makes the cluster purge early.
pub(crate) const FULL_PERCENT: u64 = 80;

/// Where a deleted disk goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disposal {
    Trash,
    Purge,
}

impl Disposal {
    /// For a deletion under the faults. Draws nothing in a plan without the class `trash`.
    pub(crate) fn draw(cluster: &Cluster, random: &mut Random) -> Self {
        match cluster.plan().trash && random.chance(1, 2) {
            true => Self::Trash,
            false => Self::Purge,
        }
    }
}

pub(crate) fn trash_request(request: TrashRequest) -> AdminRequest {
    AdminRequest::Trash(Box::new(request))
}

/// Asks for the first page of the entries that match `filter`. Under small limits it has one entry.
pub(crate) fn trash_listing(filter: TrashFilter) -> AdminRequest {
    let after = None;
    trash_request(TrashRequest::List { filter, after })
}

/// The entries in the reply to a [`trash_listing`].
pub(crate) fn trash_entries(reply: AdminReply) -> Vec<TrashEntry> {
    trash_page(reply).entries
}

fn trash_page(reply: AdminReply) -> TrashPage {
    match reply {
        AdminReply::Trash(reply) => match *reply {
            TrashReply::Page(page) => page,
            other => panic!("unexpected reply to a listing of the trash: {other:?}"),
        },
        other => panic!("unexpected reply to a listing of the trash: {other:?}"),
    }
}

/// The entry in the reply to a deletion.
pub(crate) fn entry_of(reply: AdminReply) -> Option<TrashEntry> {
    match reply {
        AdminReply::Trash(reply) => match *reply {
            TrashReply::Deleted { entry, .. } => entry.map(|entry| *entry),
            other => panic!("unexpected reply to a deletion: {other:?}"),
        },
        other => panic!("unexpected reply to a deletion: {other:?}"),
    }
}

pub(crate) fn purge_of(entry: &TrashEntry) -> AdminRequest {
    let (id, name) = (entry.record.id, entry.name.clone());
    trash_request(TrashRequest::Purge { id, name })
}

pub(crate) fn undelete_of(entry: &TrashEntry, name: String) -> AdminRequest {
    let id = entry.record.id;
    trash_request(TrashRequest::Undelete { id, name })
}

/// Asks for the audit entries of the disk `name`.
pub(crate) fn audit_of(name: &str) -> AdminRequest {
    AdminRequest::Access(AccessRequest::Audit(AuditQuery {
        limit: AUDIT_PAGE_MAX,
        target: Some(name.to_owned()),
        ..AuditQuery::default()
    }))
}

/// The page in the reply to a request for the audit log.
pub(crate) fn audit_page(reply: AdminReply) -> AuditAnswer {
    match reply {
        AdminReply::Access(reply) => match *reply {
            AccessReply::Audit(page) => page,
            other => panic!("unexpected reply to a request for the audit log: {other:?}"),
        },
        other => panic!("unexpected reply to a request for the audit log: {other:?}"),
    }
}

/// The actions in `page` on the disk `name` that may have taken effect.
pub(crate) fn actions_on(name: &str, page: AuditAnswer) -> BTreeSet<String> {
    let entries = page.entries.into_iter().map(|(_, entry)| entry);
    let own = entries.filter(|it| it.target == name && it.result != AuditResult::Refused);
    own.map(|entry| entry.action).collect()
}

impl Console {
    /// The record of `disk`. It is refused as not found if the disk is deleted.
    pub(crate) async fn find(&self, disk: VirtualDiskId) -> Answer<DiskRecord> {
        let Some(node) = self.any_node() else {
            return Answer::Unknown;
        };
        // Every release answers this query.
        let groups = node.groups().clone();
        let asking = async move { groups.root_query(RootQuery::Disks, ASK_TIMEOUT).await };
        let answer = on_node(self.cluster().world(), &node, asking).await;
        let Some(Ok(RootAnswer::Disks(records))) = answer else {
            return Answer::Unknown;
        };
        let mut ready = records
            .into_iter()
            .filter(|it| it.state == DiskState::Ready);
        let found = ready.find(|record| record.disk == disk);
        found.map_or(Answer::Refused(RefusalKind::NOT_FOUND), Answer::Done)
    }

    /// Deletes a disk, share or bucket by force. Succeeds if it is deleted already.
    pub(crate) async fn delete_disk(&self, disk: VirtualDiskId, disposal: Disposal) -> Option<()> {
        let purge = disposal == Disposal::Purge;
        let is_trashed = match self.find(disk).await {
            Answer::Done(record) => {
                let request = trash_request(TrashRequest::Delete(DiskDeletion {
                    force: true,
                    purge,
                    ..DiskDeletion::of(&record)
                }));
                entry_of(self.retry(&request).await.done()?).is_some()
            }
            Answer::Refused(_) => true,
            Answer::Unknown => return None,
        };
        // An earlier request may have put it into the trash.
        match purge && is_trashed {
            true => self.purge_all(TrashFilter::Disk(disk)).await,
            false => Some(()),
        }
    }

    pub(crate) async fn list_trash(&self, filter: TrashFilter) -> Option<Vec<TrashEntry>> {
        let (mut entries, mut after) = (Vec::new(), None);
        loop {
            let filter = filter.clone();
            let request = trash_request(TrashRequest::List { filter, after });
            let page = match self.ask(&request).await {
                Answer::Done(reply) => trash_page(reply),
                Answer::Refused(RefusalKind::NEEDS_UPGRADE) => TrashPage::default(),
                Answer::Refused(_) | Answer::Unknown => return None,
            };
            entries.extend(page.entries);
            after = page.next;
            if after.is_none() {
                return Some(entries);
            }
        }
    }

    /// Purges the entries that match `filter`.
    pub(crate) async fn purge_all(&self, filter: TrashFilter) -> Option<()> {
        for entry in self.list_trash(filter).await? {
            self.retry(&purge_of(&entry)).await.done()?;
        }
        Some(())
    }

    /// The audited actions on the disk `name` that may have taken effect. It reads the whole log,
    /// since under small limits a filter costs a round trip for every two entries.
    pub(crate) async fn audited_actions(&self, name: &str) -> Option<BTreeSet<String>> {
        let mut actions = BTreeSet::new();
        let mut query = AuditQuery {
            limit: AUDIT_PAGE_MAX,
            ..AuditQuery::default()
        };
        loop {
            let request = AdminRequest::Access(AccessRequest::Audit(query.clone()));
            let page = audit_page(self.ask(&request).await.done()?);
            query.before = page.next;
            actions.extend(actions_on(name, page));
            if query.before.is_none() {
                return Some(actions);
            }
        }
    }
}
