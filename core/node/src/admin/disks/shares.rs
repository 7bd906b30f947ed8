//! What the requests on disks do about a disk that is a share.
//!
//! Invariants: replies show a share's size, never its addresses; nothing more is asked of the
//! cluster unless a disk has a share's addresses or option.

use std::collections::BTreeMap;
use std::slice;

use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_protocol::{
    AdminReply, DiskEdit, DiskEntry, NewDisk, RefusalKind, SHARE_ADDRESS_BYTES, ShareEdit,
    ShareQuery, ShareShape, ShareStatus, ShareSummary, TAG_SECURE_EXPORTS, check_share_size,
};

use super::Disks;
use crate::admin::lookup::shown_disk_size;
use crate::control::AdminError;

/// The least block size of a share unless its creator chooses: the page of its clients.
const BLOCK_BYTES_DEFAULT: u32 = 4096;

/// Checks what a change or a clone of `entry` says of shares.
pub(super) fn check_share_edit(entry: &DiskEntry, edit: &DiskEdit) -> Result<(), AdminError> {
    let name = &entry.record.name;
    match edit.share() {
        Some(_) if !entry.options.is_share() => Err(AdminError::invalid(format!(
            "{name} is not a share, and only a share has exports"
        ))),
        Some(share) if share.awaits_restore => {
            Err(AdminError::invalid("only a new share can await a restore"))
        }
        _ => Ok(()),
    }
}

/// Makes `new` a share of `shape`.
pub(in crate::admin) fn make_share(
    new: &mut NewDisk,
    shape: &ShareShape,
) -> Result<(), AdminError> {
    check_share_size(shape.size_bytes).map_err(AdminError::invalid)?;
    if new.name == "." || new.name == ".." {
        let text = format!("no client could mount a share called {:?}", new.name);
        return Err(AdminError::invalid(text));
    }
    new.size_bytes = SHARE_ADDRESS_BYTES;
    new.options.set_share(shape);
    Ok(())
}

impl Disks {
    /// Makes `new`, which `edit` has planned, a share of its size.
    pub(super) fn plan_share(
        &self,
        owner: Option<TenantId>,
        new: &mut NewDisk,
        (edit, share): (&DiskEdit, &ShareEdit),
    ) -> Result<(), AdminError> {
        if share.awaits_restore && owner.is_some() {
            let text = "only an operator can restore a share";
            return Err(AdminError::Refused(RefusalKind::FORBIDDEN, text.into()));
        }
        if edit.policy.block_size.is_none() {
            new.policy.block_size = new.policy.block_size.max(BLOCK_BYTES_DEFAULT);
        }
        let shape = ShareShape {
            size_bytes: new.size_bytes,
            created: self.env.wall(),
            is_restoring: share.awaits_restore,
            ..ShareShape::default()
        };
        make_share(new, &shape)
    }

    async fn shares_among(
        &self,
        disks: Vec<VirtualDiskId>,
    ) -> Result<BTreeMap<VirtualDiskId, ShareStatus>, AdminError> {
        if disks.is_empty() {
            return Ok(BTreeMap::new());
        }
        let shares = self.lookup.ask_shares(ShareQuery::Of(disks)).await?;
        Ok(shares.into_iter().map(|one| (one.disk, one)).collect())
    }

    /// Gives the shares their sizes in a reply that has only records.
    pub(in crate::admin) async fn show_share_sizes(
        &self,
        reply: &mut AdminReply,
    ) -> Result<(), AdminError> {
        let views = match reply {
            AdminReply::Disk(view) => slice::from_mut(view),
            AdminReply::Disks(views) => views.as_mut_slice(),
            _ => return Ok(()),
        };
        let large = (views.iter()).filter(|view| view.record.size_bytes == SHARE_ADDRESS_BYTES);
        let disks = large.map(|view| view.record.disk).collect();
        let shares = self.shares_among(disks).await?;
        for view in views {
            if let Some(share) = shares.get(&view.record.disk) {
                view.record.size_bytes = share.size_bytes;
            }
        }
        Ok(())
    }

    /// The size and the summary of each of `entries` that is a share.
    pub(super) async fn share_summaries(
        &self,
        entries: &[DiskEntry],
    ) -> BTreeMap<VirtualDiskId, (u64, ShareSummary)> {
        let shares = || entries.iter().filter(|entry| entry.options.is_share());
        let disks = shares().map(|entry| entry.record.disk).collect();
        let statuses = self.shares_among(disks).await.unwrap_or_default();
        let summary = |entry: &DiskEntry| {
            let rules = entry.access_rules().unwrap_or_default();
            let mut summary = ShareSummary {
                usage: statuses.get(&entry.record.disk).map(|one| one.usage),
                exports: rules.exports().unwrap_or_default().0,
                is_restoring: entry.options.share().is_some_and(|one| one.is_restoring),
                ..ShareSummary::default()
            };
            if let Some(secure) = rules.extensions.get(TAG_SECURE_EXPORTS) {
                summary.extensions.set(TAG_SECURE_EXPORTS, secure.to_vec());
            }
            (entry.record.disk, (shown_disk_size(entry), summary))
        };
        shares().map(summary).collect()
    }
}
