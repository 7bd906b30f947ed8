//! [`LogBudget`]: divides the memory for overlays among the open logs of a proxy.
//!
//! Invariant: a log that cannot drain never makes the writers of another log wait. They bypass their log.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use hedgerow_env::{MemoryShare, Tuning};

/// Overlays have this fraction of [`MemoryShare::Replication`]: a sixteenth of the node's memory.
const SHARE_DIVISOR: u64 = 2;

/// What one log may hold now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Allowance {
    /// Its writers wait when the blobs that it needs reach this, or its overlay the next.
    pub(super) limit_bytes: u64,
    pub(super) overlay_bytes: u64,
    /// Other logs hold more than their part, and have left no room.
    pub(super) is_exhausted: bool,
}

/// The budget of one proxy.
#[derive(Debug)]
pub(crate) struct LogBudget {
    share_bytes: u64,
    log_bytes_max: u64,
    logs: AtomicU64,
    held_bytes: AtomicU64,
}

impl LogBudget {
    pub(crate) fn new(tuning: &Tuning) -> Self {
        Self {
            share_bytes: tuning.share(MemoryShare::Replication) / SHARE_DIVISOR,
            log_bytes_max: tuning.write_log_bytes.unwrap_or(0).into(),
            logs: AtomicU64::new(0),
            held_bytes: AtomicU64::new(0),
        }
    }

    pub(super) fn join(&self) -> Account<'_> {
        self.logs.fetch_add(1, Relaxed);
        Account {
            budget: self,
            held_bytes: 0,
        }
    }
}

/// The part of one open log.
pub(super) struct Account<'a> {
    budget: &'a LogBudget,
    held_bytes: u64,
}

impl Account<'_> {
    /// Notes the memory that the log holds now.
    pub(super) fn update(&mut self, held_bytes: u64) -> Allowance {
        let budget = self.budget;
        let change = held_bytes.wrapping_sub(std::mem::replace(&mut self.held_bytes, held_bytes));
        let total = (budget.held_bytes.fetch_add(change, Relaxed)).wrapping_add(change);
        let overlay_bytes = budget.share_bytes / budget.logs.load(Relaxed);
        Allowance {
            // Under random writes, half of what the needed blobs hold is drained already.
            limit_bytes: budget.log_bytes_max.min(2 * overlay_bytes),
            overlay_bytes,
            is_exhausted: total >= budget.share_bytes && held_bytes < overlay_bytes,
        }
    }
}

impl Drop for Account<'_> {
    fn drop(&mut self) {
        self.update(0);
        self.budget.logs.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_share_the_memory_and_a_stalled_one_makes_the_others_bypass() {
        let mut tuning = Tuning::default();
        (tuning.memory_bytes, tuning.write_log_bytes) = (1_600, Some(150));
        let budget = LogBudget::new(&tuning);
        let look = |account: &mut Account<'_>, held| {
            let allowance = account.update(held);
            (
                allowance.limit_bytes,
                allowance.overlay_bytes,
                allowance.is_exhausted,
            )
        };
        let mut stalled = budget.join();
        assert_eq!(look(&mut stalled, 80), (150, 100, false));
        let mut other = budget.join();
        assert_eq!(look(&mut other, 10), (100, 50, false));
        assert_eq!(look(&mut other, 20), (100, 50, true));
        assert_eq!(look(&mut stalled, 80), (100, 50, false));
        drop(stalled);
        assert_eq!(look(&mut other, 20), (150, 100, false));
    }
}
