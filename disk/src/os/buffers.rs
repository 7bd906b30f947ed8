//! I/O buffers: aligned for `O_DIRECT` on request, never zero-filled, and reused when large.
//!
//! Invariants: only bytes that were filled are ever visible; the idle buffers of all pools together
//! stay within one limit. Does not: limit the buffers that are in use; their users do.

use std::collections::VecDeque;
use std::mem::MaybeUninit;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use hedgerow_env::DIRECT_ALIGNMENT;

use crate::codec::wide;

/// The allocator's per-thread free lists serve smaller buffers faster than a lock would.
const POOLED_BYTES_MIN: usize = 64 << 10;
/// Capacities of pooled buffers are multiples of this, so that similar lengths share buffers.
const CAPACITY_STEP_BYTES: usize = 16 << 10;
/// Idle buffers of one pool; it bounds the search for one that fits.
const IDLE_MAX: usize = 256;

/// The limit on idle buffers, shared by the pools of a node.
#[derive(Debug)]
pub(super) struct IdleBudget {
    limit_bytes: u64,
    idle_bytes: AtomicU64,
}

impl IdleBudget {
    pub(super) fn new(limit_bytes: u64) -> Self {
        Self {
            limit_bytes,
            idle_bytes: AtomicU64::new(0),
        }
    }

    fn try_add(&self, bytes: usize) -> bool {
        let add = |idle: u64| Some(idle + wide(bytes)).filter(|sum| *sum <= self.limit_bytes);
        let added = (self.idle_bytes).try_update(Ordering::Relaxed, Ordering::Relaxed, add);
        added.is_ok()
    }

    fn remove(&self, bytes: usize) {
        self.idle_bytes.fetch_sub(wide(bytes), Ordering::Relaxed);
    }
}

/// The idle buffers of one storage pool, oldest first.
pub(super) struct Buffers {
    budget: Arc<IdleBudget>,
    idle: Mutex<VecDeque<Vec<u8>>>,
}

impl Buffers {
    pub(super) fn new(budget: Arc<IdleBudget>) -> Arc<Self> {
        Arc::new(Self {
            budget,
            idle: Mutex::default(),
        })
    }

    /// An empty buffer for `length` bytes, which start at a multiple of `alignment` in memory.
    pub(super) fn take(self: &Arc<Self>, length: usize, alignment: usize) -> Buffer {
        let needed = length + alignment - 1;
        let (mut bytes, home) = if length < POOLED_BYTES_MIN {
            (Vec::with_capacity(needed), None)
        } else {
            let capacity = needed.next_multiple_of(CAPACITY_STEP_BYTES);
            let reused = self.reuse(capacity);
            let bytes = reused.unwrap_or_else(|| Vec::with_capacity(capacity));
            (bytes, Some(Arc::downgrade(self)))
        };
        let start = bytes.as_ptr().addr().wrapping_neg() % alignment;
        bytes.resize(start, 0);
        Buffer {
            bytes,
            start,
            end: start + length,
            home,
        }
    }

    /// The newest idle buffer that is at most a quarter too large.
    fn reuse(&self, capacity: usize) -> Option<Vec<u8>> {
        let fitting = capacity..=capacity + capacity / 4;
        let mut idle = self.idle.lock().expect("no panic under this lock");
        let fits = |bytes: &Vec<u8>| fitting.contains(&bytes.capacity());
        let position = idle.iter().rposition(fits)?;
        let bytes = idle.remove(position)?;
        self.budget.remove(bytes.capacity());
        Some(bytes)
    }

    fn keep(&self, bytes: Vec<u8>) {
        if wide(bytes.capacity()) > self.budget.limit_bytes {
            return;
        }
        let mut idle = self.idle.lock().expect("no panic under this lock");
        while idle.len() >= IDLE_MAX || !self.budget.try_add(bytes.capacity()) {
            let Some(oldest) = idle.pop_front() else {
                return;
            };
            self.budget.remove(oldest.capacity());
        }
        idle.push_back(bytes);
    }

    /// The same bytes as `parts`, whose total length is aligned, in pieces that `O_DIRECT` takes.
    /// Whole blocks that are aligned in memory already are not copied.
    pub(super) fn align(self: &Arc<Self>, parts: Vec<Bytes>) -> Vec<Bytes> {
        let (mut aligned, mut to_copy, mut copy_bytes) = (Vec::new(), Vec::new(), 0_usize);
        for mut part in parts {
            let whole = part.len() - part.len() % DIRECT_ALIGNMENT;
            let is_aligned = |number: usize| number.is_multiple_of(DIRECT_ALIGNMENT);
            if whole > 0 && is_aligned(copy_bytes) && is_aligned(part.as_ptr().addr()) {
                aligned.extend(self.join(&mut to_copy, std::mem::take(&mut copy_bytes)));
                aligned.push(part.split_to(whole));
            }
            copy_bytes += part.len();
            to_copy.push(part);
        }
        aligned.extend(self.join(&mut to_copy, copy_bytes));
        aligned
    }

    /// Moves `parts`, of `length` bytes together, into one aligned buffer.
    fn join(self: &Arc<Self>, parts: &mut Vec<Bytes>, length: usize) -> Option<Bytes> {
        if length == 0 {
            return None;
        }
        let mut buffer = self.take(length, DIRECT_ALIGNMENT);
        for part in parts.drain(..) {
            buffer.bytes.extend_from_slice(&part);
        }
        Some(buffer.freeze())
    }
}

/// A buffer that is filled from the front. Its bytes stay at their address when it is moved.
pub(super) struct Buffer {
    /// Padding up to `start`, then what is filled.
    bytes: Vec<u8>,
    start: usize,
    end: usize,
    home: Option<Weak<Buffers>>,
}

impl Buffer {
    pub(super) fn filled(&self) -> usize {
        self.bytes.len() - self.start
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes.len() == self.end
    }

    pub(super) fn unfilled(&mut self) -> &mut [MaybeUninit<u8>] {
        let missing = self.end - self.bytes.len();
        &mut self.bytes.spare_capacity_mut()[..missing]
    }

    /// # Safety
    /// The first `count` bytes of [`Buffer::unfilled`] have been written.
    #[expect(
        unsafe_code,
        reason = "the kernel fills memory that was not initialised"
    )]
    pub(super) unsafe fn advance(&mut self, count: usize) {
        let length = self.bytes.len() + count;
        assert!(length <= self.end, "no more is read than was asked for");
        // SAFETY: `end` is within the capacity, and the caller vouches for the bytes.
        unsafe { self.bytes.set_len(length) };
    }

    /// What is filled. A pooled buffer goes back when the last slice of it is dropped.
    pub(super) fn freeze(mut self) -> Bytes {
        if self.home.is_some() {
            return Bytes::from_owner(self);
        }
        Bytes::from(std::mem::take(&mut self.bytes)).slice(self.start..)
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[self.start..]
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if let Some(home) = self.home.as_ref().and_then(Weak::upgrade) {
            home.keep(std::mem::take(&mut self.bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: usize = DIRECT_ALIGNMENT;

    #[test]
    fn idle_buffers_are_reused_empty_and_share_one_limit() {
        let budget = Arc::new(IdleBudget::new(3 << 20));
        let pools = [(); 2].map(|()| Buffers::new(Arc::clone(&budget)));
        let used = pools[0].join(&mut vec![vec![7; 1 << 20].into()], 1 << 20);
        let address = used.unwrap().as_ptr();
        let again = pools[0].take(1 << 20, BLOCK);
        assert_eq!((again.as_ref().as_ptr(), again.filled()), (address, 0));
        assert_eq!(budget.idle_bytes.load(Ordering::Relaxed), 0);
        let many: Vec<Buffer> = (0..8).map(|n| pools[n % 2].take(1 << 20, BLOCK)).collect();
        drop(many);
        let idle = pools.map(|pool| pool.idle.lock().unwrap().len());
        assert_eq!(idle, [1, 1], "a third one of over 1 MiB does not fit");
    }

    #[test]
    fn only_what_is_not_aligned_is_copied() {
        let pool = Buffers::new(Arc::new(IdleBudget::new(0)));
        let bytes = |byte, length| Bytes::from(vec![byte; length]);
        let payload = pool.join(&mut vec![bytes(2, 2 * BLOCK + 5)], 2 * BLOCK + 5);
        let payload = payload.unwrap();
        for (header, pieces) in [(BLOCK, 3), (100, 1)] {
            let padding = bytes(3, 4 * BLOCK - header - payload.len());
            let parts = vec![bytes(1, 9), bytes(1, header - 9), payload.clone(), padding];
            let aligned = pool.align(parts.clone());
            assert_eq!(aligned.concat(), parts.concat());
            assert_eq!(aligned.len(), pieces);
            for piece in &aligned {
                assert_eq!((piece.as_ptr().addr() % BLOCK, piece.len() % BLOCK), (0, 0));
            }
            assert_eq!(
                aligned[pieces / 2].as_ptr() == payload.as_ptr(),
                pieces == 3
            );
        }
    }
}
