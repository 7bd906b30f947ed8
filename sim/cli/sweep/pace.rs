//! How far a sweep is, in one line, for whoever waits for it.

use std::fmt;
use std::time::Duration;

/// What the line is made of.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    /// Seeds that were run.
    pub(super) done: u64,
    /// Those of them that failed.
    pub(super) failed: u64,
    /// Seeds that are still to be run.
    pub(super) left: u64,
    /// Since the first seed began.
    pub(super) taken: Duration,
    /// No seed begins later than this.
    pub(super) budget: Option<Duration>,
}

impl fmt::Display for Pace {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (done, all) = (self.done, self.done + self.left);
        let a_minute = done as f64 * 60.0 / self.taken.as_secs_f64().max(1e-3);
        let rest_s = self.left as f64 * 60.0 / a_minute.max(1e-3);
        let budget_s = |budget: Duration| budget.saturating_sub(self.taken).as_secs_f64();
        let rest_s = rest_s.min(self.budget.map_or(f64::INFINITY, budget_s));
        let rest = match rest_s {
            ..100.0 => format!("{rest_s:.0} s"),
            ..6_000.0 => format!("{:.0} min", rest_s / 60.0),
            _ => format!("{:.1} h", rest_s / 3_600.0),
        };
        let failed = self.failed;
        write!(
            formatter,
            "{done} of {all} seeds, {failed} failed, {a_minute:.0} a minute, {rest} left"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_takes_as_long_as_what_was_done_or_as_the_budget_allows() {
        let check = |left, budget_s: Option<u64>, expected: &str| {
            let pace = Pace {
                done: 50,
                failed: 1,
                left,
                taken: Duration::from_secs(60),
                budget: budget_s.map(Duration::from_secs),
            };
            assert_eq!(pace.to_string(), expected);
        };
        check(
            50,
            None,
            "50 of 100 seeds, 1 failed, 50 a minute, 60 s left",
        );
        check(
            950,
            None,
            "50 of 1000 seeds, 1 failed, 50 a minute, 19 min left",
        );
        check(
            9_950,
            None,
            "50 of 10000 seeds, 1 failed, 50 a minute, 3.3 h left",
        );
        check(
            9_950,
            Some(660),
            "50 of 10000 seeds, 1 failed, 50 a minute, 10 min left",
        );
        check(
            0,
            Some(30),
            "50 of 50 seeds, 1 failed, 50 a minute, 0 s left",
        );
    }
}
