//! What a disk does wrong: the rules that are set or stand, and which call chance has them strike.
//!
//! Invariant: each rate strikes the files of its own area, whatever else stands.
//! Does not: act; that is the device's work.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::cached_file::Survival;
use super::device::TAG_PLACE;
use super::faults::{DiskCall, DiskFault, FaultNumber};
use super::seeds::Rng;

const TAG_ERROR: u64 = 1;
const TAG_PHANTOM: u64 = 2;
const TAG_MISDIRECT: u64 = 3;
const TAG_STALE: u64 = 4;
const TAG_FLIP: u64 = 5;
const TAG_MISPLACE: u64 = 8;
const TAG_READ_ELSEWHERE: u64 = 11;

/// How syncs behave.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum SyncMode {
    /// As promised.
    #[default]
    Honest,
    /// Each fails.
    Fail,
    /// The next fails; later ones report success and do nothing.
    FailThenLie,
    /// Each reports success and does nothing.
    Lie,
}

/// Which of a disk's files faults strike: by a folder, or a file's name, anywhere in their paths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskArea {
    /// Every file.
    #[default]
    Everything,
    /// Blobs that were flushed.
    Extents,
    /// What is not flushed yet, and logs.
    Journal,
    /// The state of metadata replicas.
    Pages,
    /// The pages that metadata replicas have written back.
    PageState,
    /// What a store knows of itself.
    Superblock,
}

impl DiskArea {
    /// Whether a path lies in it.
    #[must_use]
    pub fn holds(self, path: &str) -> bool {
        let part = match self {
            Self::Everything => return true,
            Self::Extents => "extents",
            Self::Journal => "journal",
            Self::Pages => "pages",
            Self::PageState => return path.trim_end_matches(".runs").ends_with(".state"),
            Self::Superblock => "superblock",
        };
        path.split('/').any(|name| name == part)
    }
}

/// So many times as long as others a call takes at which the device hesitates.
pub(super) const HESITATION: u64 = 100;

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands it so")]
fn is_zero(ppm: &u32) -> bool {
    *ppm == 0
}

/// What a disk does wrong, from now on. Rates are in parts per million of the calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DiskFaults {
    /// Reads that fail.
    pub read_error_ppm: u32,
    /// Writes and resizes that fail.
    pub write_error_ppm: u32,
    /// Syncs that fail.
    pub sync_error_ppm: u32,
    /// Writes that report success and do nothing.
    pub phantom_write_ppm: u32,
    /// Writes that land elsewhere in their file.
    pub misdirected_write_ppm: u32,
    /// Writes that land in another file of the disk.
    pub misplaced_write_ppm: u32,
    /// Reads that return what was durable there before the last change.
    pub stale_read_ppm: u32,
    /// Reads that return another place of their file.
    #[serde(skip_serializing_if = "is_zero")]
    pub misdirected_read_ppm: u32,
    /// Reads that return a flipped bit.
    pub flip_on_read_ppm: u32,
    /// Which files the rates above concern.
    pub area: DiskArea,
    /// How syncs behave.
    pub sync: SyncMode,
    /// How many times slower than its figures it is; zero and one mean not at all.
    pub slow_factor: u32,
    /// Calls that take [`HESITATION`] times as long as others, as when a device tidies up.
    #[serde(skip_serializing_if = "is_zero")]
    pub hesitation_ppm: u32,
    /// Calls do not come back until this ends.
    pub stuck: bool,
    /// The disk is gone: every call fails.
    pub lost: bool,
    /// Less space than its figures say.
    pub capacity_bytes: Option<u64>,
    /// Overwriting takes space as well, as on a thin volume: when there is none every write is refused.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub thin: bool,
    /// What the next power losses leave; at random if none.
    pub survival: Option<Survival>,
}

impl DiskFaults {
    /// What two faults come to together, but for the rates: each rate strikes its own files.
    pub(super) fn and(self, other: Self) -> Self {
        let capacities = [self.capacity_bytes, other.capacity_bytes];
        Self {
            read_error_ppm: self.read_error_ppm.max(other.read_error_ppm),
            write_error_ppm: self.write_error_ppm.max(other.write_error_ppm),
            sync_error_ppm: self.sync_error_ppm.max(other.sync_error_ppm),
            phantom_write_ppm: self.phantom_write_ppm.max(other.phantom_write_ppm),
            misdirected_write_ppm: self.misdirected_write_ppm.max(other.misdirected_write_ppm),
            misplaced_write_ppm: self.misplaced_write_ppm.max(other.misplaced_write_ppm),
            stale_read_ppm: self.stale_read_ppm.max(other.stale_read_ppm),
            misdirected_read_ppm: self.misdirected_read_ppm.max(other.misdirected_read_ppm),
            flip_on_read_ppm: self.flip_on_read_ppm.max(other.flip_on_read_ppm),
            area: if self.area == other.area {
                self.area
            } else {
                DiskArea::Everything
            },
            sync: self.sync.max(other.sync),
            slow_factor: self.slow_factor.max(other.slow_factor),
            hesitation_ppm: self.hesitation_ppm.max(other.hesitation_ppm),
            stuck: self.stuck || other.stuck,
            lost: self.lost || other.lost,
            capacity_bytes: capacities.into_iter().flatten().min(),
            thin: self.thin || other.thin,
            survival: other.survival.or(self.survival),
        }
    }
}

/// What a disk does wrong: what was set, and what stands besides until it is ended.
#[derive(Debug, Default)]
pub(super) struct StandingFaults {
    /// What was set.
    pub(super) set: DiskFaults,
    /// What stands besides.
    pub(super) standing: BTreeMap<FaultNumber, DiskFaults>,
}

impl StandingFaults {
    pub(super) fn together(&self) -> DiskFaults {
        let standing = self.standing.values();
        standing.fold(self.set, |all, other| all.and(*other))
    }

    pub(super) fn each_mut(&mut self) -> impl Iterator<Item = &mut DiskFaults> {
        std::iter::once(&mut self.set).chain(self.standing.values_mut())
    }

    /// The fault that chance has for a call on `path`, each fault's by itself.
    pub(super) fn chance(&self, rng: Rng, call: DiskCall, path: &str) -> Option<DiskFault> {
        let of = |rng, faults: &DiskFaults| {
            let struck = faults.area.holds(path);
            struck.then(|| chance(rng, call, faults)).flatten()
        };
        of(rng, &self.set).or_else(|| {
            let mut standing = self.standing.iter();
            standing.find_map(|(number, faults)| of(rng.of(u64::from(number.0)), faults))
        })
    }
}

/// The fault that chance has for a call, if any.
fn chance(rng: Rng, call: DiskCall, faults: &DiskFaults) -> Option<DiskFault> {
    let error_ppm = match call {
        DiskCall::Read => faults.read_error_ppm,
        DiskCall::Write | DiskCall::Resize => faults.write_error_ppm,
        DiskCall::Sync => faults.sync_error_ppm,
        DiskCall::Name => 0,
    };
    if rng.chance(TAG_ERROR, error_ppm) {
        return Some(DiskFault::Error);
    }
    match call {
        DiskCall::Write if rng.chance(TAG_PHANTOM, faults.phantom_write_ppm) => {
            Some(DiskFault::Phantom)
        }
        DiskCall::Write if rng.chance(TAG_MISDIRECT, faults.misdirected_write_ppm) => {
            Some(DiskFault::Misdirect {
                sector: rng.bits(TAG_PLACE),
            })
        }
        DiskCall::Write if rng.chance(TAG_MISPLACE, faults.misplaced_write_ppm) => {
            Some(DiskFault::Misplace {
                choice: rng.bits(TAG_PLACE),
            })
        }
        DiskCall::Read if rng.chance(TAG_STALE, faults.stale_read_ppm) => Some(DiskFault::Stale),
        DiskCall::Read if rng.chance(TAG_READ_ELSEWHERE, faults.misdirected_read_ppm) => {
            Some(DiskFault::ReadElsewhere {
                sector: rng.bits(TAG_PLACE),
            })
        }
        DiskCall::Read if rng.chance(TAG_FLIP, faults.flip_on_read_ppm) => {
            Some(DiskFault::FlipOnRead {
                bit: rng.bits(TAG_PLACE),
            })
        }
        _ => None,
    }
}
