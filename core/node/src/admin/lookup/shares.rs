//! Queries the root for shares, and gives the size that operators see of one.

use hedgerow_protocol::{DiskEntry, RootAnswer, RootQuery, ShareQuery, ShareStatus};

use super::Lookup;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::{AdminError, unexpected_answer};

/// `what` completes "which cannot ...".
pub(in crate::admin) fn not_for_shares(name: &str, what: &str) -> AdminError {
    AdminError::invalid(format!("{name} is a share, which cannot {what}"))
}

/// The size that operators see of a disk.
pub(in crate::admin) fn shown_disk_size(entry: &DiskEntry) -> u64 {
    (entry.options.share()).map_or(entry.record.size_bytes, |shape| shape.size_bytes)
}

impl Lookup {
    pub(in crate::admin) async fn ask_shares(
        &self,
        query: ShareQuery,
    ) -> Result<Vec<ShareStatus>, AdminError> {
        let query = RootQuery::Shares(query);
        match self.groups.root_query(query, GROUP_TIMEOUT).await? {
            RootAnswer::Shares(shares) => Ok(shares),
            _ => Err(unexpected_answer()),
        }
    }
}
