//! [`Backoff`]: pauses between retries that double up to a limit.
//!
//! Invariant: no pause exceeds the limit, however many attempts have failed.
//! Does not: wait or draw randomness, so a synchronous core can own one.

use std::time::Duration;

/// Exponential backoff.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    limit: Duration,
    failures: u32,
}

impl Backoff {
    /// Starts at `first` and doubles up to `limit`.
    #[must_use]
    pub const fn new(first: Duration, limit: Duration) -> Self {
        Self {
            first,
            limit,
            failures: 0,
        }
    }

    /// The pause that [`Backoff::next_pause`] will return.
    #[must_use]
    pub fn peek(&self) -> Duration {
        self.pause_after(self.failures)
    }

    /// The pause that follows so many earlier ones, for a caller that keeps its own count.
    #[must_use]
    pub fn pause_after(&self, pauses: u32) -> Duration {
        let factor = 2_u32.saturating_pow(pauses);
        self.first.saturating_mul(factor).min(self.limit)
    }

    /// Counts a failure, and returns the pause before the next attempt.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.peek();
        self.failures = self.failures.saturating_add(1);
        pause
    }

    /// Between half of [`Backoff::next_pause`] and all of it, so that callers that failed together
    /// do not retry together. `random` is 64 uniform bits.
    pub fn next_jittered(&mut self, random: u64) -> Duration {
        let half = self.next_pause() / 2;
        let half_ns = u64::try_from(half.as_nanos()).unwrap_or(u64::MAX);
        let part = (u128::from(random) * u128::from(half_ns)) >> 64;
        half + Duration::from_nanos(u64::try_from(part).expect("less than half_ns"))
    }

    /// The failures since the start or the last reset.
    #[must_use]
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// Starts again at the first pause.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(50));

    #[test]
    fn pauses_double_up_to_the_limit_until_a_reset() {
        let mut backoff = BACKOFF;
        let pauses = [(); 200].map(|()| backoff.next_pause().as_millis());
        assert_eq!(pauses[..3], [10, 20, 40]);
        assert_eq!(pauses[3..], [50; 197]);
        backoff.reset();
        assert_eq!(backoff, BACKOFF);
    }

    #[test]
    fn jitter_takes_away_at_most_half() {
        let mut backoff = BACKOFF;
        let pauses = [0, 1 << 63, u64::MAX].map(|bits| backoff.next_jittered(bits).as_micros());
        assert_eq!(pauses, [5_000, 15_000, 39_999]);
    }
}
