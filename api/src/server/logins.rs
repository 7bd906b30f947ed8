//! [`FailedLogins`]: a limit on the wrong tokens that one source may try.
//!
//! Invariant: its memory is bounded, however many sources fail.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use hedgerow_env::Instant;

/// Failures of one source within [`WINDOW`], after which it waits for the window's end.
pub(super) const FAILURES_MAX: u32 = 10;
const WINDOW: Duration = Duration::from_secs(60);
/// Sources that are remembered; beyond that the oldest is forgotten.
const SOURCES_MAX: usize = 4096;

/// For each source, when its window began and its failures since.
#[derive(Default)]
pub(crate) struct FailedLogins(BTreeMap<IpAddr, (Instant, u32)>);

impl FailedLogins {
    /// How long `source` must wait before it may try an unknown token.
    pub(crate) fn wait(&self, source: IpAddr, now: Instant) -> Option<Duration> {
        let &(began, failures) = self.0.get(&source)?;
        let left = WINDOW.saturating_sub(now.since(began));
        (failures >= FAILURES_MAX && !left.is_zero()).then_some(left)
    }

    /// Counts a failure. Returns whether it is the one that reaches the limit.
    pub(crate) fn fail(&mut self, source: IpAddr, now: Instant) -> bool {
        self.0.retain(|_, (began, _)| now.since(*began) < WINDOW);
        if self.0.len() >= SOURCES_MAX && !self.0.contains_key(&source) {
            let oldest = self.0.iter().min_by_key(|(_, (began, _))| *began);
            let oldest = oldest.map(|(source, _)| *source);
            self.0.retain(|source, _| Some(*source) != oldest);
        }
        let (_, failures) = self.0.entry(source).or_insert((now, 0));
        *failures = failures.saturating_add(1);
        *failures == FAILURES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_waits_out_its_window_and_others_do_not() {
        let mut logins = FailedLogins::default();
        let at = |seconds: u64| Instant::from_nanoseconds(seconds * 1_000_000_000);
        let source = IpAddr::from([10, 0, 0, 1]);
        for attempt in 1..=FAILURES_MAX {
            assert_eq!(logins.wait(source, at(5)), None);
            assert_eq!(logins.fail(source, at(5)), attempt == FAILURES_MAX);
        }
        assert_eq!(logins.wait(source, at(20)), Some(Duration::from_secs(45)));
        assert_eq!(logins.wait(IpAddr::from([10, 0, 0, 2]), at(20)), None);
        assert_eq!(logins.wait(source, at(65)), None);
        assert!(!logins.fail(source, at(65)));
        assert_eq!(logins.wait(source, at(66)), None);
    }
}
