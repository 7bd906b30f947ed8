//! The operator's requests that delete, undelete and purge, for every workload.
//!
//! Each method returns `None` if its outcome is unknown. Below the feature level of the trash, the
//! trash reads as empty.

use hedgerow_env::{Random, VirtualDiskId};
use hedgerow_protocol::{
    AUDIT_PAGE_MAX, AccessReply, AccessRequest, AdminReply, AdminRequest, AuditQuery, AuditResult,
    DiskDeletion, DiskRecord, DiskState, RefusalKind, RootAnswer, RootQuery, TrashEntry,
    TrashFilter, TrashReply, TrashRequest,
};

use super::cluster::Cluster;
use super::console::Console;
use super::requests::Answer;
use super::run::{ASK_TIMEOUT, on_node};

/// The audited actions by which the cluster itself empties the trash.
pub(super) const EXPIRY: &str = "trash.expire";
pub(crate) const EARLY_PURGE: &str = "trash.purge-early";
/// A pool that is fuller than this makes the cluster purge early.
const FULL_PERCENT: u8 = 80;

/// Where a deleted disk goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Disposal {
    Trash,
    Purge,
}

impl Disposal {
    /// For a deletion under the faults. Draws nothing in a plan without the class `trash`.
    pub(super) fn draw(cluster: &Cluster, random: &mut Random) -> Self {
        match cluster.plan().trash && random.chance(1, 2) {
            true => Self::Trash,
            false => Self::Purge,
        }
    }
}

pub(crate) fn trash_request(request: TrashRequest) -> AdminRequest {
    AdminRequest::Trash(Box::new(request))
}

/// Asks for the entries that match `filter`. A run has fewer than fill a page.
pub(crate) fn trash_listing(filter: TrashFilter) -> AdminRequest {
    let after = None;
    trash_request(TrashRequest::List { filter, after })
}

/// The entries in the reply to a [`trash_listing`].
pub(crate) fn trash_entries(reply: AdminReply) -> Vec<TrashEntry> {
    match reply {
        AdminReply::Trash(reply) => match *reply {
            TrashReply::Page(page) => page.entries,
            other => panic!("unexpected reply to a listing of the trash: {other:?}"),
        },
        other => panic!("unexpected reply to a listing of the trash: {other:?}"),
    }
}

/// The entry in the reply to a deletion.
pub(super) fn entry_of(reply: AdminReply) -> Option<TrashEntry> {
    match reply {
        AdminReply::Trash(reply) => match *reply {
            TrashReply::Deleted { entry, .. } => entry.map(|entry| *entry),
            other => panic!("unexpected reply to a deletion: {other:?}"),
        },
        other => panic!("unexpected reply to a deletion: {other:?}"),
    }
}

pub(super) fn purge_of(entry: &TrashEntry) -> AdminRequest {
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

/// Whether the reply to an [`audit_of`] has an entry of `action` that may have taken effect.
pub(crate) fn is_audited(reply: &AdminReply, action: &str) -> bool {
    let AdminReply::Access(reply) = reply else {
        panic!("unexpected reply to a request for the audit log: {reply:?}");
    };
    let AccessReply::Audit(page) = &**reply else {
        panic!("unexpected reply to a request for the audit log: {reply:?}");
    };
    let mut entries = page.entries.iter().map(|(_, entry)| entry);
    entries.any(|entry| entry.action == action && entry.result != AuditResult::Refused)
}

impl Cluster {
    /// Whether any node has been told of a pool that makes the cluster purge early.
    pub(super) fn has_full_pool(&self) -> bool {
        self.nodes().iter().any(|(_, node)| {
            let view = node.groups().directory().view();
            (view.state.stores.iter()).any(|row| row.used_percent > FULL_PERCENT)
        })
    }

    /// Whether any node has been told of a disk in the trash, or of one that clones keep.
    pub(crate) fn has_retained(&self) -> bool {
        let nodes = self.nodes();
        (nodes.iter()).any(|(_, node)| node.groups().directory().view().state.has_retained())
    }
}

impl Console {
    /// The record of `disk`. It is refused as not found if the disk is deleted.
    pub(super) async fn find(&self, disk: VirtualDiskId) -> Answer<DiskRecord> {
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
    pub(super) async fn delete_disk(&self, disk: VirtualDiskId, disposal: Disposal) -> Option<()> {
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

    pub(super) async fn list_trash(&self, filter: TrashFilter) -> Option<Vec<TrashEntry>> {
        match self.ask(&trash_listing(filter)).await {
            Answer::Done(reply) => Some(trash_entries(reply)),
            Answer::Refused(RefusalKind::NEEDS_UPGRADE) => Some(Vec::new()),
            Answer::Refused(_) | Answer::Unknown => None,
        }
    }

    /// Purges the entries that match `filter`.
    pub(super) async fn purge_all(&self, filter: TrashFilter) -> Option<()> {
        for entry in self.list_trash(filter).await? {
            self.retry(&purge_of(&entry)).await.done()?;
        }
        Some(())
    }

    /// Whether the audit log has an entry of `action` for the disk `name`.
    pub(super) async fn has_audited(&self, name: &str, action: &str) -> Option<bool> {
        let reply = self.ask(&audit_of(name)).await.done()?;
        Some(is_audited(&reply, action))
    }
}
