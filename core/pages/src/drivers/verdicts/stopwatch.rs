//! A timer that survives changes of the root's leader, without comparing clocks.
//!
//! A leader continues from the saved value, and saves whenever its own share has doubled. So a
//! change of leader loses at most half of a term, and a day costs 16 log entries.

use std::time::Duration;

use hedgerow_env::Instant;

/// A leader first saves after counting for this long.
const FIRST_SAVE: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy)]
pub(super) struct Stopwatch {
    saved_ms: u64,
    started: Instant,
    save_after: Duration,
}

impl Stopwatch {
    pub(super) fn resume(saved_ms: u64, now: Instant) -> Self {
        Self {
            saved_ms,
            started: now,
            save_after: FIRST_SAVE,
        }
    }

    pub(super) fn elapsed_ms(&self, now: Instant) -> u64 {
        let counted = milliseconds(now.since(self.started));
        self.saved_ms.saturating_add(counted)
    }

    /// Whether it is time to save; true once for each doubling.
    pub(super) fn take_save(&mut self, now: Instant) -> bool {
        let counted = now.since(self.started);
        let is_due = counted >= self.save_after;
        if is_due {
            self.save_after = 2 * counted;
        }
        is_due
    }
}

pub(super) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
