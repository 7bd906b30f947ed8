//! [`Usage`]: how full a system is, and what a snapshot adds to that.

use crate::bench::workload::SMALL_BYTES;

/// A measured run may miss its fullness by so many percentage points.
const TOLERANCE_POINTS: f64 = 2.0;
/// Or by so many bytes, on small pools. Under load the used space swings by a write log's backlog.
const SWING_BYTES: f64 = (16 << 20) as f64;
/// Rounds of ageing whose mean is corrected. To correct each alone would add to the swing.
const ROUNDS_AVERAGED: usize = 4;

/// The space of one copy, without journals and reserves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Usage {
    pub(super) used_bytes: u64,
    /// Used and available together.
    pub(super) total_bytes: u64,
}

impl Usage {
    pub(super) fn percent(self) -> f64 {
        self.used_bytes as f64 * 100.0 / self.total_bytes as f64
    }

    /// By how many times the tolerance it misses `percent`.
    fn miss(self, percent: u64) -> f64 {
        let points = TOLERANCE_POINTS.max(SWING_BYTES * 100.0 / self.total_bytes as f64);
        (self.percent() - percent as f64).abs() / points
    }

    pub(super) fn is_tolerable(self, percent: u64) -> bool {
        self.miss(percent) <= 1.0
    }

    /// Ageing corrects a larger error, which leaves half of the tolerance to the measured run.
    pub(super) fn is_fit(self, percent: u64) -> bool {
        self.miss(percent) <= 0.5
    }

    /// The bytes that must be stored in addition to reach `percent`; negative if it is fuller.
    pub(super) fn missing_bytes(self, percent: u64) -> i64 {
        (self.total_bytes * percent / 100).cast_signed() - self.used_bytes.cast_signed()
    }

    /// The usage at the end of a snapshot's life, if `writes` small writes go to random places of a
    /// disk of `disk_bytes` meanwhile. The snapshot keeps each block that is hit at least once.
    #[expect(clippy::cast_possible_truncation, reason = "at most the disk's size")]
    pub(super) fn with_snapshot(self, disk_bytes: u64, writes: f64) -> Usage {
        let hit_share = 1.0 - (-writes / (disk_bytes / SMALL_BYTES) as f64).exp();
        Usage {
            used_bytes: self.used_bytes + (disk_bytes as f64 * hit_share) as u64,
            ..self
        }
    }
}

/// What was used beside the ballast in the last rounds of ageing.
#[derive(Default)]
pub(super) struct Rounds(Vec<u64>);

impl Rounds {
    /// Adds a round that gave `seen`, and returns that with the mean of the last rounds.
    pub(super) fn smooth(&mut self, seen: Usage, ballast_bytes: u64) -> Usage {
        self.0
            .insert(0, seen.used_bytes.saturating_sub(ballast_bytes));
        self.0.truncate(ROUNDS_AVERAGED);
        Usage {
            used_bytes: self.0.iter().sum::<u64>() / self.0.len() as u64 + ballast_bytes,
            ..seen
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(used_mib: u64, total_mib: u64) -> Usage {
        Usage {
            used_bytes: used_mib << 20,
            total_bytes: total_mib << 20,
        }
    }

    #[test]
    fn a_miss_is_measured_in_points_and_in_bytes() {
        let (large, small) = (usage(500, 1000), usage(200, 400));
        let within = [47, 48, 52, 53].map(|percent| large.is_tolerable(percent));
        assert_eq!(within, [false, true, true, false]);
        assert_eq!([54, 55].map(|one| small.is_tolerable(one)), [true, false]);
        let missing = [80, 40].map(|one| large.missing_bytes(one) >> 20);
        assert_eq!(missing, [300, -100]);
    }

    #[test]
    fn added_ballast_counts_at_once_and_a_swing_by_its_share() {
        let mut rounds = Rounds::default();
        rounds.smooth(usage(500, 1000), 0);
        assert_eq!(rounds.smooth(usage(620, 1000), 100 << 20), usage(610, 1000));
    }

    #[test]
    fn a_snapshot_keeps_a_block_only_once() {
        let kept = |writes| Usage::default().with_snapshot(1000 * SMALL_BYTES, writes);
        let blocks = [0.0, 1000.0, 1e6].map(|writes| kept(writes).used_bytes / SMALL_BYTES);
        assert_eq!(blocks, [0, 632, 1000]);
    }
}
