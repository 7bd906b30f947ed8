//! Tenants fill their trash, undelete from it at the edge of their quotas, and try to purge.
//!
//! Oracle `quota`: an undelete keeps the quota like a creation, and the trash of a tenant stays below
//! twice its quota and one more disk. Oracle `tenants`: a tenant purges nothing, and neither sees nor
//! undeletes another's entry.

use hedgerow_env::Random;
use hedgerow_protocol::{
    AdminRequest, DiskDeletion, DiskRecord, Role, SnapshotRequest, TrashEntry, TrashFilter,
    TrashRequest,
};

use super::caller::Caller;
use super::tenants::{DISK_BYTES_MAX, Tenant};
use crate::cluster::deletions::{
    purge_of, trash_entries, trash_listing, trash_request, undelete_of,
};
use crate::plan::streams::any;

/// A tenant's deletion by force, which leaves the disk in the trash.
pub(super) fn deletion(record: &DiskRecord) -> AdminRequest {
    trash_request(TrashRequest::Delete(DiskDeletion {
        force: true,
        ..DiskDeletion::of(record)
    }))
}

/// The first page of what `role` sees of the trash. Nothing below its feature level.
async fn entries(caller: &Caller, role: Role) -> Vec<TrashEntry> {
    let answer = caller.insist(role, trash_listing(TrashFilter::All)).await;
    answer.map(trash_entries).unwrap_or_default()
}

impl Tenant {
    pub(super) async fn use_trash(&self, caller: &Caller, other: &Self, random: &mut Random) {
        let (own, choice) = (self.entries(caller).await, random.below(10));
        let Some(entry) = any(random, own.iter()).filter(|_| choice > 2) else {
            return self.fill_trash(caller, random).await;
        };
        let forbidden = match choice {
            3 => (self, purge_of(&entry)),
            4 => (other, undelete_of(&entry, other.any_name(random))),
            5 => {
                caller.call(Role::Operator, purge_of(&entry)).await;
                return;
            }
            _ => {
                let request = undelete_of(&entry, self.any_name(random));
                caller.call(self.role(), request).await;
                self.disks(caller).await;
                return;
            }
        };
        let (tenant, request) = forbidden;
        if let Some(Ok(_)) = caller.call(tenant.role(), request.clone()).await {
            let name = tenant.name();
            caller.fail("tenants", format!("tenant {name} was granted {request:?}"));
        }
    }

    /// Deletes a disk. Its disks are never written, so only a snapshot takes one to the trash.
    async fn fill_trash(&self, caller: &Caller, random: &mut Random) {
        let disks = self.disks(caller).await;
        let others = disks.iter().filter(|disk| disk.disk != self.kept.disk);
        let Some(record) = any(random, others) else {
            return;
        };
        let nonce = caller.nonce();
        let snapshot = AdminRequest::Snapshots(SnapshotRequest::Create {
            nonce,
            disks: vec![record.name.clone()],
            name: format!("s{nonce:x}"),
            description: String::new(),
            keep_ms: None,
        });
        for request in [snapshot, deletion(&record)] {
            caller.call(self.role(), request).await;
        }
    }

    /// Lists and judges its trash.
    async fn entries(&self, caller: &Caller) -> Vec<TrashEntry> {
        let (name, own) = (self.name(), entries(caller, self.role()).await);
        if let Some(entry) = own.iter().find(|entry| !entry.name.starts_with(name)) {
            let text = format!("tenant {name} was shown {} in the trash", entry.name);
            caller.fail("tenants", text);
        }
        let sum: u64 = own.iter().map(|entry| entry.size_bytes).sum();
        let quota = self.highest_quota();
        if sum > 2 * quota + DISK_BYTES_MAX {
            let text = format!("tenant {name} has {sum} bytes in the trash, at a quota of {quota}");
            caller.fail("quota", text);
        }
        own
    }

    /// Has an operator purge its entries. Returns whether it had none.
    pub(super) async fn empty_trash(&self, caller: &Caller) -> bool {
        let own = self.entries(caller).await;
        for entry in &own {
            caller.call(Role::Operator, purge_of(entry)).await;
        }
        own.is_empty()
    }
}
