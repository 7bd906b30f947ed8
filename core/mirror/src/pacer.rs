//! [`Pacer`]: keeps all transfers from one peer within its bandwidth limit.
//!
//! A request is charged before it is sent, and corrected when the size of its reply is known.

use std::time::Duration;

use hedgerow_env::Instant;

/// So much unused time is saved up. It lets transfers catch up after a short stall.
const BURST: Duration = Duration::from_millis(250);

/// A virtual clock of the link.
#[derive(Debug, Default)]
pub struct Pacer {
    bytes_per_second: Option<u64>,
    /// When everything that was charged will have passed, in nanoseconds.
    free_at_ns: u64,
}

impl Pacer {
    /// Sets the limit; `None` lifts it.
    pub fn set_limit(&mut self, bytes_per_second: Option<u64>) {
        if self.bytes_per_second != bytes_per_second {
            (self.bytes_per_second, self.free_at_ns) = (bytes_per_second, 0);
        }
    }

    fn cost_ns(&self, bytes: u64) -> u64 {
        let cost = |rate: u64| bytes.saturating_mul(1_000_000_000) / rate.max(1);
        self.bytes_per_second.map_or(0, cost)
    }

    /// Charges a request for `bytes`, and returns how long it has to wait.
    pub fn charge(&mut self, now: Instant, bytes: u64) -> Duration {
        let start_ns = self.free_at_ns.max(now.as_nanoseconds());
        self.free_at_ns = start_ns.saturating_add(self.cost_ns(bytes));
        (Instant::from_nanoseconds(start_ns).since(now)).saturating_sub(BURST)
    }

    /// Corrects a charge by what has really arrived.
    pub fn settle(&mut self, charged_bytes: u64, received_bytes: u64) {
        let with_reply = self.free_at_ns.saturating_add(self.cost_ns(received_bytes));
        self.free_at_ns = with_reply.saturating_sub(self.cost_ns(charged_bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_compressed_bytes_count_and_idle_time_is_not_saved_up() {
        let (mut pacer, now) = (
            Pacer::default(),
            Instant::default() + Duration::from_hours(1),
        );
        pacer.set_limit(Some(1000));
        assert_eq!(pacer.charge(now, 4000), Duration::ZERO);
        pacer.settle(4000, 1000);
        assert_eq!(pacer.charge(now, 1000), Duration::from_millis(750));
        assert_eq!(pacer.charge(now, 1000), Duration::from_millis(1750));
        pacer.set_limit(None);
        assert_eq!(pacer.charge(now, 1000), Duration::ZERO);
    }
}
