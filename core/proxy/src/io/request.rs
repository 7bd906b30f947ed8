//! [`WriteRequest`]: a write, zeroing or copy of one range of a disk.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{BLOB_BYTES_MAX, IoKind};

use super::rewrite::{Comparison, Rewrite};
use crate::error::IoError;
use crate::lease::DiskLease;
use crate::metrics::Trace;
use crate::pieces::{Piece, pieces};
use crate::timeouts::NO_SPACE_TIMEOUT;
use crate::write::Original;

/// The longest zeroing in one commit. Its shard deletes every entry that it covers in one step.
pub(crate) const ZEROING_BYTES_MAX: u64 = 1 << 30;

/// What is to be done to a range of a disk.
#[derive(Debug, Clone)]
pub struct WriteRequest {
    offset: u64,
    length: u64,
    /// None: zeros.
    pub(super) data: Option<Bytes>,
    /// Set if it depends on what its blocks hold.
    pub(super) rewrite: Option<Rewrite>,
    /// Set for a copy by reference, which has no data.
    pub(super) original: Option<Arc<Original>>,
    pub(super) space_timeout: Duration,
    trace: Trace,
}

impl WriteRequest {
    /// Writes `data` at `offset`.
    ///
    /// # Panics
    /// Never: lengths fit 64 bits.
    #[must_use]
    pub fn write(offset: u64, data: Bytes) -> Self {
        Self {
            offset,
            length: u64::try_from(data.len()).expect("usize fits 64 bits"),
            data: Some(data),
            rewrite: None,
            original: None,
            space_timeout: NO_SPACE_TIMEOUT,
            trace: Trace::default(),
        }
    }

    /// Writes `data` at `offset` within one block: an atomic read-modify-write.
    #[must_use]
    pub fn partial(offset: u64, data: Bytes) -> Self {
        Self {
            rewrite: Some(Rewrite::Partial),
            ..Self::write(offset, data)
        }
    }

    /// Writes `data`, which is one piece, at `offset`, if that holds what `comparison` expects.
    pub(crate) fn compared(offset: u64, data: Bytes, comparison: Arc<Comparison>) -> Self {
        Self {
            rewrite: Some(Rewrite::Compare(comparison)),
            ..Self::write(offset, data)
        }
    }

    /// Makes `length` bytes from `offset` on refer to the blobs of `original`, unless it declines.
    pub(crate) fn copy(offset: u64, length: u64, original: Arc<Original>) -> Self {
        Self {
            original: Some(original),
            ..Self::zero(offset, length)
        }
    }

    /// Makes `length` bytes from `offset` on read as zeros.
    #[must_use]
    pub fn zero(offset: u64, length: u64) -> Self {
        Self {
            offset,
            length,
            data: None,
            rewrite: None,
            original: None,
            space_timeout: NO_SPACE_TIMEOUT,
            trace: Trace::default(),
        }
    }

    /// Waits for space this long instead of [`NO_SPACE_TIMEOUT`].
    pub(crate) fn waiting_for_space(self, space_timeout: Duration) -> Self {
        Self {
            space_timeout,
            ..self
        }
    }

    /// Times its stages in `trace`.
    pub(crate) fn traced(self, trace: Trace) -> Self {
        Self { trace, ..self }
    }

    pub(crate) fn trace(&self) -> &Trace {
        &self.trace
    }

    /// The write of a whole `block` that takes the place of this rewrite.
    pub(super) fn into_whole_block(self, block: &Range<u64>, data: Bytes) -> Self {
        Self {
            offset: block.start,
            length: block.end - block.start,
            data: Some(data),
            rewrite: None,
            ..self
        }
    }

    /// The class that it is counted in.
    pub(crate) fn kind(&self) -> IoKind {
        self.data.as_ref().map_or(IoKind::Other, |_| IoKind::Write)
    }

    pub(crate) fn offset_and_length(&self) -> (u64, u64) {
        (self.offset, self.length)
    }

    /// The bytes that it carries: none for a zeroing.
    pub(crate) fn data_bytes(&self) -> u64 {
        self.data.as_ref().map_or(0, |_| self.length)
    }

    /// Its bytes of the disk.
    pub(crate) fn range(&self) -> Range<u64> {
        self.offset..self.offset.saturating_add(self.length)
    }

    /// The whole blocks of `disk` that it rewrites.
    pub(crate) fn blocks(&self, disk: &DiskLease) -> Result<Range<u64>, IoError> {
        if !matches!(self.rewrite, Some(Rewrite::Partial)) {
            disk.check(self.offset, self.length)?;
            return Ok(self.range());
        }
        let block_size = disk.record().policy.block_size;
        let block_bytes = u64::from(block_size);
        let start = self.offset - self.offset % block_bytes;
        disk.check(start, block_bytes)?;
        if self.range().end > start + block_bytes {
            return Err(IoError::Misaligned { block_size });
        }
        Ok(start..start + block_bytes)
    }

    /// What a rewrite makes of its `block`, which holds `before`. `None`: nothing is to be written.
    pub(super) fn rewritten(&self, block: &Range<u64>, before: Bytes) -> Option<Bytes> {
        let within = usize::try_from(self.offset - block.start).expect("within a block");
        (self.rewrite.as_ref()?).apply(before, within, self.data.as_ref()?)
    }

    pub(super) fn pieces(&self, container_bytes: u64) -> Vec<Piece> {
        let largest = match self.data {
            Some(_) if active(Mutant::BlobLimitIgnored) => container_bytes,
            Some(_) => container_bytes.min(u64::from(BLOB_BYTES_MAX)),
            // A commit has room for the references of one blob's length.
            None if self.original.is_some() => container_bytes.min(u64::from(BLOB_BYTES_MAX)),
            None => container_bytes.min(ZEROING_BYTES_MAX),
        };
        pieces(self.offset, self.length, container_bytes, largest)
    }
}
