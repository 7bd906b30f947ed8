//! [`RateLimiter`]: the token buckets behind a disk's IOPS and bandwidth limits.
//!
//! A request passes when no bucket is in debt, and then pays in full. So one of any size passes
//! eventually, and those behind it wait for what it owes.
//! Invariant: in any interval, no more passes than the rate allows, plus [`BURST`] and one request.
//! Pure: time is an argument.

use std::time::Duration;

use hedgerow_env::Instant;
use hedgerow_protocol::QosLimits;

/// An idle disk saves up this much of its rate: enough to make up for late timers and for a client
/// that submits in batches, and too little for its neighbours to notice.
const BURST: Duration = Duration::from_millis(100);
/// Tokens are counted in billionths, so that a nanosecond earns a whole number of them.
const SCALE: i128 = 1_000_000_000;

#[derive(Debug, Clone, Copy)]
struct Bucket {
    per_second: i128,
    /// Negative while in debt.
    level: i128,
    updated: Instant,
}

impl Bucket {
    /// A bucket of the new rate, which inherits the debt or the savings of `former`.
    fn new(per_second: u64, former: Option<Self>, now: Instant) -> Self {
        let mut bucket = Self {
            per_second: per_second.max(1).into(),
            level: former.map_or(i128::MAX, |former| former.level_at(now)),
            updated: now,
        };
        bucket.level = bucket.level_at(now);
        bucket
    }

    fn earned(&self, elapsed: Duration) -> i128 {
        let nanoseconds = i128::try_from(elapsed.as_nanos()).unwrap_or(i128::MAX);
        self.per_second.saturating_mul(nanoseconds)
    }

    fn level_at(&self, now: Instant) -> i128 {
        let earned = self.earned(now.since(self.updated));
        self.level.saturating_add(earned).min(self.earned(BURST))
    }

    /// How long until the debt is paid.
    fn delay(&self, now: Instant) -> Duration {
        let debt = (-self.level_at(now)).max(0);
        let nanoseconds = (debt + self.per_second - 1) / self.per_second;
        Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(u64::MAX))
    }

    fn pay(&mut self, tokens: u64, now: Instant) {
        self.level = self.level_at(now) - i128::from(tokens) * SCALE;
        self.updated = self.updated.max(now);
    }
}

/// Both limits of one disk.
#[derive(Debug, Default)]
pub(super) struct RateLimiter {
    limits: QosLimits,
    requests: Option<Bucket>,
    bytes: Option<Bucket>,
}

impl RateLimiter {
    /// Applies `limits` from now on; false if they are the present ones.
    pub(super) fn set_limits(&mut self, limits: QosLimits, now: Instant) -> bool {
        if limits == self.limits {
            return false;
        }
        self.limits = limits;
        self.requests = limits
            .iops
            .map(|rate| Bucket::new(rate, self.requests, now));
        self.bytes = limits
            .bytes_per_second
            .map(|rate| Bucket::new(rate, self.bytes, now));
        true
    }

    #[cfg(test)]
    fn admit(&mut self, bytes: u64, now: Instant) -> Result<(), Duration> {
        self.admit_as(1, bytes, now)
    }

    /// Admits something that counts as so many `requests`, and transfers `bytes`.
    ///
    /// # Errors
    /// How long to wait before asking again; nothing was charged.
    pub(super) fn admit_as(
        &mut self,
        requests: u64,
        bytes: u64,
        now: Instant,
    ) -> Result<(), Duration> {
        let delay = self.delay(now);
        if !delay.is_zero() {
            return Err(delay);
        }
        self.pay(requests, bytes, now);
        Ok(())
    }

    /// How long until no bucket is in debt.
    pub(super) fn delay(&self, now: Instant) -> Duration {
        let buckets = self.requests.iter().chain(&self.bytes);
        let delays = buckets.map(|bucket| bucket.delay(now));
        delays.max().unwrap_or_default()
    }

    /// Charges both limits, whatever their debt.
    pub(super) fn pay(&mut self, requests: u64, bytes: u64, now: Instant) {
        for (bucket, tokens) in [(&mut self.requests, requests), (&mut self.bytes, bytes)] {
            if let Some(bucket) = bucket {
                bucket.pay(tokens, now);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::QOS_LIMIT_MAX;

    use super::*;

    const MIB: u64 = 1 << 20;

    fn limits(iops: Option<u64>, bytes_per_second: Option<u64>) -> QosLimits {
        QosLimits {
            iops,
            bytes_per_second,
        }
    }

    fn limiter(iops: Option<u64>, bytes_per_second: Option<u64>) -> RateLimiter {
        let mut limiter = RateLimiter::default();
        assert!(limiter.set_limits(limits(iops, bytes_per_second), Instant::default()));
        limiter
    }

    /// How many requests of `bytes` a greedy client gets through in 10 s, after an idle hour.
    fn admitted(mut limiter: RateLimiter, bytes: u64, timer_lag: Duration) -> u64 {
        let mut now = Instant::default() + Duration::from_secs(3600);
        let (end, mut count) = (now + Duration::from_secs(10), 0);
        while now <= end {
            match limiter.admit(bytes, now) {
                Ok(()) => count += 1,
                Err(delay) => now = now + delay + timer_lag,
            }
        }
        count
    }

    #[test]
    fn the_tighter_limit_sets_the_rate_with_a_burst_of_a_tenth_of_a_second() {
        for (iops, bandwidth, bytes, expected) in [
            (Some(100), None, 4 * MIB, 1000 + 10 + 1),
            (None, Some(10 * MIB), MIB, 100 + 1 + 1),
            (Some(100), Some(10 * MIB), MIB, 100 + 1 + 1),
            (Some(100), Some(10 * MIB), 4096, 1000 + 10 + 1),
            (None, Some(MIB), 4 * MIB, 3),
        ] {
            let count = admitted(limiter(iops, bandwidth), bytes, Duration::ZERO);
            assert_eq!(count, expected, "{iops:?} {bandwidth:?} {bytes}");
        }
    }

    #[test]
    fn late_timers_do_not_lower_the_rate() {
        let count = admitted(limiter(Some(5000), None), 0, Duration::from_millis(7));
        assert!((50_000..=50_501).contains(&count), "{count}");
    }

    #[test]
    fn a_debt_is_paid_at_the_new_rate_and_ends_with_the_limit() {
        let (mut limiter, now) = (limiter(None, Some(10 * MIB)), Instant::default());
        assert_eq!(limiter.admit(11 * MIB, now), Ok(()));
        assert_eq!(limiter.admit(0, now), Err(Duration::from_secs(1)));
        assert!(!limiter.set_limits(limits(None, Some(10 * MIB)), now));
        assert!(limiter.set_limits(limits(None, Some(5 * MIB)), now));
        assert_eq!(limiter.admit(0, now), Err(Duration::from_secs(2)));
        assert!(limiter.set_limits(QosLimits::default(), now));
        assert_eq!(limiter.admit(MIB, now), Ok(()));
    }

    #[test]
    fn lowering_a_limit_shrinks_the_savings_and_extremes_do_not_overflow() {
        let mut limiter = limiter(Some(u64::MAX), Some(QOS_LIMIT_MAX));
        let now = Instant::default() + Duration::from_secs(1 << 32);
        assert_eq!(limiter.admit(MIB, now), Ok(()));
        limiter.set_limits(limits(Some(10), None), now);
        let passed = (0..5).filter(|_| limiter.admit(u64::MAX, now).is_ok());
        assert_eq!(passed.count(), 2);
    }
}
