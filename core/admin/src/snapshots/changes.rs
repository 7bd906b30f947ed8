//! Changed blocks: what differs between two snapshots of a disk, or holds data in one.

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use hedgerow_protocol::{CHANGES_PAGE_MAX, SnapshotReply, SnapshotRequest};
use serde::Serialize;
use utoipa::ToSchema;

use super::{Snapshot, unexpected};
use crate::{AdminClient, AdminError};

/// Bytes that were written or discarded. Their contents may happen to be as before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
pub struct ChangedRange {
    /// Where, in bytes.
    pub offset: u64,
    /// How many bytes.
    pub length: u64,
    /// Whether they are a hole now, which reads as zeros.
    pub zero: bool,
}

/// One page of changes. It may be short, or empty, before the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct ChangePage {
    /// Ascending and disjoint.
    pub ranges: Vec<ChangedRange>,
    /// The `offset` of the next page; `null` on the last.
    #[schema(required)]
    pub next_offset: Option<u64>,
}

impl ChangePage {
    /// The page that was asked for at `offset`.
    pub(crate) fn of(reply: SnapshotReply, offset: u64) -> Result<Self, AdminError> {
        match reply {
            // A page that does not advance would be asked for without end.
            SnapshotReply::Changes { ranges, next } if next.is_none_or(|next| next > offset) => {
                let ranges = ranges.into_iter().map(|range| ChangedRange {
                    offset: range.offset,
                    length: range.length,
                    zero: range.is_zero,
                });
                Ok(Self {
                    ranges: ranges.collect(),
                    next_offset: next,
                })
            }
            other => Err(unexpected(other)),
        }
    }
}

impl AdminClient {
    /// Up to `limit` ranges from `offset` on in which `snapshot` differs from `base`. Without a
    /// base, those that hold data.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, or no answer.
    pub async fn page_changes(
        &self,
        snapshot: &Snapshot,
        base: Option<&Snapshot>,
        offset: u64,
        limit: u32,
    ) -> Result<ChangePage, AdminError> {
        let request = SnapshotRequest::Diff {
            snapshot: snapshot.reference(),
            base: base.map(Snapshot::reference),
            offset,
            limit,
        };
        ChangePage::of(self.call_snapshots(request).await?, offset)
    }

    /// The pages that begin within `offset..end`, each asked for with retries.
    pub(super) fn change_pages<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        base: Option<&'a Snapshot>,
        (offset, end): (u64, u64),
    ) -> BoxStream<'a, Result<Vec<ChangedRange>, AdminError>> {
        let next_page = move |offset: Option<u64>| async move {
            let Some(offset) = offset.filter(|offset| *offset < end) else {
                return Ok(None);
            };
            // A range has at least one sector, so a short span needs no full page.
            let limit = u32::try_from((end - offset).div_ceil(512)).unwrap_or(u32::MAX);
            let ask = || self.page_changes(snapshot, base, offset, limit.min(CHANGES_PAGE_MAX));
            let page = self.with_retries(ask).await?;
            Ok(Some((page.ranges, page.next_offset)))
        };
        stream::try_unfold(Some(offset), next_page).boxed()
    }

    /// All ranges of [`AdminClient::page_changes`] from `offset` on. It retries for a minute when
    /// the cluster does not answer, and ends after an error.
    pub fn changes<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        base: Option<&'a Snapshot>,
        offset: u64,
    ) -> BoxStream<'a, Result<ChangedRange, AdminError>> {
        self.change_pages(snapshot, base, (offset, snapshot.size_bytes))
            .map_ok(|ranges| stream::iter(ranges).map(Ok))
            .try_flatten()
            .boxed()
    }
}
