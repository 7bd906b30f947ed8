//! Shows and lists snapshots, and the disks of a family.
//!
//! Invariant: a tenant learns no name of another's disk or snapshot.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, stream};
use hedgerow_env::{TenantId, VirtualDiskId, WriterId};
use hedgerow_protocol::{
    DiskAncestry, DiskEntry, DiskReport, DiskState, FamilyMember, SNAPSHOT_PAGE_MAX,
    SnapshotAnswer, SnapshotQuery, SnapshotReply,
};

use super::{Snapshots, report};
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::admin::lookup::{no_such_disk, no_such_snapshot, owns, shown_disk_size};
use crate::control::{AdminError, unexpected_answer};

/// Questions to the root that one page of a tenant's clones has under way.
const PARENT_QUERIES_MAX: usize = 8;

/// Removes the names of the parent unless `is_own` says that it is the tenant's.
fn hide_parent(ancestry: &mut DiskAncestry, is_own: impl Fn(VirtualDiskId) -> bool) {
    if let Some(parent) = &mut ancestry.parent
        && !is_own(parent.id.disk)
    {
        parent.disk_name.clear();
        parent.snapshot_name.clear();
    }
}

impl Snapshots {
    pub(super) async fn show_snapshot(
        &self,
        owner: Option<TenantId>,
        disk: &str,
        name: &str,
    ) -> Result<SnapshotReply, AdminError> {
        let Some(record) = self.lookup.snapshot_named(owner, disk, name).await? else {
            self.lookup.find_for(owner, disk).await?;
            return Err(no_such_snapshot(&format!("{disk}@{name}")));
        };
        Ok(SnapshotReply::Snapshots(vec![report(disk, record)]))
    }

    pub(super) async fn list_snapshots(
        &self,
        owner: Option<TenantId>,
        name: &str,
        (after, limit): (WriterId, u32),
        with_space: bool,
    ) -> Result<SnapshotReply, AdminError> {
        if !(1..=SNAPSHOT_PAGE_MAX).contains(&limit) {
            let text = format!("limit {limit}: use 1 to {SNAPSHOT_PAGE_MAX}");
            return Err(AdminError::invalid(text));
        }
        let entry = self.lookup.entry_named(name).await?;
        let entry = entry.filter(|entry| owns(owner, &entry.record));
        let entry = entry.ok_or_else(|| no_such_disk(name))?;
        let disk = entry.record.disk;
        let (records, has_more) = self
            .lookup
            .snapshot_page(disk, (after, limit), false)
            .await?;
        let mut snapshots: Vec<_> = records.into_iter().map(|one| report(name, one)).collect();
        if with_space
            && !snapshots.is_empty()
            && let Ok(tally) = self.surveyor.measure_with_snapshots(owner, name).await
        {
            for one in &mut snapshots {
                one.exclusive_bytes = tally.exclusive_bytes(one.record.id);
            }
        }
        Ok(SnapshotReply::Page {
            snapshots,
            total: entry.ancestry().snapshots,
            has_more,
        })
    }

    pub(super) async fn report_family(
        &self,
        owner: Option<TenantId>,
        name: &str,
    ) -> Result<SnapshotReply, AdminError> {
        let mut entries = self
            .family(self.lookup.find_for(owner, name).await?.disk)
            .await?;
        entries.retain(|entry| owns(owner, &entry.record));
        entries.sort_by_key(|entry| entry.record.disk);
        let visible: BTreeSet<_> = entries.iter().map(|entry| entry.record.disk).collect();
        let member = |entry: DiskEntry| {
            let mut ancestry = entry.ancestry();
            hide_parent(&mut ancestry, |parent| visible.contains(&parent));
            let size_bytes = shown_disk_size(&entry);
            FamilyMember {
                disk: entry.record.disk,
                name: entry.record.name,
                is_deleted: entry.record.state != DiskState::Ready,
                size_bytes,
                ancestry,
            }
        };
        Ok(SnapshotReply::Family(
            entries.into_iter().map(member).collect(),
        ))
    }

    async fn family(&self, disk: VirtualDiskId) -> Result<Vec<DiskEntry>, AdminError> {
        match self
            .lookup
            .ask_snapshots(SnapshotQuery::Family(disk))
            .await?
        {
            SnapshotAnswer::Entries(listed) => Ok(listed.entries),
            _ => Err(unexpected_answer()),
        }
    }

    /// Removes the names of the parents that are not known to be `tenant`'s.
    pub(in crate::admin) async fn hide_others_parents(
        &self,
        tenant: TenantId,
        reports: &mut [DiskReport],
    ) {
        let clones = reports.iter().filter(|one| one.ancestry().parent.is_some());
        let records = clones.map(|clone| &clone.view.record);
        let families: BTreeMap<_, _> = records.map(|one| (one.family, one.disk)).collect();
        if families.is_empty() {
            return;
        }
        let mut own = BTreeSet::new();
        let asked = stream::iter(families.into_values()).map(|disk| self.family(disk));
        let mut answers = asked.buffered(PARENT_QUERIES_MAX).boxed();
        let deadline = self.env.now() + GROUP_TIMEOUT;
        while let Ok(Some(Ok(members))) = self.env.deadline(deadline, answers.next()).await {
            let members = members.iter().filter(|one| owns(Some(tenant), &one.record));
            own.extend(members.map(|one| one.record.disk));
        }
        for report in reports {
            let mut ancestry = report.ancestry();
            hide_parent(&mut ancestry, |parent| own.contains(&parent));
            ancestry.attach_to(&mut report.extensions);
        }
    }

    pub(super) async fn report_space(
        &self,
        owner: Option<TenantId>,
        name: &str,
    ) -> Result<SnapshotReply, AdminError> {
        let tally = self.surveyor.measure_with_snapshots(owner, name).await?;
        Ok(SnapshotReply::Space(tally.space))
    }
}
