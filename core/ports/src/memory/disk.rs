//! [`MemoryDisk`]: a thin disk in memory, which a test can slow down, throttle and make fail.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hedgerow_env::Env;

use super::{Content, Reply, ready};
use crate::{AllocationExtent, BlockDevice, BlockError, Compared, Geometry, OperationTag};

/// How often a queued write checks whether it may go on, or was cancelled.
const QUEUE_POLL: Duration = Duration::from_millis(100);

/// What a test sets and observes. "Writes" include zeroing, but not compare-and-write.
pub struct DiskState {
    /// The shape that the next request sees.
    pub geometry: Geometry,
    /// The data.
    pub content: Content,
    /// What the next writes return instead of happening.
    pub errors: VecDeque<BlockError>,
    /// How long a write that starts now takes on a strict disk. Cancelling does not stop it.
    pub write_time: Duration,
    /// The disk reports that its requests queue behind a QoS limit.
    pub is_throttled: bool,
    /// The writes of a strict disk wait until this is cleared or they are cancelled.
    pub queues_writes: bool,
    /// Allocation is reported with one extent for each block, and a block of zeros is a hole.
    /// Otherwise only the first run of whole pages is reported.
    pub reports_each_block: bool,
    /// Writes that were begun.
    pub writes: usize,
    /// Calls of [`BlockDevice::cancel`].
    pub cancels: usize,
    /// Calls of [`BlockDevice::client_lost`].
    pub lost_clients: usize,
    /// Handles from [`MemoryDisk::session`] that are not dropped yet.
    pub sessions: usize,
    cancelled: BTreeSet<OperationTag>,
}

/// One handle of a disk in memory.
pub struct MemoryDisk {
    /// The clock of a strict disk.
    env: Option<Env>,
    state: Arc<Mutex<DiskState>>,
    is_session: bool,
}

impl MemoryDisk {
    /// An empty disk that completes each request within the call. A range outside the disk is
    /// refused with [`BlockError::OutOfRange`].
    #[must_use]
    pub fn new(geometry: Geometry) -> Self {
        let state = DiskState {
            geometry,
            content: Content::default(),
            errors: VecDeque::new(),
            write_time: Duration::ZERO,
            is_throttled: false,
            queues_writes: false,
            reports_each_block: false,
            writes: 0,
            cancels: 0,
            lost_clients: 0,
            sessions: 0,
            cancelled: BTreeSet::new(),
        };
        Self {
            env: None,
            state: Arc::new(Mutex::new(state)),
            is_session: false,
        }
    }

    /// An empty disk whose writes take effect only when their futures complete. A request panics
    /// if its range is empty, unaligned or outside the disk.
    #[must_use]
    pub fn strict(env: &Env, geometry: Geometry) -> Self {
        let mut disk = Self::new(geometry);
        disk.env = Some(env.clone());
        disk
    }

    /// Another handle of this disk.
    #[must_use]
    pub fn handle(&self) -> Self {
        Self {
            env: self.env.clone(),
            state: Arc::clone(&self.state),
            is_session: false,
        }
    }

    /// Another handle, which counts in [`DiskState::sessions`] until it is dropped.
    #[must_use]
    pub fn session(&self) -> Self {
        let mut session = self.handle();
        session.is_session = true;
        self.state().sessions += 1;
        session
    }

    /// Locks the state, which all handles share.
    pub fn state(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock().expect("no holder of the state panics")
    }

    fn check(&self, first_byte: u64, length_bytes: u64) -> Result<(), BlockError> {
        let geometry = self.geometry();
        let block_bytes = u64::from(geometry.block_size_bytes);
        let end = first_byte.checked_add(length_bytes);
        let is_inside = end.is_some_and(|end| end <= geometry.block_count * block_bytes);
        let is_whole = length_bytes > 0 && (first_byte | length_bytes).is_multiple_of(block_bytes);
        assert!(
            self.env.is_none() || (is_inside && is_whole),
            "{length_bytes} bytes at {first_byte} are not whole blocks of the disk"
        );
        is_inside.then_some(()).ok_or(BlockError::OutOfRange)
    }

    /// Begins a write that touches the blocks of this range.
    fn change(
        &self,
        (first_byte, length_bytes): (u64, u64),
        tag: OperationTag,
        apply: impl FnOnce(&mut Content) + Send + 'static,
    ) -> Reply<()> {
        if let Err(error) = self.check(first_byte, length_bytes) {
            return ready(Err(error));
        }
        let (error, time) = {
            let mut state = self.state();
            state.writes += 1;
            (state.errors.pop_front(), state.write_time)
        };
        let finish = move |disk: &Self| -> Result<(), BlockError> {
            error.map_or(Ok(()), Err)?;
            apply(&mut disk.state().content);
            Ok(())
        };
        let Some(env) = self.env.clone() else {
            return ready(finish(self));
        };
        let disk = self.handle();
        Box::pin(async move {
            while disk.state().queues_writes {
                if disk.state().cancelled.remove(&tag) {
                    return Err(BlockError::Cancelled);
                }
                env.sleep(QUEUE_POLL).await;
            }
            env.sleep(time).await;
            finish(&disk)
        })
    }
}

impl Drop for MemoryDisk {
    fn drop(&mut self) {
        // The lock is poisoned if a test has failed while it looked at the state.
        if self.is_session
            && let Ok(mut state) = self.state.lock()
        {
            state.sessions -= 1;
        }
    }
}

impl BlockDevice for MemoryDisk {
    fn client_lost(&self) {
        self.state().lost_clients += 1;
    }

    fn geometry(&self) -> Geometry {
        self.state().geometry
    }

    fn is_rate_limited(&self) -> bool {
        self.is_throttled()
    }

    fn is_throttled(&self) -> bool {
        let state = self.state();
        state.is_throttled || state.queues_writes
    }

    fn read(&self, first_byte: u64, length_bytes: u32) -> Reply<Bytes> {
        let checked = self.check(first_byte, length_bytes.into());
        ready(checked.map(|()| self.state().content.read(first_byte, length_bytes as usize)))
    }

    fn write(&self, first_byte: u64, data: Bytes, tag: OperationTag) -> Reply<()> {
        let range = (first_byte, data.len() as u64);
        self.change(range, tag, move |content| content.write(first_byte, &data))
    }

    fn write_partial(&self, first_byte: u64, data: Bytes, tag: OperationTag) -> Reply<()> {
        let block_bytes = u64::from(self.geometry().block_size_bytes);
        let (within, length) = (first_byte % block_bytes, data.len() as u64);
        let is_part = (1..block_bytes).contains(&length) && within + length <= block_bytes;
        assert!(
            is_part,
            "{length} bytes at {first_byte} are no part of one block"
        );
        let block = (first_byte - within, block_bytes);
        self.change(block, tag, move |content| content.write(first_byte, &data))
    }

    fn compare_and_write_blocks_max(&self) -> u8 {
        u8::MAX
    }

    fn compare_and_write(
        &self,
        first_byte: u64,
        expected: Bytes,
        data: Bytes,
        _tag: OperationTag,
    ) -> Reply<Compared> {
        ready(self.check(first_byte, data.len() as u64).map(|()| {
            let content = &mut self.state().content;
            let found = content.read(first_byte, data.len());
            Compared::mismatch(&expected, &found).unwrap_or_else(|| {
                content.write(first_byte, &data);
                Compared::Written
            })
        }))
    }

    fn write_zeroes(&self, first: u64, length: u64, _unmap: bool, tag: OperationTag) -> Reply<()> {
        self.change((first, length), tag, move |it| it.zero(first, length))
    }

    fn allocation(&self, first_byte: u64, length_bytes: u64) -> Reply<Vec<AllocationExtent>> {
        ready(self.check(first_byte, length_bytes).map(|()| {
            let state = self.state();
            if !state.reports_each_block {
                return vec![state.content.run(first_byte, length_bytes)];
            }
            let block_bytes = state.geometry.block_size_bytes;
            let zeros = vec![0_u8; block_bytes as usize];
            let extent = |first: u64| AllocationExtent {
                length_bytes: block_bytes.into(),
                allocated: state.content.read(first, zeros.len()) != zeros,
            };
            let blocks = (first_byte..first_byte + length_bytes).step_by(zeros.len());
            blocks.map(extent).collect()
        }))
    }

    fn flush(&self) -> Reply<()> {
        ready(Ok(()))
    }

    fn cancel(&self, tag: OperationTag) -> BoxFuture<'static, ()> {
        let mut state = self.state();
        state.cancels += 1;
        if state.queues_writes {
            state.cancelled.insert(tag);
        }
        ready(())
    }
}
