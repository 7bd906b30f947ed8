//! [`HedgeDelay`]: how long a read waits for one member before it asks a second one as well.
//!
//! The delay follows the latency of recent reads as TCP's retransmission time-out follows round
//! trips (RFC 6298 2): the mean plus four deviations. Few reads take longer, so few are sent twice,
//! and a cluster that is slow as a whole does not get twice the load.
//! It holds for any second member and has no budget; [`EarlyHedges`] can shorten it.

mod early;

use std::time::Duration;

pub(crate) use self::early::{EarlyHedges, SizeClass};

/// Above a seek and ordinary jitter, so that reads do not leave a healthy site.
const DELAY_MIN: Duration = Duration::from_millis(30);
/// Half of a member's time-out: a later request would gain little over waiting for that.
const DELAY_MAX: Duration = Duration::from_millis(400);
/// Before any read was timed. The first one may have to open a connection.
const DELAY_FIRST: Duration = Duration::from_millis(100);

/// The smoothed latency of one disk's reads.
#[derive(Debug, Default)]
pub(crate) struct HedgeDelay {
    /// The mean and the mean deviation.
    smoothed: Option<(Duration, Duration)>,
}

impl HedgeDelay {
    pub(crate) fn get(&self) -> Duration {
        let delay = |(mean, deviation): (Duration, Duration)| mean + deviation * 4;
        let delay = self.smoothed.map_or(DELAY_FIRST, delay);
        delay.clamp(DELAY_MIN, DELAY_MAX)
    }

    /// Records how long the member took that served a read.
    pub(crate) fn record(&mut self, latency: Duration) {
        self.smoothed = Some(match self.smoothed {
            None => (latency, latency / 2),
            Some((mean, deviation)) => (
                (mean * 7 + latency) / 8,
                (deviation * 3 + mean.abs_diff(latency)) / 4,
            ),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The delay in milliseconds after many rounds of reads with these latencies.
    fn delay_after(latencies_ms: &[u64]) -> u128 {
        let mut delay = HedgeDelay::default();
        for latency in latencies_ms.repeat(100) {
            delay.record(Duration::from_millis(latency));
        }
        delay.get().as_millis()
    }

    #[test]
    fn the_delay_lies_above_the_usual_latencies_and_within_its_limits() {
        assert_eq!(delay_after(&[]), DELAY_FIRST.as_millis());
        assert_eq!(delay_after(&[1]), DELAY_MIN.as_millis());
        assert!((90..250).contains(&delay_after(&[40, 80])));
        assert_eq!(delay_after(&[700]), DELAY_MAX.as_millis());
    }
}
