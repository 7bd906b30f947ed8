//! The memory of a run: blocks that were freed are kept, by their size, and given out again, the last
//! first, which the processor's caches still hold. A run frees and asks for the same few sizes with every
//! event, so that nearly all of it ends here; the rest, and every other thread, goes to mimalloc.
//!
//! Invariants: only the thread that took the lists touches them; every block in them, and every block
//! given out, came from mimalloc with the whole size of its list, so that either may take any block back.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::{Cell, UnsafeCell};
use std::ptr::null_mut;
use std::sync::atomic::{AtomicUsize, Ordering};

use mimalloc::MiMalloc;

/// Sizes of neighbouring lists of small blocks are so many bytes apart; also the alignment of these.
const STEP: usize = 16;
/// The largest small block, in bytes.
const SMALL: usize = 1024;
/// The same as [`STEP`] for larger blocks: as futures and what threads could share are aligned.
const LARGE_STEP: usize = 128;
/// The largest block that a list keeps, in bytes: a page of a file with its counts, and a future of some size.
const LARGEST: usize = 8192;
/// Lists of small blocks; those of larger ones follow.
const SMALL_LISTS: usize = SMALL / STEP;
const LISTS: usize = SMALL_LISTS + (LARGEST - SMALL) / LARGE_STEP;

/// Nobody has the lists, and nobody may take them.
const CLOSED: usize = 0;
/// The next thread that asks for memory may take the lists, except the one that lent them.
const OPEN: usize = 1;

/// A freed block, whose first bytes name the next one.
struct Free {
    next: *mut Free,
}

/// The allocator of `hedgerow-sim`.
pub(crate) struct Allocator {
    /// [`CLOSED`], [`OPEN`] or the [`this_thread`] that has the lists.
    owner: AtomicUsize,
    /// Who lent the lists.
    lender: AtomicUsize,
    /// Freed blocks, each list of one size: [`whole`].
    lists: UnsafeCell<[*mut Free; LISTS]>,
}

#[expect(unsafe_code, reason = "lists of raw memory")]
// SAFETY: only the thread in `owner` touches `lists`.
unsafe impl Sync for Allocator {}

/// A number that no other living thread has.
fn this_thread() -> usize {
    thread_local!(static HERE: Cell<u8> = const { Cell::new(0) });
    HERE.with(|here| std::ptr::from_ref(here).addr())
}

/// Has the processor fetch a block meanwhile: while a run grows it takes what an earlier one freed, long ago.
#[cfg(target_arch = "x86_64")]
#[expect(unsafe_code, reason = "an instruction that the language does not have")]
fn prefetch(block: *const Free) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    // SAFETY: every such processor has SSE, and the hint faults at no address.
    unsafe { _mm_prefetch::<_MM_HINT_T0>(block.cast()) }
}

#[cfg(not(target_arch = "x86_64"))]
fn prefetch(_block: *const Free) {}

/// The same block, without what the compiler believes of its size.
///
/// It takes a block for exactly as large as was asked for. Where it inlines `realloc` or `dealloc` and not `alloc`, it sees a
/// store into the rest of the block as one that cannot be, and drops others for it: an optimised build so lost the first
/// eight bytes of a vector that grew to sixteen in place.
#[inline]
#[expect(unsafe_code, reason = "nothing else is opaque for certain")]
fn opaque(mut block: *mut u8) -> *mut u8 {
    // SAFETY: no instruction.
    unsafe { std::arch::asm!("/* {0} */", inout(reg) block, options(nostack, preserves_flags)) };
    block
}

/// The list for a layout.
fn list_of(layout: Layout) -> Option<usize> {
    let (size, align) = (layout.size(), layout.align());
    if size <= SMALL && align <= STEP {
        return size.checked_sub(1).map(|most| most / STEP);
    }
    let fits = size <= LARGEST && align <= LARGE_STEP && size > 0;
    fits.then(|| SMALL_LISTS + size.saturating_sub(SMALL + 1) / LARGE_STEP)
}

/// What a block of a list has, whatever was asked for.
fn whole(list: usize) -> Layout {
    let (size, align) = match list.checked_sub(SMALL_LISTS) {
        None => ((list + 1) * STEP, STEP),
        Some(large) => (SMALL + (large + 1) * LARGE_STEP, LARGE_STEP),
    };
    Layout::from_size_align(size, align).expect("a power of two that is no more than the size")
}

impl Allocator {
    /// Nothing kept yet.
    pub(crate) const fn new() -> Self {
        Self {
            owner: AtomicUsize::new(CLOSED),
            lender: AtomicUsize::new(CLOSED),
            lists: UnsafeCell::new([null_mut(); LISTS]),
        }
    }

    /// Lends the lists to the first thread that `run` starts.
    ///
    /// # Safety
    /// The threads that `run` starts have ended when it returns.
    #[expect(
        unsafe_code,
        reason = "the compiler does not see whether threads have ended"
    )]
    pub(crate) unsafe fn lend<T>(&self, run: impl FnOnce() -> T) -> T {
        self.lender.store(this_thread(), Ordering::Relaxed);
        self.owner.store(OPEN, Ordering::Release);
        let value = run();
        self.owner.store(CLOSED, Ordering::Release);
        value
    }

    /// Whether this thread has the lists, or gets them now.
    fn is_mine(&self) -> bool {
        let (owner, me) = (self.owner.load(Ordering::Relaxed), this_thread());
        owner == me || (owner == OPEN && self.take(me))
    }

    #[cold]
    fn take(&self, me: usize) -> bool {
        let (success, failure) = (Ordering::Acquire, Ordering::Relaxed);
        self.lender.load(Ordering::Relaxed) != me
            && self
                .owner
                .compare_exchange(OPEN, me, success, failure)
                .is_ok()
    }
}

#[expect(unsafe_code, reason = "an allocator hands out raw memory")]
// SAFETY: every block is mimalloc's and at least as large and as aligned as asked for, and it is in no
// list while it is given out.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some(list) = list_of(layout) else {
            // SAFETY: as the caller promises.
            return unsafe { MiMalloc.alloc(layout) };
        };
        if self.is_mine() {
            // SAFETY: the lists are this thread's, and what is in them is free memory.
            unsafe {
                let first = &raw mut (*self.lists.get())[list];
                if !(*first).is_null() {
                    let block = *first;
                    *first = (*block).next;
                    prefetch(*first);
                    return block.cast();
                }
            }
        }
        // SAFETY: the size is not zero.
        unsafe { MiMalloc.alloc(whole(list)) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if list_of(layout).is_none() {
            // SAFETY: as the caller promises. Fresh memory is zero already.
            return unsafe { MiMalloc.alloc_zeroed(layout) };
        }
        // SAFETY: as the caller promises; the block has the size asked for.
        unsafe {
            let block = self.alloc(layout);
            if !block.is_null() {
                block.write_bytes(0, layout.size());
            }
            block
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        match list_of(layout) {
            Some(list) if self.is_mine() => {
                // SAFETY: the lists are this thread's; the block is free now, and has room for a pointer.
                unsafe {
                    let first = &raw mut (*self.lists.get())[list];
                    let block: *mut Free = opaque(block).cast();
                    (*block).next = *first;
                    *first = block;
                }
            }
            // SAFETY: the block came from mimalloc, which keeps its size itself.
            _ => unsafe { MiMalloc.dealloc(block, layout) },
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller promises that the new size is a layout's.
        let new = unsafe { Layout::from_size_align_unchecked(size, layout.align()) };
        match (list_of(layout), list_of(new)) {
            (None, None) => {
                // SAFETY: as the caller promises; both are mimalloc's alone.
                unsafe { MiMalloc.realloc(block, layout, size) }
            }
            (old, new) if old == new => opaque(block),
            // SAFETY: both blocks have room for the smaller size, and are two.
            _ => unsafe {
                let moved = self.alloc(new);
                if !moved.is_null() {
                    std::ptr::copy_nonoverlapping(block, moved, layout.size().min(size));
                    self.dealloc(block, layout);
                }
                moved
            },
        }
    }
}

#[cfg(test)]
#[expect(unsafe_code, reason = "an allocator hands out raw memory")]
mod tests {
    use super::*;

    /// Asks for a block, writes on all of it, and gives it back.
    fn use_once(allocator: &Allocator, size: usize) -> usize {
        let layout = Layout::array::<u8>(size).unwrap();
        // SAFETY: the size is not zero, the block is written within its size and freed once.
        unsafe {
            let block = allocator.alloc(layout);
            block.write_bytes(7, size);
            allocator.dealloc(block, layout);
            block.addr()
        }
    }

    #[test]
    fn the_thread_that_has_the_lists_gets_its_last_block_again() {
        let allocator = Allocator::new();
        let run = || {
            std::thread::scope(|scope| {
                let thread = scope.spawn(|| {
                    let first = use_once(&allocator, 40);
                    assert_eq!(use_once(&allocator, 48), first, "of the same list");
                    assert_ne!(use_once(&allocator, 49), first);
                    // SAFETY: this thread has the lists.
                    let kept = unsafe { *allocator.lists.get() };
                    assert!(!kept[2].is_null() && !kept[3].is_null());
                });
                thread.join().unwrap();
            });
        };
        // SAFETY: the thread is joined.
        unsafe { allocator.lend(run) };
        assert!(!allocator.is_mine(), "whoever lends keeps away from them");
    }

    #[test]
    fn every_list_gives_what_was_asked_for() {
        for size in 1..=LARGEST + 1 {
            for align in [1, 16, 32, 128, 256] {
                let asked = Layout::from_size_align(size, align).unwrap();
                let Some(list) = list_of(asked) else {
                    assert!(size > LARGEST || align > LARGE_STEP);
                    continue;
                };
                let given = whole(list);
                assert!(given.size() >= size && given.align() >= align);
                assert_eq!(list_of(given), Some(list));
            }
        }
    }

    #[test]
    fn contents_move_with_a_block_and_fresh_memory_can_be_zero() {
        let allocator = Allocator::new();
        let moves = || {
            let layout = |size| Layout::array::<u8>(size).unwrap();
            // SAFETY: each block is used within its size, and freed or moved once.
            unsafe {
                let mut block = allocator.alloc(layout(10));
                block.copy_from(b"0123456789".as_ptr(), 10);
                let mut size = 10;
                for next in [16, 17, SMALL, SMALL + 1, LARGEST, LARGEST + 1, 30, 10] {
                    block = allocator.realloc(block, layout(size), next);
                    size = next;
                    assert_eq!(std::slice::from_raw_parts(block, 10), b"0123456789");
                }
                allocator.dealloc(block, layout(size));
                for size in [10, LARGEST + 1] {
                    let block = allocator.alloc_zeroed(layout(size));
                    let bytes = std::slice::from_raw_parts(block, size);
                    assert!(bytes.iter().all(|byte| *byte == 0));
                    allocator.dealloc(block, layout(size));
                }
            }
        };
        moves();
        // SAFETY: the thread is joined.
        unsafe {
            allocator.lend(|| std::thread::scope(|scope| scope.spawn(moves).join().unwrap()))
        };
    }
}
