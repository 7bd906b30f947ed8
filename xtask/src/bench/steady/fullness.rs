//! [`Usage`]: how full a system is, and what a snapshot adds to that.

use crate::bench::workload::SMALL_BYTES;

/// A measured run may miss its fullness by so many percentage points.
pub(super) const TOLERANCE_POINTS: f64 = 2.0;
/// Ageing corrects a larger error, which leaves half of the tolerance to the measured run.
pub(super) const CORRECTED_POINTS: f64 = TOLERANCE_POINTS / 2.0;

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

    pub(super) fn is_within(self, points: f64, percent: u64) -> bool {
        (self.percent() - percent as f64).abs() <= points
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

#[cfg(test)]
mod tests {
    use super::*;

    const HALF: Usage = Usage {
        used_bytes: 500,
        total_bytes: 1000,
    };

    #[test]
    fn a_miss_is_measured_in_points_and_in_bytes() {
        let within = [47, 48, 52, 53].map(|percent| HALF.is_within(TOLERANCE_POINTS, percent));
        assert_eq!(within, [false, true, true, false]);
        assert_eq!([80, 40].map(|one| HALF.missing_bytes(one)), [300, -100]);
    }

    #[test]
    fn a_snapshot_keeps_a_block_only_once() {
        let kept = |writes| Usage::default().with_snapshot(1000 * SMALL_BYTES, writes);
        let blocks = [0.0, 1000.0, 1e6].map(|writes| kept(writes).used_bytes / SMALL_BYTES);
        assert_eq!(blocks, [0, 632, 1000]);
    }
}
