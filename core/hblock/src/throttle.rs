//! When background work may run: under the operator's cap, and in the gaps that clients leave.
//!
//! Background work is done in *steps* of about 1 MiB. Without clients steps run concurrently. With
//! clients they keep to the [`Share`] that `pace` gives them: a limit on running steps, and a rest after
//! each in proportion to how long it took.
//!
//! Invariants: over any span the bytes admitted exceed the cap by at most one step and
//! [`CREDIT_MAX`]; whatever clients do, a step waits at most [`STEP_WAIT_MAX`] after the one before.
//! Does not: wait, or order the waiters (`background` does).

use std::time::Duration;

use hedgerow_env::Instant;

use crate::pace::Share;

/// Unused time that counts towards the cap later. It makes up for timers that fire late.
const CREDIT_MAX: Duration = Duration::from_millis(20);
/// Clients count as active for this long after a request: longer than the gaps of a busy client,
/// and so short that a request a second hardly slows a rebuild.
const CLIENT_IDLE_AFTER: Duration = Duration::from_millis(100);
/// The longest rest. This is the floor that guarantees progress on a slow node.
const REST_MAX: Duration = Duration::from_millis(250);
/// A step that hangs on one disk holds up the next one, and so the other disks, for this long.
const STEP_WAIT_MAX: Duration = Duration::from_secs(1);

const NANOSECONDS_PER_SECOND: i128 = 1_000_000_000;

/// A token bucket whose rate may change at any time.
#[derive(Debug, Default)]
pub(crate) struct Cap {
    /// Bytes admitted and not yet paid for, times [`NANOSECONDS_PER_SECOND`]; negative for credit.
    debt: i128,
    paid_until: Instant,
}

impl Cap {
    /// Admits `bytes`, or returns how long to wait before asking again.
    pub(crate) fn admit(
        &mut self,
        now: Instant,
        bytes_per_second: Option<u64>,
        bytes: u64,
    ) -> Result<(), Duration> {
        let elapsed = now.since(std::mem::replace(&mut self.paid_until, now));
        let Some(rate) = bytes_per_second else {
            self.debt = 0;
            return Ok(());
        };
        let rate = i128::from(rate.max(1));
        let worth = |time: Duration| time.as_nanos().cast_signed().saturating_mul(rate);
        let debt = self.debt.saturating_sub(worth(elapsed));
        self.debt = debt.max(-worth(CREDIT_MAX));
        if self.debt > 0 {
            let nanoseconds = u64::try_from((self.debt + rate - 1) / rate);
            return Err(Duration::from_nanos(nanoseconds.unwrap_or(u64::MAX)));
        }
        self.debt += i128::from(bytes) * NANOSECONDS_PER_SECOND;
        Ok(())
    }
}

/// The client requests of a node.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Clients {
    in_flight: u64,
    active_until: Instant,
}

impl Clients {
    pub(crate) fn began(&mut self) {
        self.in_flight += 1;
    }

    pub(crate) fn ended(&mut self, now: Instant) {
        self.in_flight -= 1;
        self.active_until = now + CLIENT_IDLE_AFTER;
    }

    /// The earliest time at which the node counts as idle.
    fn idle_at(self, now: Instant) -> Instant {
        match self.in_flight {
            0 => self.active_until,
            _ => now + CLIENT_IDLE_AFTER,
        }
    }
}

/// The share of time that background steps get beside clients.
#[derive(Debug, Default)]
pub(crate) struct DutyCycle {
    running: u64,
    last_began: Instant,
    rest_until: Instant,
}

impl DutyCycle {
    /// Admits a step, or returns when to ask again unless a step ends sooner.
    pub(crate) fn admit(
        &mut self,
        now: Instant,
        clients: Clients,
        share: Share,
    ) -> Result<(), Instant> {
        let turn = match self.running < share.steps {
            true => self.rest_until.max(share.paused_until),
            false => self.last_began + STEP_WAIT_MAX,
        };
        let opens_at = turn.min(clients.idle_at(now));
        if now < opens_at {
            return Err(opens_at);
        }
        self.running += 1;
        self.last_began = now;
        Ok(())
    }

    /// A step that was admitted at `began` has ended.
    pub(crate) fn ended(&mut self, now: Instant, began: Instant, share: Share) {
        self.running -= 1;
        self.rest_until = now + (now.since(began) * share.rest_percent / 100).min(REST_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEAST: Share = Share {
        steps: 1,
        rest_percent: 400,
        paused_until: Instant::from_nanoseconds(0),
    };

    fn at(milliseconds: u64) -> Instant {
        Instant::from_nanoseconds(milliseconds * 1_000_000)
    }

    fn busy() -> Clients {
        let mut clients = Clients::default();
        clients.began();
        clients
    }

    #[test]
    fn the_cap_spaces_steps_and_saves_up_little() {
        let mut cap = Cap::default();
        assert_eq!(cap.admit(at(60_000), Some(1000), 520), Ok(()));
        let wait = cap.admit(at(60_100), Some(1000), 1);
        assert_eq!(wait, Err(Duration::from_millis(400)));
        assert_eq!(cap.admit(at(60_500), Some(1000), 1), Ok(()));
    }

    #[test]
    fn a_new_cap_applies_to_what_is_owed() {
        let mut cap = Cap::default();
        assert_eq!(cap.admit(at(0), Some(1), 1000), Ok(()));
        let wait = cap.admit(at(0), Some(1000), 1);
        assert_eq!(wait, Err(Duration::from_secs(1)));
        assert_eq!(cap.admit(at(0), None, u64::MAX), Ok(()));
        assert_eq!(cap.admit(at(1), Some(u64::MAX), u64::MAX), Ok(()));
    }

    #[test]
    fn without_clients_steps_run_concurrently() {
        let mut cycle = DutyCycle::default();
        for _ in 0..8 {
            assert_eq!(cycle.admit(at(0), Clients::default(), LEAST), Ok(()));
        }
    }

    #[test]
    fn beside_clients_one_step_runs_and_rests_until_they_leave() {
        let (mut cycle, mut clients) = (DutyCycle::default(), busy());
        assert_eq!(cycle.admit(at(0), clients, LEAST), Ok(()));
        assert!(cycle.admit(at(5), clients, LEAST).is_err());
        cycle.ended(at(10), at(0), LEAST);
        assert_eq!(cycle.admit(at(10), clients, LEAST), Err(at(50)));
        assert_eq!(cycle.admit(at(50), clients, LEAST), Ok(()));
        clients.ended(at(60));
        assert_eq!(cycle.admit(at(70), clients, LEAST), Err(at(160)));
        assert_eq!(cycle.admit(at(160), clients, LEAST), Ok(()));
    }

    #[test]
    fn neither_a_slow_nor_a_hung_step_starves_the_next() {
        let mut cycle = DutyCycle::default();
        assert_eq!(cycle.admit(at(0), busy(), LEAST), Ok(()));
        cycle.ended(at(900), at(0), LEAST);
        assert_eq!(cycle.admit(at(1_150), busy(), LEAST), Ok(()));
        assert!(cycle.admit(at(2_149), busy(), LEAST).is_err());
        assert_eq!(cycle.admit(at(2_150), busy(), LEAST), Ok(()));
    }
}
