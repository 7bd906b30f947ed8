//! [`Space`]: the arenas of a bucket, and the ranges that are taken from them.
//!
//! Invariants: an address is handed out once; an arena is closed only after every range of it has
//! been named by a row or zeroed.
//! Does not: write. Each lane has containers of its own, so lanes have different placements.

use std::collections::BTreeMap;
use std::ops::Range;

use hedgerow_protocol::PARTITIONS_MAX;

use super::disk::Geometry;
use super::shared::Shared;
use crate::format::records::{Cursors, Extent};

/// The lane of small objects.
pub(super) const SMALL_LANE: usize = 0;
/// That one, and those over which large bodies spread while several are written at once.
const LANES: usize = 5;
/// A lane's first arena of an attachment, so that a container lasts for a thousand attachments.
const ARENA_BYTES_FIRST: u64 = 1 << 20;
/// Each further one is this many times larger.
const ARENA_GROWTH: u64 = 4;
/// Largest arena of small objects: a sweep reads a row for each object in it.
const SMALL_ARENA_BYTES_MAX: u64 = 32 << 20;
/// Largest arena of other lanes, unless one body needs more.
const ARENA_BYTES_MAX: u64 = 256 << 20;

#[derive(Default)]
struct Lane {
    /// The start of its arena.
    arena: Option<u64>,
    free: Range<u64>,
    /// Its allocations.
    users: usize,
    /// The bodies that wait for an arena of it.
    waiting: usize,
}

/// What a dropped allocation may have written.
#[derive(Debug, Clone)]
pub(super) struct Discarded {
    arena: u64,
    pub(super) range: Range<u64>,
}

/// An arena that is being claimed.
pub(super) struct Claim {
    pub(super) arena: Range<u64>,
    pub(super) cursors: Cursors,
}

pub(super) struct Space {
    geometry: Geometry,
    cursors: Cursors,
    lanes: [Lane; LANES],
    /// This attachment's open arenas, with the number of their allocations and discarded ranges.
    arenas: BTreeMap<u64, usize>,
    pub(super) discarded: Vec<Discarded>,
    /// The arenas that earlier holders left open.
    pub(super) abandoned: Vec<Range<u64>>,
}

impl Space {
    pub(super) fn new(geometry: Geometry) -> Self {
        Self {
            geometry,
            cursors: Cursors::default(),
            lanes: Default::default(),
            arenas: BTreeMap::new(),
            discarded: Vec::new(),
            abandoned: Vec::new(),
        }
    }

    pub(super) fn load(
        &mut self,
        cursors: Option<Cursors>,
        floor: u64,
        abandoned: Vec<Range<u64>>,
    ) {
        self.cursors = cursors.unwrap_or_else(|| Cursors {
            top: u64::from(PARTITIONS_MAX) * self.geometry.container_bytes,
            ..Cursors::default()
        });
        // Stale cursors may point at addresses that were handed out.
        if floor > self.cursors.top {
            self.cursors.top = floor;
            self.cursors.lanes.clear();
        }
        self.cursors.lanes.resize(LANES, 0..0);
        self.abandoned = abandoned;
    }

    /// The least used lane for large bodies.
    pub(super) fn large_lane(&self) -> usize {
        let load = |lane: &usize| self.lanes[*lane].users + self.lanes[*lane].waiting;
        let lane = (SMALL_LANE + 1..LANES).min_by_key(load);
        lane.expect("there are some")
    }

    /// The lane's next arena, of at least `bytes`; `None` if the addresses are used up.
    pub(super) fn plan(&self, lane: usize, bytes: u64) -> Option<Claim> {
        let container_bytes = self.geometry.container_bytes;
        let mut cursors = self.cursors.clone();
        let mut left = cursors.lanes[lane].clone();
        if left.end - left.start < bytes {
            left = cursors.top..cursors.top + bytes.next_multiple_of(container_bytes);
            cursors.top = left.end;
        }
        let indexed = container_bytes.saturating_mul(u32::MAX.into());
        if cursors.top > self.geometry.size_bytes.min(indexed) {
            return None;
        }
        let wanted = match self.lanes[lane].arena {
            None => ARENA_BYTES_FIRST.min(container_bytes / ARENA_GROWTH),
            Some(start) => (self.lanes[lane].free.end - start) * ARENA_GROWTH,
        };
        let largest = match lane {
            SMALL_LANE => SMALL_ARENA_BYTES_MAX,
            _ => ARENA_BYTES_MAX,
        };
        let size = self.geometry.padded(wanted.min(largest).max(bytes));
        let arena = left.start..left.end.min(left.start + size);
        cursors.lanes[lane] = arena.end..left.end;
        Some(Claim { arena, cursors })
    }

    /// The claim is durable.
    pub(super) fn open(&mut self, lane: usize, claim: Claim) {
        self.cursors = claim.cursors;
        self.arenas.insert(claim.arena.start, 0);
        self.lanes[lane].arena = Some(claim.arena.start);
        self.lanes[lane].free = claim.arena;
    }

    /// The arena and the address of `bytes` more in the lane, for one [`Allocation`].
    pub(super) fn take(&mut self, lane: usize, bytes: u64) -> Option<(u64, u64)> {
        let Lane { arena, free, .. } = &mut self.lanes[lane];
        let (arena, address) = ((*arena)?, free.start);
        if free.end - address < bytes {
            return None;
        }
        free.start += bytes;
        self.hold(lane, arena);
        Some((arena, address))
    }

    fn hold(&mut self, lane: usize, arena: u64) {
        self.lanes[lane].users += 1;
        *self.users(arena) += 1;
    }

    fn users(&mut self, arena: u64) -> &mut usize {
        self.arenas.get_mut(&arena).expect("open while it is used")
    }

    /// The first `count` discarded ranges read as zeros.
    pub(super) fn zeroed(&mut self, count: usize) {
        for discarded in self.discarded.drain(..count).collect::<Vec<_>>() {
            *self.users(discarded.arena) -= 1;
        }
    }

    fn is_finished(&self, arena: u64) -> bool {
        self.arenas[&arena] == 0 && self.lanes.iter().all(|lane| lane.arena != Some(arena))
    }

    /// The arenas that can be closed.
    pub(super) fn finished(&self) -> impl Iterator<Item = u64> {
        (self.arenas.keys().copied()).filter(|arena| self.is_finished(*arena))
    }

    pub(super) fn closed(&mut self, arena: u64) {
        self.arenas.remove(&arena);
    }

    /// Nothing more is allocated.
    pub(super) fn retire_lanes(&mut self) {
        self.lanes.iter_mut().for_each(|lane| lane.arena = None);
    }

    /// Whether no allocation exists.
    pub(super) fn is_unused(&self) -> bool {
        self.lanes.iter().all(|lane| lane.users == 0)
    }

    pub(super) fn has_work(&self) -> bool {
        !self.discarded.is_empty() || !self.abandoned.is_empty() || self.finished().next().is_some()
    }
}

/// Counts a body in its lane while it waits for an arena, so that the next takes another lane.
pub(super) struct Waiting<'a>(&'a Shared<Space>, usize);

impl<'a> Waiting<'a> {
    pub(super) fn new(space: &'a Shared<Space>, lane: usize) -> Self {
        space.with(|space| space.lanes[lane].waiting += 1);
        Self(space, lane)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.with(|space| space.lanes[self.1].waiting -= 1);
    }
}

/// Addresses for one body. What was written there is zeroed after it is dropped, unless it was kept,
/// so whoever writes must hold it until that write has returned.
pub(super) struct Allocation {
    space: Shared<Space>,
    lane: usize,
    arena: u64,
    pub(super) range: Range<u64>,
    /// The bytes from its start that writes may have reached.
    touched: u64,
}

impl Drop for Allocation {
    fn drop(&mut self) {
        let (arena, range) = (self.arena, self.extent().range());
        self.space.signal(|space| {
            space.lanes[self.lane].users -= 1;
            if range.is_empty() {
                *space.users(arena) -= 1;
                return space.lanes[self.lane].arena != Some(arena);
            }
            space.discarded.push(Discarded { arena, range });
            true
        });
    }
}

impl Allocation {
    /// Owns what [`Space::take`] returned.
    pub(super) fn new(space: &Shared<Space>, lane: usize, taken: (u64, u64), bytes: u64) -> Self {
        let (arena, address) = taken;
        Self {
            space: space.clone(),
            lane,
            arena,
            range: address..address + bytes,
            touched: 0,
        }
    }

    /// A write up to the address `end` is about to begin.
    pub(super) fn touch(&mut self, end: u64) {
        assert!(end <= self.range.end, "a write stays within its allocation");
        self.touched = self.touched.max(end - self.range.start);
    }

    /// What writes may have reached.
    pub(super) fn extent(&self) -> Extent {
        Extent {
            address: self.range.start,
            bytes: self.touched,
        }
    }

    /// Gives its first `bytes` an owner of their own.
    pub(super) fn split_front(&mut self, bytes: u64) -> Self {
        self.space.with(|space| space.hold(self.lane, self.arena));
        let taken = (self.arena, self.range.start);
        let mut front = Self::new(&self.space, self.lane, taken, bytes);
        front.touched = self.touched.min(bytes);
        self.touched -= front.touched;
        self.range.start += bytes;
        front
    }

    /// A row names it, or may.
    pub(super) fn keep(mut self) {
        self.touched = 0;
    }
}
