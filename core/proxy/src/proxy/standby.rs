//! [`StandbyWriter`]: the only way to write to the standby copy of a mirrored disk.
//!
//! Invariant: it writes under one attachment, whose grant names its run, and never attaches again.
//! A write that is delayed past a promotion or a later run is therefore fenced.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, StoreId, VirtualDiskId};
use hedgerow_protocol::HolderReply;

use super::Proxy;
use super::holder::Hold;
use crate::attachment::VirtualDisk;
use crate::error::IoError;
use crate::io::WriteRequest;
use crate::write::Original;

/// A longer range is zeroed only where containers exist, a few at a time.
const ZEROED_AT_ONCE_BYTES: u64 = 64 << 20;

/// Keeps a standby disk attached for one run of a round. The disk is released soon after its drop.
pub struct StandbyWriter {
    hold: Hold,
    disk: VirtualDisk,
}

impl Proxy {
    /// Attaches a standby disk for `run`. The error says why that is not possible now.
    pub fn standby_writer(
        &self,
        (disk, name): (VirtualDiskId, String),
        run: u64,
    ) -> BoxFuture<'_, Result<StandbyWriter, String>> {
        let cause = |reply| match reply {
            HolderReply::TryAgain(text) | HolderReply::Refused(text) => text,
            HolderReply::Gone => "it was deleted".into(),
            _ => "another node has it attached".into(),
        };
        Box::pin(async move {
            let hold = self.begin_hold(disk, name).map_err(cause)?;
            let mut disk = hold.attach().await.map_err(cause)?;
            if disk.standby().is_some_and(|grant| grant.run < Some(run)) {
                // The root has ended this attachment when the run began.
                disk.detached();
                disk = hold.attach().await.map_err(cause)?;
            }
            match disk.standby().and_then(|grant| grant.run) == Some(run) {
                true => Ok(StandbyWriter { hold, disk }),
                false => Err("the round has ended, or another node has taken it over".into()),
            }
        })
    }
}

impl StandbyWriter {
    /// The attachment, for its rows.
    #[must_use]
    pub const fn disk(&self) -> &VirtualDisk {
        &self.disk
    }

    /// The stores that writes to `ranges` go to. It places their containers as a write would, and
    /// leaves out a container that cannot be placed now.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn stores_for(
        &self,
        ranges: &[Range<u64>],
    ) -> BoxFuture<'_, Result<Vec<StoreId>, IoError>> {
        let container_bytes = self.disk.record().container_bytes;
        let indices: BTreeSet<u32> = (ranges.iter())
            .flat_map(|range| range.start / container_bytes..range.end.div_ceil(container_bytes))
            .filter_map(|index| u32::try_from(index).ok())
            .collect();
        Box::pin(self.disk.io().stores_for(indices))
    }

    /// As [`VirtualDisk::write`].
    ///
    /// # Errors
    /// [`IoError`].
    pub async fn write(&self, offset: u64, data: Bytes) -> Result<(), IoError> {
        self.disk.write(offset, data, self.hold.next_tag()).await
    }

    /// Marks whole blocks as lost: reads of them fail until they are overwritten.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn mark_lost(&self, range: Range<u64>) -> BoxFuture<'_, Result<(), IoError>> {
        Box::pin(async move {
            let (loss, length) = (Original::lost(), range.end - range.start);
            let change = WriteRequest::copy(range.start, length, Arc::clone(&loss));
            self.disk.io().once(change, self.hold.next_tag()).await?;
            match loss.is_declined() {
                true => Err(IoError::Unavailable("its commit was voided".into())),
                false => Ok(()),
            }
        })
    }

    /// Zeroes a range of any length, also beyond the end of the disk.
    ///
    /// # Errors
    /// [`IoError`].
    pub async fn zero(&self, range: Range<u64>) -> Result<(), IoError> {
        let (length, tag) = (range.end - range.start, self.hold.next_tag());
        match length <= ZEROED_AT_ONCE_BYTES && range.end <= self.disk.size_bytes() {
            true => self.disk.zero(range.start, length, tag).await,
            false => self.disk.clear(range, tag).await,
        }
    }
}
