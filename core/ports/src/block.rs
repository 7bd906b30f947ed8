//! [`BlockDevice`]: a disk as a gateway sees it.
//!
//! The gateway decides what its client is told, so [`BlockError`] is named by that and not by what
//! went wrong inside the cluster.
//!
//! Invariants that an implementation keeps:
//! - A write, zeroing or unmap that was answered with `Ok` is durable, so flush and FUA have
//!   nothing left to do.
//! - A change whose outcome is not known stays *unsettled* until it is, or ends as
//!   [`BlockError::OutcomeUnknown`]; it never turns into an error that says "did not happen".
//! - [`BlockDevice::cancel`] resolves only when the operation can no longer change the disk.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hedgerow_env::PeerProbe;
use thiserror::Error;

use crate::{
    AccessState, Paths, ReservationChange, ReservationGuard, ReservationRecord, SpaceThreshold,
};

/// Names one state-changing operation of one device; unique among those under way on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OperationTag(pub u64);

impl fmt::Display for OperationTag {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "op-{}", self.0)
    }
}

/// The shape of a block device as a client sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Geometry {
    /// Bytes in a logical block: 512, 4096 or 65536.
    pub block_size_bytes: u32,
    /// Number of logical blocks; may grow (or shrink) while sessions are open.
    pub block_count: u64,
    /// Bytes at which the device works without read-modify-write; a power of two and a multiple of
    /// the block size (the block size itself when it is not known).
    pub optimal_io_bytes: u32,
    /// The disk refuses every write.
    pub read_only: bool,
    /// Unmapped ranges give their space back and read as zeros.
    pub thin: bool,
}

impl Geometry {
    /// A thin, writable disk of `block_count` blocks.
    #[must_use]
    pub fn new(block_size_bytes: u32, block_count: u64) -> Self {
        assert!(
            block_size_bytes.is_power_of_two() && block_size_bytes >= 512,
            "a logical block is a power of two of at least 512 bytes"
        );
        Self {
            block_size_bytes,
            block_count,
            optimal_io_bytes: block_size_bytes.max(4096),
            read_only: false,
            thin: true,
        }
    }
}

/// Why an operation was not done, named by what the client should do. Except for
/// [`BlockError::OutcomeUnknown`], [`BlockError::NoSpace`] and [`BlockError::Medium`] nothing was
/// begun, or it has no effect.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum BlockError {
    /// Too much is in progress: nothing was done, retry soon.
    #[error("the device is busy")]
    Busy,
    /// The device could not serve for a while but is expected back: nothing was done, retry.
    #[error("the device is unavailable for now")]
    Unavailable,
    /// The range lies outside the device: it shrank after the command was checked.
    #[error("the range is outside the device")]
    OutOfRange,
    /// The disk was deleted.
    #[error("the device is gone from this access path")]
    Gone,
    /// The disk refuses writes.
    #[error("the device is read-only")]
    ReadOnly,
    /// Space stayed short while the write waited for it (ENOSPC). Parts of it may have been done;
    /// nothing more of it will be.
    #[error("no space is left")]
    NoSpace,
    /// The bytes cannot be read or stored: every copy is damaged or lost (MEDIUM ERROR).
    #[error("the medium failed: {0}")]
    Medium(String),
    /// The operation was cancelled before it changed anything.
    #[error("the operation was cancelled")]
    Cancelled,
    /// A change was begun, and whether it took effect cannot be known through this access path: the
    /// command is not answered and its session ends, which is how iSCSI says so.
    #[error("the outcome is unknown")]
    OutcomeUnknown,
    /// The disk is encrypted, and its keys are not available: nothing was done.
    #[error(transparent)]
    Key(hedgerow_env::KeyError),
    /// A SCSI reservation excludes this host, which speaks another protocol: nothing was done.
    #[error("a SCSI host has reserved the disk")]
    Reserved,
}

/// A run of blocks that all hold data, or are all a hole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AllocationExtent {
    /// Its length: whole logical blocks, at least one.
    pub length_bytes: u64,
    /// False for a hole, which takes no space and reads as zeros.
    pub allocated: bool,
}

/// How a [`BlockDevice::compare_and_write`] ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compared {
    /// The range held what was expected, and now holds the new data.
    Written,
    /// It held something else, and nothing was written.
    Miscompare {
        /// The first byte that differs, counted from the start of the range.
        offset_bytes: u32,
    },
}

impl Compared {
    /// The miscompare of two ranges of one length, if they differ.
    #[must_use]
    pub fn mismatch(expected: &[u8], found: &[u8]) -> Option<Self> {
        let mut pairs = (0..).zip(expected.iter().zip(found));
        let (offset_bytes, _) = pairs.find(|(_, (expected, found))| expected != found)?;
        Some(Self::Miscompare { offset_bytes })
    }
}

/// The longest [`BlockDevice::copy_from`]: it may be held in memory. Callers split longer copies.
pub const COPY_BYTES_MAX: u32 = 4 << 20;

/// A disk, as one access path sees it.
///
/// Offsets and lengths are in bytes and always whole logical blocks inside the geometry last
/// answered; an implementation checks again and answers [`BlockError::OutOfRange`].
pub trait BlockDevice: Send + Sync {
    /// So many sessions use the device from now on; called whenever that changes. A device that
    /// nobody uses may be given up, so that another access path can have it.
    fn sessions_changed(&self, _count: usize) {}

    /// The session of this handle ends because its client no longer answers, or must send a write
    /// again. That client has not left: it may reconnect, with what it has cached.
    fn client_lost(&self) {}

    /// The present shape. Called for every command, so it is cheap and does not block.
    fn geometry(&self) -> Geometry;

    /// Whether the disk has an IOPS or bandwidth limit. Its requests may then queue for any length
    /// of time, which a gateway must not count towards a time-out.
    fn is_rate_limited(&self) -> bool {
        false
    }

    /// Whether a request made through this handle is queued behind that limit right now.
    fn is_throttled(&self) -> bool {
        false
    }

    /// Reads `length_bytes` bytes; the answer has exactly that length.
    fn read(
        &self,
        first_byte: u64,
        length_bytes: u32,
    ) -> BoxFuture<'static, Result<Bytes, BlockError>>;

    /// Writes `data`; durable when it resolves with `Ok`.
    fn write(
        &self,
        first_byte: u64,
        data: Bytes,
        tag: OperationTag,
    ) -> BoxFuture<'static, Result<(), BlockError>>;

    /// Writes `data` to a part of one block, the only request that is not block-aligned. The
    /// read-modify-write is atomic: it never undoes a concurrent write, from any session.
    ///
    /// # Errors
    /// As [`BlockDevice::write`]. A device that cannot do it atomically keeps this default, which
    /// returns [`BlockError::OutOfRange`].
    fn write_partial(
        &self,
        _first_byte: u64,
        _data: Bytes,
        _tag: OperationTag,
    ) -> BoxFuture<'static, Result<(), BlockError>> {
        Box::pin(std::future::ready(Err(BlockError::OutOfRange)))
    }

    /// The longest [`BlockDevice::compare_and_write`], in logical blocks; 0 if it is not supported.
    fn compare_and_write_blocks_max(&self) -> u8 {
        0
    }

    /// A longer [`BlockDevice::compare_and_write`] works too if it crosses no multiple of so many
    /// bytes, which are whole blocks.
    fn compare_and_write_span_bytes(&self) -> u32 {
        self.geometry().block_size_bytes
    }

    /// Writes `data` if the range holds `expected`, which has the same length. The comparison and
    /// the write are one atomic step, against every session on every access path.
    ///
    /// # Errors
    /// As [`BlockDevice::write`]; [`BlockError::OutOfRange`] also for a range that is beyond both
    /// of the limits above.
    fn compare_and_write(
        &self,
        _first_byte: u64,
        _expected: Bytes,
        _data: Bytes,
        _tag: OperationTag,
    ) -> BoxFuture<'static, Result<Compared, BlockError>> {
        Box::pin(std::future::ready(Err(BlockError::OutOfRange)))
    }

    /// Copies up to [`COPY_BYTES_MAX`] bytes from `source`, which may be this device, in whole
    /// blocks of both. Overlapping ranges are copied as if all were read first. Every device
    /// supports it; the default reads and then writes.
    ///
    /// # Errors
    /// As [`BlockDevice::read`] of `source` and [`BlockDevice::write`] of this device.
    fn copy_from<'a>(
        &'a self,
        source: &'a dyn BlockDevice,
        (source_byte, first_byte): (u64, u64),
        length_bytes: u32,
        tag: OperationTag,
    ) -> BoxFuture<'a, Result<(), BlockError>> {
        Box::pin(async move {
            let data = source.read(source_byte, length_bytes).await?;
            self.write(first_byte, data, tag).await
        })
    }

    /// Lets an implementation recognize its own kind as the source of a copy, and share its data
    /// instead of storing it again. A wrapper passes it on.
    fn as_any(&self) -> Option<&dyn Any> {
        None
    }

    /// Makes a range read as zeros; with `unmap` its space may also be given back.
    fn write_zeroes(
        &self,
        first_byte: u64,
        length_bytes: u64,
        unmap: bool,
        tag: OperationTag,
    ) -> BoxFuture<'static, Result<(), BlockError>>;

    /// Reports which parts of a range hold data, as consecutive extents from `first_byte` on. For a
    /// range that is not empty there is at least one; they may end before the range does, never
    /// after. A range reported as not allocated reads as zeros.
    fn allocation(
        &self,
        first_byte: u64,
        length_bytes: u64,
    ) -> BoxFuture<'static, Result<Vec<AllocationExtent>, BlockError>> {
        let _all_is_allocated = first_byte;
        let whole = AllocationExtent {
            length_bytes,
            allocated: true,
        };
        Box::pin(std::future::ready(Ok(vec![whole])))
    }

    /// Makes everything acknowledged before the call durable.
    fn flush(&self) -> BoxFuture<'static, Result<(), BlockError>>;

    /// Asks for the end of an operation and resolves when its outcome is settled: from then on it
    /// changes nothing, and its own future resolves too. Resolves at once for a tag that is not
    /// known; the operation may then still be about to start, and its end is awaited anyway.
    fn cancel(&self, tag: OperationTag) -> BoxFuture<'static, ()>;

    /// Resolves when nothing that was ever begun on this disk by anyone who may not use it any
    /// more, through this portal or another, can still take effect. Asked before a reset or the
    /// login of an initiator that was here before is answered. With `take` the disk is taken into
    /// use for this; without, a disk that this portal has not used has nothing to settle.
    ///
    /// # Errors
    /// [`BlockError`]: it is not known; nothing may be answered that says so.
    fn settle(&self, take: bool) -> BoxFuture<'static, Result<(), BlockError>> {
        let _nobody_else_uses_it = take;
        Box::pin(std::future::ready(Ok(())))
    }

    /// This path's copy of the disk's reservations; cheap, and does not block. It may lag by a
    /// second on a path that does no I/O, so I/O goes through [`BlockDevice::guarded`]. `None`:
    /// the device stores no reservations, and the gateway keeps them in its memory.
    fn reservations(&self) -> Option<ReservationRecord> {
        None
    }

    /// The reservations as they are stored now. Also updates this path's copy.
    ///
    /// # Errors
    /// [`BlockError::Unavailable`] or [`BlockError::Gone`].
    fn read_reservations(&self) -> BoxFuture<'static, Result<ReservationRecord, BlockError>> {
        Box::pin(std::future::ready(Err(BlockError::Unavailable)))
    }

    /// Replaces the reservations if they still have `version`, and updates this path's copy. When
    /// it returns [`ReservationChange::Stored`], no request whose guard rejects the new record can
    /// take effect any more, on any path.
    ///
    /// # Errors
    /// [`BlockError::Gone`], or [`BlockError::OutcomeUnknown`].
    fn change_reservations(
        &self,
        _version: u64,
        _bytes: Bytes,
    ) -> BoxFuture<'static, Result<ReservationChange, BlockError>> {
        Box::pin(std::future::ready(Err(BlockError::Unavailable)))
    }

    /// A handle with the same operation tags whose requests run only while `guard` accepts the
    /// reservations in force. The others end with [`BlockError::Cancelled`], and
    /// [`BlockDevice::reservations`] then shows why. `None`: the device has no such handles.
    fn guarded(&self, _guard: ReservationGuard) -> Option<Arc<dyn BlockDevice>> {
        None
    }

    /// A handle with the same session and operation tags, whose writes begin only while `host` is
    /// alive. So a write that has waited cannot replace what a dead host's successor has written.
    /// `None`: the device has no such handles.
    fn for_host(&self, _host: Arc<dyn PeerProbe>) -> Option<Arc<dyn BlockDevice>> {
        None
    }

    /// The disk's ports as last known; cheap, and does not block. `None`: only this one is known.
    fn paths(&self) -> Option<Arc<Paths>> {
        None
    }

    /// The only port that is active/optimized, as last known; cheap, and does not block. The other
    /// active ports serve too, but make the disk slower. `None`: all active ports are optimized.
    fn optimized_port(&self) -> Option<u16> {
        None
    }

    /// Whether several paths serve the disk at once.
    fn is_clustered(&self) -> bool {
        false
    }

    /// This port's state now, which [`BlockDevice::paths`] shows from then on. It asks the disk's
    /// holder if that is another node. Requests at a standby port fail with
    /// [`BlockError::Unavailable`].
    fn access_state(&self) -> BoxFuture<'static, AccessState> {
        Box::pin(std::future::ready(AccessState::Active))
    }

    /// Makes this port the active one (SET TARGET PORT GROUPS).
    ///
    /// # Errors
    /// [`BlockError::Unavailable`]: the holder keeps the disk for hosts that have no session here.
    fn activate(&self) -> BoxFuture<'static, Result<(), BlockError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// The thin-provisioning threshold, if the disk has one; cheap, and does not block.
    fn space_threshold(&self) -> Option<SpaceThreshold> {
        None
    }
}
