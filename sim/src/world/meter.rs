//! The meter: counts what the nodes' own code does, at the seams.
//!
//! Allocations and instructions count while a task of a metered node runs, except in the simulated
//! network and disks, which stand for the kernel. A metered world runs as production does: nodes report
//! nothing to oracles, and short jobs run inline.
//!
//! Invariant: the meter belongs to the thread of one world, and a world without one is unchanged.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use bytes::Bytes;
use hedgerow_net::frame::{Header, Kind};

use super::callgrind;
use super::topology::NodeIndex;
use super::trace::EventKind;

/// The label of a callgrind dump that holds a part of a marked poll begins so.
pub(crate) const POLL_LABEL: &str = "poll ";
/// That of every other dump of a window.
const REST_LABEL: &str = "rest";

/// What was counted in one window.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) allocations: u64,
    pub(crate) polls: u64,
    /// Requests from one node to another.
    pub(crate) rpcs: u64,
    /// Bytes that nodes sent, also to clients.
    pub(crate) sent_bytes: u64,
    pub(crate) reads: u64,
    pub(crate) read_bytes: u64,
    pub(crate) writes: u64,
    pub(crate) written_bytes: u64,
    /// The same by [`Destination`].
    pub(crate) written_to: [u64; 4],
    pub(crate) syncs: u64,
    /// The most allocations in one poll, without its blocking jobs.
    pub(crate) poll_allocations_max: u64,
}

/// Where written bytes go.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Destination {
    /// Write logs, Raft logs and small blobs.
    Journal,
    /// Drains, merges and large writes.
    Direct,
    /// What a pool's worker writes to its segments: the cleaner's copies, the flush, and dead maps.
    Cleaner,
    /// The states of shards, the blob index, and the rest.
    Metadata,
}

/// What the meter does about single polls, which it numbers from the start of each window.
#[derive(Debug, Clone, Default)]
pub(crate) enum Polls {
    /// It counts them.
    #[default]
    Counted,
    /// It also takes the CPU time of each.
    Timed,
    /// It has callgrind dump each of these by itself.
    Marked(BTreeSet<u64>),
}

#[derive(Default)]
struct Window {
    counts: Counts,
    polls: Polls,
    /// The CPU time of each poll, in nanoseconds.
    times: Vec<u64>,
    /// The running poll's callgrind label, if it is marked.
    label: Option<String>,
    poll_allocations: u64,
    /// The running poll is of a pool's worker.
    is_worker: bool,
}

thread_local! {
    /// The nodes below this index are metered.
    static NODES: Cell<u16> = const { Cell::new(0) };
    static IS_OPEN: Cell<bool> = const { Cell::new(false) };
    static IS_COUNTING: Cell<bool> = const { Cell::new(false) };
    static ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
    static WINDOW: RefCell<Window> = RefCell::default();
}

/// An allocator that tells the meter of each allocation. `measure cost` needs it as the global one.
#[derive(Debug)]
pub struct CountingAllocator<A>(pub A);

#[inline]
fn count_allocation() {
    if IS_COUNTING.get() {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
    }
}

#[expect(unsafe_code, reason = "an allocator is an unsafe trait")]
// SAFETY: each call goes to `A` unchanged, and counting allocates nothing.
unsafe impl<A: GlobalAlloc> GlobalAlloc for CountingAllocator<A> {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count_allocation();
        // SAFETY: the caller's contract is that of `A`.
        unsafe { self.0.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count_allocation();
        // SAFETY: as above.
        unsafe { self.0.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        count_allocation();
        // SAFETY: as above.
        unsafe { self.0.realloc(pointer, layout, bytes) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe { self.0.dealloc(pointer, layout) }
    }
}

/// Meters the first `nodes` of this thread's world. Call it before they start.
pub(crate) fn install(nodes: u16) {
    NODES.set(nodes);
}

pub(super) fn is_installed() -> bool {
    NODES.get() > 0
}

fn counts_for(node: NodeIndex) -> bool {
    IS_OPEN.get() && node.0 < NODES.get()
}

/// Begins to count.
pub(crate) fn open(polls: Polls) {
    WINDOW.set(Window {
        polls,
        ..Window::default()
    });
    ALLOCATIONS.set(0);
    IS_OPEN.set(true);
    callgrind::instrument(true);
}

/// Returns the counts since [`open`], and the time of each poll if they were timed. Callgrind's
/// last dump of the window gets `label`.
pub(crate) fn close(label: &str) -> (Counts, Vec<u64>) {
    IS_OPEN.set(false);
    callgrind::dump(label);
    callgrind::instrument(false);
    let mut window = WINDOW.take();
    window.counts.allocations = ALLOCATIONS.get();
    (window.counts, window.times)
}

fn switch(is_counting: bool) {
    IS_COUNTING.set(is_counting);
    callgrind::toggle_collect();
}

/// The simulated clock has replaced the C library's.
#[expect(unsafe_code, reason = "std offers no CPU clock")]
fn thread_time_ns() -> u64 {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    let clock = libc::CLOCK_THREAD_CPUTIME_ID;
    // SAFETY: `time` is a valid timespec for the call to fill.
    unsafe { libc::syscall(libc::SYS_clock_gettime, clock, &raw mut time) };
    (time.tv_sec * 1_000_000_000 + time.tv_nsec).cast_unsigned()
}

impl Window {
    /// From here on, work keeps the running poll's thread from other tasks, or no longer does.
    fn occupy(&mut self, begins: bool) {
        let toggle = |sum: &mut u64, now: u64| match begins {
            true => *sum = sum.wrapping_sub(now),
            false => *sum = sum.wrapping_add(now),
        };
        toggle(&mut self.poll_allocations, ALLOCATIONS.get());
        if let Some(time) = self.times.last_mut() {
            toggle(time, thread_time_ns());
        }
    }

    fn dump(&self, begins: bool) {
        if let Some(label) = &self.label {
            callgrind::dump(if begins { REST_LABEL } else { label });
        }
    }
}

/// Runs one poll of the task `name` of `node`.
pub(super) fn poll<T>(node: NodeIndex, name: &str, run: impl FnOnce() -> T) -> T {
    if !counts_for(node) {
        return run();
    }
    WINDOW.with_borrow_mut(|window| {
        let number = window.counts.polls;
        window.counts.polls += 1;
        window.poll_allocations = 0;
        window.label = None;
        window.is_worker = name == "store";
        match &window.polls {
            Polls::Timed => window.times.push(0),
            Polls::Marked(marked) if marked.contains(&number) => {
                window.label = Some(format!("{POLL_LABEL}{number} {name}"));
            }
            Polls::Counted | Polls::Marked(_) => {}
        }
        window.dump(true);
        window.occupy(true);
    });
    switch(true);
    let value = run();
    switch(false);
    WINDOW.with_borrow_mut(|window| {
        window.occupy(false);
        window.dump(false);
        let most = &mut window.counts.poll_allocations_max;
        *most = window.poll_allocations.max(*most);
    });
    value
}

/// Runs a job that has a thread of its own in production. It counts, but not as a part of its poll.
pub(super) fn on_other_thread(job: impl FnOnce()) {
    if !IS_COUNTING.get() {
        return job();
    }
    let hand_over = |returns: bool| {
        switch(false);
        WINDOW.with_borrow_mut(|window| {
            window.dump(returns);
            window.occupy(returns);
        });
        switch(true);
    };
    hand_over(false);
    job();
    hand_over(true);
}

/// Runs a part of the simulated kernel, whose allocations and instructions do not count.
pub(super) fn in_kernel<T>(run: impl FnOnce() -> T) -> T {
    if !IS_COUNTING.get() {
        return run();
    }
    switch(false);
    let value = run();
    switch(true);
    value
}

/// Counts a call of a node to its disk.
pub(super) fn count_disk_call(node: NodeIndex, kind: EventKind, path: &str, bytes: u64) {
    if !counts_for(node) {
        return;
    }
    WINDOW.with_borrow_mut(|window| {
        let counts = &mut window.counts;
        match kind {
            EventKind::DiskRead => {
                counts.reads += 1;
                counts.read_bytes += bytes;
            }
            EventKind::DiskWrite => {
                // An open file keeps the name that it had as a spare.
                let ending = path.rsplit('.').next().unwrap_or_default();
                let has_blobs = ["extent", "pages"].contains(&ending) || path.contains("/spare-");
                let destination = match ending {
                    "journal" => Destination::Journal,
                    _ if has_blobs && window.is_worker => Destination::Cleaner,
                    _ if has_blobs => Destination::Direct,
                    _ => Destination::Metadata,
                };
                counts.writes += 1;
                counts.written_bytes += bytes;
                counts.written_to[destination as usize] += bytes;
            }
            EventKind::DiskSync => counts.syncs += 1,
            _ => {}
        }
    });
}

/// Counts one write of a node to a stream. RPC writes one frame at a time here.
pub(super) fn count_message(node: NodeIndex, parts: &[Bytes]) {
    if counts_for(node) {
        let header = parts.first().and_then(|part| part.first_chunk());
        let kind = header.and_then(|it| Header::decode(it).ok().map(|header| header.kind));
        WINDOW.with_borrow_mut(|Window { counts, .. }| {
            counts.rpcs += u64::from(matches!(kind, Some(Kind::Request | Kind::BlobRequest)));
            counts.sent_bytes += parts.iter().map(|part| part.len() as u64).sum::<u64>();
        });
    }
}
