//! [`RateLimiter`]: the token buckets behind a limit on IOPS and one on bandwidth.
//!
//! A request passes when no bucket is in debt, and then pays in full. So one of any size passes
//! eventually, and those behind it wait for what it owes.
//! Invariant: in any interval, no more passes than the rate allows, plus [`BURST`] and one request.
//! Pure: time is an argument.

use std::time::Duration;

use hedgerow_env::Instant;
use hedgerow_protocol::{Allotment, QosLimits};

/// An idle disk saves up this much of its rate: enough to make up for late timers and for a client
/// that submits in batches, and too little for its neighbours to notice.
const BURST: Duration = Duration::from_millis(100);
/// The parts of a token. A nanosecond at a millionth of any limit earns a whole number of them.
const SCALE: i128 = 1_000_000_000 * Allotment::WHOLE as i128;
/// A demand is this many percent of what was needed, so that a steady client rarely waits.
const DEMAND_PERCENT: i128 = 105;
/// A bucket that was in debt for more than this many percent of the time could use any rate.
const SATURATED_PERCENT: u128 = 90;

/// What has passed a bucket since some moment.
#[derive(Debug, Clone, Copy, Default)]
struct Load {
    since: Instant,
    tokens: u64,
    in_debt: Duration,
}

#[derive(Debug, Clone, Copy)]
struct Bucket {
    limit: u64,
    /// What a nanosecond earns.
    rate: i128,
    /// Negative while in debt.
    level: i128,
    updated: Instant,
    load: Load,
}

impl Bucket {
    /// A bucket with a `part` of `limit`, which inherits the debt or the savings of `former`.
    fn new((limit, part): (u64, u32), mut former: Option<Self>, now: Instant) -> Self {
        former.iter_mut().for_each(|former| former.pay(0, now));
        let idle = Load {
            since: now,
            ..Load::default()
        };
        let mut bucket = Self {
            limit: limit.max(1),
            rate: (i128::from(limit) * i128::from(part)).max(1),
            level: former.map_or(i128::MAX, |former| former.level),
            updated: now,
            load: former.map_or(idle, |former| former.load),
        };
        bucket.level = bucket.level_at(now);
        bucket
    }

    fn earned(&self, elapsed: Duration) -> i128 {
        let nanoseconds = i128::try_from(elapsed.as_nanos()).unwrap_or(i128::MAX);
        self.rate.saturating_mul(nanoseconds)
    }

    fn level_at(&self, now: Instant) -> i128 {
        let earned = self.earned(now.since(self.updated));
        self.level.saturating_add(earned).min(self.earned(BURST))
    }

    /// How long until the debt is paid.
    fn delay(&self, now: Instant) -> Duration {
        let debt = (-self.level_at(now)).max(0);
        if debt == 0 {
            return Duration::ZERO;
        }
        let nanoseconds = (debt + self.rate - 1) / self.rate;
        Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(u64::MAX))
    }

    fn pay(&mut self, tokens: u64, now: Instant) {
        self.load.in_debt += self.delay(self.updated).min(now.since(self.updated));
        self.load.tokens = self.load.tokens.saturating_add(tokens);
        self.level = self.level_at(now) - i128::from(tokens) * SCALE;
        self.updated = self.updated.max(now);
    }

    /// The part of the limit that its requests would have used since the last call, had they never
    /// waited: what they used, over the time in which the bucket let them.
    fn take_demand(&mut self, now: Instant) -> u32 {
        self.pay(0, now);
        let idle = Load {
            since: now,
            ..Load::default()
        };
        let load = std::mem::replace(&mut self.load, idle);
        let (elapsed_ns, in_debt_ns) = (now.since(load.since).as_nanos(), load.in_debt.as_nanos());
        if 100 * in_debt_ns >= SATURATED_PERCENT * elapsed_ns {
            return Allotment::WHOLE;
        }
        let free_ns = i128::try_from(elapsed_ns - in_debt_ns).unwrap_or(i128::MAX);
        let needed = i128::from(load.tokens) * SCALE / free_ns / i128::from(self.limit);
        let demand = u32::try_from(needed * DEMAND_PERCENT / 100).unwrap_or(u32::MAX);
        demand.min(Allotment::WHOLE)
    }
}

/// Both limits of one disk, or a node's part of a tenant's.
#[derive(Debug, Default)]
pub(super) struct RateLimiter {
    setting: Option<(QosLimits, Allotment)>,
    /// That of requests, and that of bytes.
    buckets: [Option<Bucket>; 2],
}

impl RateLimiter {
    /// Applies a `part` of `limits` from now on; false if nothing changes.
    pub(super) fn set_limits(&mut self, limits: QosLimits, part: Allotment, now: Instant) -> bool {
        if self.setting.replace((limits, part)) == Some((limits, part)) {
            return false;
        }
        let rates = [limits.iops, limits.bytes_per_second]
            .into_iter()
            .zip(part.0);
        for (bucket, (limit, part)) in self.buckets.iter_mut().zip(rates) {
            *bucket = limit.map(|limit| Bucket::new((limit, part), *bucket, now));
        }
        true
    }

    /// How long until no bucket is in debt.
    pub(super) fn delay(&self, now: Instant) -> Duration {
        let delays = self.buckets.iter().flatten().map(|it| it.delay(now));
        delays.max().unwrap_or_default()
    }

    /// Charges both limits, whatever their debt.
    pub(super) fn pay(&mut self, requests: u64, bytes: u64, now: Instant) {
        for (bucket, tokens) in self.buckets.iter_mut().zip([requests, bytes]) {
            bucket.iter_mut().for_each(|it| it.pay(tokens, now));
        }
    }

    /// The parts of the limits that the requests since the last call could have used.
    pub(super) fn take_demand(&mut self, now: Instant) -> Allotment {
        let buckets = self.buckets.each_mut();
        Allotment(buckets.map(|it| it.as_mut().map_or(0, |it| it.take_demand(now))))
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::QOS_LIMIT_MAX;

    use super::*;

    const MIB: u64 = 1 << 20;
    const WHOLE: Allotment = Allotment([Allotment::WHOLE; 2]);

    impl RateLimiter {
        /// Admits a request, or says how long to wait.
        fn admit(&mut self, bytes: u64, now: Instant) -> Result<(), Duration> {
            match self.delay(now) {
                Duration::ZERO => self.pay(1, bytes, now),
                delay => return Err(delay),
            }
            Ok(())
        }
    }

    fn limits(iops: Option<u64>, bytes_per_second: Option<u64>) -> QosLimits {
        QosLimits {
            iops,
            bytes_per_second,
        }
    }

    fn limiter(iops: Option<u64>, bytes_per_second: Option<u64>) -> RateLimiter {
        let mut limiter = RateLimiter::default();
        assert!(limiter.set_limits(limits(iops, bytes_per_second), WHOLE, Instant::default()));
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
        assert!(!limiter.set_limits(limits(None, Some(10 * MIB)), WHOLE, now));
        assert!(limiter.set_limits(limits(None, Some(5 * MIB)), WHOLE, now));
        assert_eq!(limiter.admit(0, now), Err(Duration::from_secs(2)));
        assert!(limiter.set_limits(QosLimits::default(), WHOLE, now));
        assert_eq!(limiter.admit(MIB, now), Ok(()));
    }

    #[test]
    fn lowering_a_limit_shrinks_the_savings_and_extremes_do_not_overflow() {
        let mut limiter = limiter(Some(u64::MAX), Some(QOS_LIMIT_MAX));
        let now = Instant::default() + Duration::from_secs(1 << 32);
        assert_eq!(limiter.admit(MIB, now), Ok(()));
        limiter.set_limits(limits(Some(10), None), WHOLE, now);
        let passed = (0..5).filter(|_| limiter.admit(u64::MAX, now).is_ok());
        assert_eq!(passed.count(), 2);
    }

    /// The demand of a client that sends a request `pause` after its last one has passed, at a
    /// `part` of 1,000 IOPS, in thousandths.
    fn demand(part: u32, pause: Duration) -> u32 {
        let (mut limiter, mut now) = (RateLimiter::default(), Instant::default());
        limiter.set_limits(limits(Some(1000), None), Allotment([part * 1000; 2]), now);
        let mut run = |seconds| {
            let end = now + Duration::from_secs(seconds);
            while now < end {
                now = now + limiter.admit(0, now).err().unwrap_or(pause);
            }
            limiter.take_demand(now).0[0] / 1000
        };
        run(5);
        run(5)
    }

    #[test]
    fn a_demand_is_a_little_more_than_the_use_and_everything_while_requests_wait() {
        assert_eq!(demand(500, Duration::from_millis(10)), 105);
        assert_eq!(demand(200, Duration::from_millis(10)), 105);
        assert_eq!(demand(50, Duration::from_millis(10)), 1000);
        assert_eq!(demand(500, Duration::ZERO), 1000);
    }

    #[test]
    fn a_part_of_a_limit_need_not_be_a_whole_rate() {
        let mut limiter = RateLimiter::default();
        let third = Allotment([Allotment::WHOLE / 3; 2]);
        limiter.set_limits(limits(Some(10), None), third, Instant::default());
        assert_eq!(admitted(limiter, 0, Duration::ZERO), 34);
    }
}
