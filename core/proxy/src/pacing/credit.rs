//! [`WriteCredit`]: on nearly full stores, a coded disk's writers keep to the pace at which its jobs free space.
//!
//! Invariant: writers wait only while steps succeed.

use std::time::Duration;

use hedgerow_env::{BLOCK_UNIT_BYTES, Instant};

use super::pacer::Changed;
use crate::container::{KnownExtent, blob_of};

/// Writers are paced from this fill level on.
const PACED_PERCENT: u8 = 93;
/// The pace ends this long after the last step, which covers the gap between two turns.
const PACED_FOR: Duration = Duration::from_millis(1500);
/// Neither debt nor credit grows beyond this, so that no write waits for long past ones.
const BALANCE_MAX: i64 = 8 << 20;

/// The writes, as copies, that moving `extents` makes room for. Coding copies frees about half of their
/// space. Rewriting coded data at that fill level frees a fourteenth, of fragments that take half as much.
pub(crate) fn earned_bytes(extents: &[KnownExtent]) -> u64 {
    let earned = |extent: &KnownExtent| {
        let is_coded = blob_of(extent).is_some_and(|it| it.container.scheme().is_some());
        u64::from(extent.blocks) * BLOCK_UNIT_BYTES / if is_coded { 32 } else { 2 }
    };
    extents.iter().map(earned).sum()
}

#[derive(Debug, Default)]
pub(super) struct WriteCredit {
    balance_bytes: i64,
    paced_until: Option<Instant>,
}

impl WriteCredit {
    pub(super) fn earn(&mut self, now: Instant, used_percent: u8, bytes: u64) {
        if used_percent >= PACED_PERCENT {
            self.paced_until = Some(now + PACED_FOR);
            self.balance_bytes = self
                .balance_bytes
                .saturating_add_unsigned(bytes)
                .min(BALANCE_MAX);
        }
    }

    pub(super) fn spend(&mut self, changed: Changed) {
        if let (Some(_), Changed::Written(bytes) | Changed::WrittenInGrains(bytes)) =
            (self.paced_until, changed)
        {
            self.balance_bytes = self
                .balance_bytes
                .saturating_sub_unsigned(bytes)
                .max(-BALANCE_MAX);
        }
    }

    /// Until when writers wait at most; `None` if they need not.
    pub(super) fn delay_until(&mut self, now: impl FnOnce() -> Instant) -> Option<Instant> {
        if self.paced_until? <= now() {
            *self = Self::default();
        }
        self.paced_until.filter(|_| self.balance_bytes < 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writers_wait_only_for_steps_that_succeed_on_nearly_full_stores() {
        let (mut credit, now) = (WriteCredit::default(), Instant::default());
        credit.earn(now, PACED_PERCENT - 1, 100);
        credit.spend(Changed::Written(500));
        assert_eq!(credit.delay_until(|| now), None);
        credit.earn(now, PACED_PERCENT, 100);
        credit.spend(Changed::Discarded(500));
        assert_eq!(credit.delay_until(|| now), None);
        credit.spend(Changed::WrittenInGrains(150));
        assert_eq!(credit.delay_until(|| now), Some(now + PACED_FOR));
        credit.earn(now, PACED_PERCENT, 100);
        assert_eq!(credit.delay_until(|| now), None);
        credit.spend(Changed::Written(500));
        assert_eq!(credit.delay_until(|| now + PACED_FOR), None);
    }
}
