//! What operators' requests on disks, and the replies, say of shares.
//!
//! Invariant: a request carries its part in a critical field, so a node that does not know shares
//! refuses it rather than creating a block disk.

use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    CRITICAL_TAG, DiskEdit, DiskReport, ExportRule, Extensions, ShareUsage, decode, encode,
};

/// The field of a [`DiskEdit`] that holds the envelope [`ShareEdit`].
pub const TAG_SHARE_EDIT: u16 = CRITICAL_TAG | 72;
/// The field of a [`DiskReport`] that marks a share: the envelope [`ShareSummary`].
pub const TAG_DISK_SHARE: u16 = 73;

/// In a creation, makes the disk a share of the requested size. In a change or a clone it is only
/// for a share, and may be left out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareEdit {
    /// Replaces all exports; `None` keeps them. An empty list closes the share.
    pub exports: Option<Vec<ExportRule>>,
    /// The new share is to be filled by [`crate::BucketTransfer::Restore`]. Not for tenants.
    pub awaits_restore: bool,
}

impl DiskEdit {
    /// `None` if the request says nothing of shares, or that cannot be decoded.
    #[must_use]
    pub fn share(&self) -> Option<ShareEdit> {
        decode(self.extensions.get(TAG_SHARE_EDIT)?).ok()
    }

    /// Makes this a request on a share. It then needs feature level 9.
    pub fn set_share(&mut self, share: &ShareEdit) {
        self.extensions.set(TAG_SHARE_EDIT, encode(share).to_vec());
    }
}

/// What the report on a disk says of a share. The record in that report has the share's size.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareSummary {
    /// As its holder last reported it, up to a few seconds ago; `None` if the root did not answer.
    pub usage: Option<ShareUsage>,
    /// Its own exports, without the [implied one](crate::EffectiveExport).
    pub exports: Vec<ExportRule>,
    /// Its restore from a backup has not finished.
    pub is_restoring: bool,
    /// Later fields: [`TAG_SECURE_EXPORTS`](crate::TAG_SECURE_EXPORTS).
    pub extensions: Extensions,
}

impl DiskReport {
    /// `None` unless the disk is a share.
    #[must_use]
    pub fn share(&self) -> Option<ShareSummary> {
        let field = self.extensions.get(TAG_DISK_SHARE)?;
        Some(decode(field).unwrap_or_default())
    }

    /// Marks the disk as a share.
    pub fn set_share(&mut self, summary: &ShareSummary) {
        (self.extensions).set(TAG_DISK_SHARE, encode(summary).to_vec());
    }
}

envelope! { ShareEdit = 226 v 1, ShareSummary = 227 v 1 }
