//! [`LoginLimit`]: slows down the guessing of CHAP secrets.
//!
//! Failures are counted for each source address and for the user that the target expects. A host
//! that keeps retrying one disk with an outdated secret therefore still reaches its other disks.
//! Pure: time is an argument.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use hedgerow_env::Instant;

/// Failures in a row before logins are refused: more than anyone who is fixing a typo needs.
const FAILURES_MAX: u32 = 20;
/// One failure is forgiven in this period, which bounds guessing at 1,200 attempts an hour.
const FORGIVE_PERIOD: Duration = Duration::from_secs(3);
/// Sources that are remembered; bounds memory at about a megabyte.
const SOURCES_MAX: usize = 4096;

/// A source address, and the CHAP user that it has to prove.
pub(crate) type Source = (Option<IpAddr>, String);

/// The recent failed logins of a portal.
#[derive(Debug, Default)]
pub(crate) struct LoginLimit {
    /// When the last failure of each source is forgiven.
    forgiven: BTreeMap<Source, Instant>,
}

impl LoginLimit {
    /// Whether `source` may try a secret now.
    pub(crate) fn allows(&self, source: &Source, now: Instant) -> bool {
        let latest = now + FORGIVE_PERIOD * (FAILURES_MAX - 1);
        self.forgiven.get(source).is_none_or(|at| *at <= latest)
    }

    pub(crate) fn note_failure(&mut self, source: Source, now: Instant) {
        if self.forgiven.len() >= SOURCES_MAX && !self.forgiven.contains_key(&source) {
            // Evicting the least penalised source lets nobody clear a lockout cheaply.
            let mildest = self.forgiven.iter().min_by_key(|(_, at)| **at);
            if let Some(mildest) = mildest.map(|(source, _)| source.clone()) {
                self.forgiven.remove(&mildest);
            }
        }
        let at = self.forgiven.entry(source).or_insert(now);
        *at = now.max(*at) + FORGIVE_PERIOD;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(host: u32, user: &str) -> Source {
        (Some(IpAddr::V4(host.into())), user.to_owned())
    }

    fn locked_out(now: Instant) -> LoginLimit {
        let mut limit = LoginLimit::default();
        for _ in 0..FAILURES_MAX {
            assert!(limit.allows(&source(0, "alice"), now));
            limit.note_failure(source(0, "alice"), now);
        }
        limit
    }

    #[test]
    fn a_source_that_keeps_failing_gets_one_attempt_a_period_and_others_are_unaffected() {
        let start = Instant::default();
        let mut limit = locked_out(start);
        assert!(!limit.allows(&source(0, "alice"), start));
        assert!(limit.allows(&source(1, "alice"), start));
        assert!(limit.allows(&source(0, "bob"), start));
        let later = start + FORGIVE_PERIOD;
        assert!(limit.allows(&source(0, "alice"), later));
        limit.note_failure(source(0, "alice"), later);
        assert!(!limit.allows(&source(0, "alice"), later));
    }

    #[test]
    fn a_full_table_keeps_its_lockouts() {
        let now = Instant::default();
        let mut limit = locked_out(now);
        for host in 1..=4200 {
            limit.note_failure(source(host, "alice"), now);
        }
        assert_eq!(limit.forgiven.len(), SOURCES_MAX);
        assert!(!limit.allows(&source(0, "alice"), now));
    }
}
