//! The client's side of a recovery, of dumps of the metadata, and of damage.

use hedgerow_env::{BlobName, GroupId, NodeId};
use hedgerow_protocol::{
    AdminReply, AdminRequest, DamageCursor, DamageReply, DamageRequest, DamagedBytes, DumpCursor,
    DumpPage, RecoveryReply, RecoveryReport, RecoveryRequest, RecoveryRun, RowPage,
};

use crate::{AdminClient, AdminError, ErrorCode};

/// Without the answer, whose rows may hold secrets.
fn unexpected() -> AdminError {
    AdminError::new(ErrorCode::UnknownOutcome, "unexpected answer")
}

/// Where the reading of a dump stands.
#[derive(Debug, Clone, Copy)]
pub struct DumpReader {
    cursor: Option<DumpCursor>,
    node: Option<NodeId>,
}

impl DumpReader {
    /// Of a new dump of `group`. The dumps of one backup share a `ticket`.
    #[must_use]
    pub fn new(group: GroupId, ticket: u64) -> Self {
        let cursor = DumpCursor {
            group,
            ticket,
            number: 0,
        };
        Self {
            cursor: Some(cursor),
            node: None,
        }
    }
}

/// What giving up corrupt data has done beside marking it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AcceptedCorruption {
    /// The nodes that did not answer. Nothing was marked that they may have intact.
    pub awaited: Vec<String>,
    /// The disks whose write logs are now replayed without their corrupt records.
    pub logs: Vec<String>,
}

impl AdminClient {
    async fn recovery(&self, request: RecoveryRequest) -> Result<RecoveryReply, AdminError> {
        match self.call(AdminRequest::Recovery(Box::new(request))).await? {
            AdminReply::Recovery(reply) => Ok(*reply),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    async fn damage(&self, request: DamageRequest) -> Result<DamageReply, AdminError> {
        match self.call(AdminRequest::Damage(Box::new(request))).await? {
            AdminReply::Damage(reply) => Ok(*reply),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    /// Plans or applies a recovery at a node in recovery mode, and tells `progress` what that does.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn recover(
        &self,
        run: &RecoveryRun,
        mut progress: impl FnMut(&str) + Send,
    ) -> Result<RecoveryReport, AdminError> {
        loop {
            match self.recovery(RecoveryRequest::Run(run.clone())).await? {
                RecoveryReply::Running(text) => progress(&text),
                RecoveryReply::Report(report) => return Ok(report),
                _ => return Err(unexpected()),
            }
        }
    }

    /// Sends the next page of a dump, for the run with this `nonce`.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn stage_dump(&self, nonce: u64, page: DumpPage) -> Result<(), AdminError> {
        (self.recovery(RecoveryRequest::Stage { nonce, page }).await).map(drop)
    }

    /// The report of the last recovery that the node has applied.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn recovery_report(&self) -> Result<RecoveryReport, AdminError> {
        match self.recovery(RecoveryRequest::Report).await? {
            RecoveryReply::Report(report) => Ok(report),
            _ => Err(unexpected()),
        }
    }

    /// Ends the hold of a recovered cluster. Harmless without one.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn finish_recovery(&self) -> Result<(), AdminError> {
        self.recovery(RecoveryRequest::Finish).await.map(drop)
    }

    /// The next page of a dump; `None` after the last.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn read_dump(&self, reader: &mut DumpReader) -> Result<Option<DumpPage>, AdminError> {
        while let Some(cursor) = reader.cursor {
            let node = reader.node;
            let reply = self
                .recovery(RecoveryRequest::Dump { cursor, node })
                .await?;
            let RecoveryReply::Dump(node, page) = reply else {
                return Err(unexpected());
            };
            reader.node = Some(node);
            if let Some(page) = page {
                let number = cursor.number + 1;
                reader.cursor = (!page.rows.is_last).then_some(DumpCursor { number, ..cursor });
                return Ok(Some(page));
            }
        }
        Ok(None)
    }

    /// The unreadable ranges of `DISK` or `DISK@SNAPSHOT`, ascending.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn damaged_ranges(&self, source: &str) -> Result<Vec<DamagedBytes>, AdminError> {
        let request = |source, cursor| DamageRequest::Ranges { source, cursor };
        self.listed_ranges(source, request).await
    }

    /// All pages of the answer to a `request` for ranges of `source`, ascending.
    pub(crate) async fn listed_ranges(
        &self,
        source: &str,
        request: fn(String, DamageCursor) -> DamageRequest,
    ) -> Result<Vec<DamagedBytes>, AdminError> {
        let (mut all, mut next) = (Vec::new(), Some(DamageCursor::default()));
        while let Some(cursor) = next {
            let reply = self.damage(request(source.to_owned(), cursor)).await?;
            let DamageReply::Ranges { ranges, cursor } = reply else {
                return Err(unexpected());
            };
            all.extend(ranges);
            next = cursor;
        }
        DamagedBytes::coalesce(&mut all);
        Ok(all)
    }

    /// Those of [`AdminClient::damaged_ranges`] that are marked as lost.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn lost_ranges(&self, source: &str) -> Result<Vec<DamagedBytes>, AdminError> {
        let mut ranges = self.with_retries(|| self.damaged_ranges(source)).await?;
        ranges.retain(|range| range.is_lost);
        Ok(ranges)
    }

    /// A page of the rows of a share or bucket, unsealed, and the number of a bucket's partitions.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn rows_of(
        &self,
        source: &str,
        (partition, from): (u32, bytes::Bytes),
    ) -> Result<(RowPage, Option<u16>), AdminError> {
        let request = DamageRequest::Rows {
            source: source.to_owned(),
            partition,
            from,
        };
        match self.damage(request).await? {
            DamageReply::Rows { page, partitions } => Ok((page, partitions)),
            _ => Err(unexpected()),
        }
    }

    /// Marks as lost what only failed and removed stores hold, or those of `nodes`, which must be down.
    /// Tells `progress` the shard that it is at.
    ///
    /// # Errors
    /// [`AdminError`]. It may be repeated.
    pub async fn accept_loss(
        &self,
        nodes: &[String],
        mut progress: impl FnMut(GroupId) + Send,
    ) -> Result<(), AdminError> {
        let mut next = Some(DamageCursor::default());
        while let Some(cursor) = next {
            let nodes = nodes.to_vec();
            match self.damage(DamageRequest::Accept { nodes, cursor }).await? {
                DamageReply::Accepted(cursor) => next = cursor,
                _ => return Err(unexpected()),
            }
            next.iter().for_each(|cursor| progress(cursor.group));
        }
        Ok(())
    }

    /// Marks as lost the units that repairs have found corrupt, and that a fresh read cannot recover without
    /// failed and removed stores and those of `nodes`. Tells `progress` the blob that it has come to.
    ///
    /// # Errors
    /// [`AdminError`]. It may be repeated.
    pub async fn accept_corruption(
        &self,
        nodes: &[String],
        mut progress: impl FnMut(BlobName) + Send,
    ) -> Result<AcceptedCorruption, AdminError> {
        let (mut accepted, mut after) = (AcceptedCorruption::default(), None);
        loop {
            let nodes = nodes.to_vec();
            let reply = self
                .damage(DamageRequest::AcceptCorrupt { nodes, after })
                .await?;
            let DamageReply::AcceptedCorrupt {
                awaited,
                logs,
                next,
            } = reply
            else {
                return Err(unexpected());
            };
            accepted.awaited.extend(awaited);
            accepted.awaited.sort();
            accepted.awaited.dedup();
            accepted.logs.extend(logs);
            let Some(name) = next else {
                return Ok(accepted);
            };
            progress(name);
            after = next;
        }
    }

    /// Ends the alert that `disk` may lack acknowledged writes. Returns whether it had that alert.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn dismiss_missing_writes(&self, disk: &str) -> Result<bool, AdminError> {
        let disk = disk.to_owned();
        match self.damage(DamageRequest::Dismiss { disk }).await? {
            DamageReply::Dismissed(had_alert) => Ok(had_alert),
            _ => Err(unexpected()),
        }
    }
}
