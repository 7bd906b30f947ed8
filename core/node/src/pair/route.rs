//! [`Route`]: when a member moves or checks the route to its pair's address. Pure.
//!
//! The route is a register without fencing: a move of a deposed member can land at any time. So the
//! active member keeps checking it, and moves it back. No data depends on it, since the gate decides
//! who serves.
//!
//! Invariants: only the active member moves the route; a member that cannot hands over, and is not
//! handed the address back while the network's API stays unreachable.

use std::time::Duration;

use hedgerow_env::Instant;
use hedgerow_env::mutants::{Mutant, active};

/// A member gives up after so many moves in a row that did not bring the route. If they succeed,
/// it first waits out the time-out too, since a cloud's API may show a change late.
const MOVES_MAX: u32 = 3;
/// The pause after the first of those. It grows with each.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// A move that takes longer is reported.
const SLOW_MOVE: Duration = Duration::from_secs(10);
/// So many checks in a row must fail, or find the route at a standby, before that is reported.
const CHECKS_TO_REPORT: u32 = 2;
/// For so many periods a diverted route stays reported, and a member that gave up stays unready.
const PERIODS_REMEMBERED: u32 = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Move,
    Check,
}

/// What to do next, and when.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Due {
    pub(super) at: Instant,
    pub(super) step: Step,
    /// How often the member's role had changed.
    role_changes: u64,
}

/// What an operator should know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Trouble {
    /// Clients may not reach the active member.
    pub(super) is_critical: bool,
    pub(super) since: Instant,
    pub(super) text: String,
}

/// The active member's attempts to bring the route here.
struct Moving {
    since: Instant,
    failures: u32,
    /// The error of the newest move.
    error: Option<String>,
}

/// Checks in a row with the same unwanted result.
struct Streak {
    since: Instant,
    checks: u32,
    /// `None` if they found the route at this standby.
    error: Option<String>,
}

pub(super) struct Route {
    period: Duration,
    timeout: Duration,
    is_active: bool,
    due: Due,
    moving: Option<Moving>,
    /// When this member last gave up, and why.
    given_up: Option<(Instant, String)>,
    streak: Option<Streak>,
    /// When the active member last found the route taken away.
    diverted: Option<Instant>,
}

impl Route {
    /// Of a standby that checks now, and then once in `period`.
    pub(super) fn new(now: Instant, period: Duration, timeout: Duration) -> Self {
        Self {
            period,
            timeout,
            is_active: false,
            due: Due {
                at: now,
                step: Step::Check,
                role_changes: 0,
            },
            moving: None,
            given_up: None,
            streak: None,
            diverted: None,
        }
    }

    pub(super) fn due(&self) -> Due {
        self.due
    }

    fn schedule(&mut self, at: Instant, step: Step) {
        (self.due.at, self.due.step) = (at, step);
    }

    /// Returns whether the role has changed, which voids the step under way.
    pub(super) fn set_active(&mut self, now: Instant, is_active: bool) -> bool {
        if self.is_active == is_active || !is_active && active(Mutant::DeposedProxyMovesRoute) {
            return false;
        }
        (self.is_active, self.streak, self.moving) = (is_active, None, None);
        self.due.role_changes += 1;
        if is_active {
            self.given_up = None;
            self.begin_moving(now);
        } else {
            self.schedule(now + self.period, Step::Check);
        }
        true
    }

    /// The pair has no other active member, so this standby must try although it gave up.
    pub(super) fn try_again(&mut self) {
        self.given_up = None;
    }

    fn begin_moving(&mut self, now: Instant) {
        self.moving = Some(Moving {
            since: now,
            failures: 0,
            error: None,
        });
        self.schedule(now, Step::Move);
    }

    /// Even a failed move may have worked, so a check follows each.
    pub(super) fn moved(&mut self, now: Instant, due: Due, result: Result<(), String>) {
        if let Some(moving) = self.moving.as_mut().filter(|_| due == self.due) {
            moving.error = (result.err()).filter(|_| !active(Mutant::FailedMoveCountsAsDone));
            self.schedule(now, Step::Check);
        }
    }

    /// `result` says whether the route leads here.
    pub(super) fn checked(&mut self, now: Instant, due: Due, result: &Result<bool, String>) {
        if due != self.due {
            return;
        }
        self.count(now, result);
        self.schedule(now + self.period, Step::Check);
        let memory = self.period * PERIODS_REMEMBERED;
        self.given_up.take_if(|(when, _)| match result {
            Ok(is_here) => *is_here || !self.is_active && now.since(*when) >= memory,
            Err(_) => false,
        });
        let Some(moving) = &mut self.moving else {
            if self.is_active && *result == Ok(false) && !active(Mutant::DivertedRouteKept) {
                self.diverted = Some(now);
                self.begin_moving(now);
            }
            return;
        };
        if (result.clone()).unwrap_or(moving.error.is_none()) {
            (self.moving, self.given_up) = (None, None);
            return;
        }
        moving.failures = moving.failures.saturating_add(1);
        let is_hopeless = moving.error.is_some() || now.since(moving.since) >= self.timeout;
        let error = (moving.error).get_or_insert_with(|| {
            "`move` succeeds, but `check` finds the route elsewhere".to_owned()
        });
        if moving.failures >= MOVES_MAX && is_hopeless {
            self.given_up = Some((now, error.clone()));
        }
        let pause = RETRY_PAUSE.saturating_mul(moving.failures);
        self.schedule(now + pause.min(self.period.max(RETRY_PAUSE)), Step::Move);
    }

    fn count(&mut self, now: Instant, result: &Result<bool, String>) {
        let error = result.clone().err();
        let is_unwanted = error.is_some() || !self.is_active && *result == Ok(true);
        let same = (self.streak.take()).filter(|streak| streak.error.is_some() == error.is_some());
        let (since, checks) = same.map_or((now, 0), |streak| (streak.since, streak.checks));
        self.streak = is_unwanted.then(|| Streak {
            since,
            checks: checks.saturating_add(1),
            error,
        });
    }

    /// Whether this member is active, and the route is not known to lead here yet.
    pub(super) fn is_moving(&self) -> bool {
        self.moving.is_some()
    }

    /// Why the other member should have the address.
    pub(super) fn problem(&self) -> Option<String> {
        let (_, error) = self.given_up.as_ref()?;
        (self.is_active || !active(Mutant::RouteGiveUpForgotten))
            .then(|| format!("it could not move the route: {error}"))
    }

    /// The most severe problem with the route: a slow move, then an abandoned move, then repeated
    /// failed checks, then a recent change of the route by another program.
    pub(super) fn trouble(&self, now: Instant) -> Option<Trouble> {
        let trouble = |is_critical, since, text| Trouble {
            is_critical,
            since,
            text,
        };
        if let Some(moving) = &self.moving
            && (now.since(moving.since) >= SLOW_MOVE || self.given_up.is_some())
        {
            let running = || "the route command is still running".to_owned();
            let text = moving.error.clone().unwrap_or_else(running);
            return Some(trouble(true, moving.since, text));
        }
        if let Some(((since, _), problem)) = self.given_up.as_ref().zip(self.problem()) {
            return Some(trouble(false, *since, problem));
        }
        if let Some(streak) = (self.streak.as_ref()).filter(|it| it.checks >= CHECKS_TO_REPORT) {
            let astray = || "the route leads to this standby".to_owned();
            let text = streak.error.clone().unwrap_or_else(astray);
            return Some(trouble(false, streak.since, text));
        }
        let is_recent = |when: &Instant| now.since(*when) < self.period * PERIODS_REMEMBERED;
        let text = "something has moved the route away, and this proxy moves it back";
        (self.diverted.filter(is_recent)).map(|when| trouble(false, when, text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_secs(10);

    /// A route whose steps take no time.
    struct Bench {
        route: Route,
        now: Instant,
    }

    impl Bench {
        fn standby() -> Self {
            let now = Instant::from_nanoseconds(0);
            let route = Route::new(now, PERIOD, Duration::from_secs(60));
            Self { route, now }
        }

        fn active() -> Self {
            let mut bench = Self::standby();
            assert!(bench.route.set_active(bench.now, true));
            bench
        }

        /// Each word is the result of the step that must be due.
        fn run(&mut self, results: &str) {
            for result in results.split(' ') {
                let due = self.route.due();
                self.now = self.now.max(due.at);
                let is_move = matches!(result, "moved" | "refused");
                assert_eq!(due.step == Step::Move, is_move, "{result} in {results}");
                match result {
                    "moved" => self.route.moved(self.now, due, Ok(())),
                    "refused" => self.route.moved(self.now, due, Err("denied".into())),
                    "unknown" => self.route.checked(self.now, due, &Err("no API".into())),
                    place => self.route.checked(self.now, due, &Ok(place == "here")),
                }
            }
        }

        fn trouble(&self) -> String {
            let word = |it: Trouble| {
                let severity = ["warning", "critical"][usize::from(it.is_critical)];
                format!("{severity}: {}", it.text)
            };
            self.route.trouble(self.now).map(word).unwrap_or_default()
        }
    }

    #[test]
    fn a_move_is_done_once_a_check_confirms_it_or_only_the_check_fails() {
        for results in [
            "moved here",
            "refused here",
            "moved unknown",
            "moved elsewhere moved here",
        ] {
            let mut bench = Bench::active();
            bench.run(results);
            assert!(!bench.route.is_moving(), "{results}");
            assert_eq!(bench.route.due().at, bench.now + PERIOD);
            assert_eq!(bench.trouble(), "");
        }
    }

    #[test]
    fn a_slow_move_is_critical_and_causes_no_handover() {
        let mut bench = Bench::active();
        bench.now = bench.now + SLOW_MOVE;
        assert_eq!(
            bench.trouble(),
            "critical: the route command is still running"
        );
        assert_eq!(bench.route.problem(), None);
        bench.run("moved here");
        assert_eq!(bench.trouble(), "");
    }

    #[test]
    fn a_route_that_is_found_elsewhere_is_moved_back_and_reported() {
        let mut bench = Bench::active();
        bench.run("moved here here elsewhere moved here");
        assert!(bench.trouble().starts_with("warning: something has moved"));
        bench.run("here here here here here here");
        assert_eq!(bench.trouble(), "");
    }

    #[test]
    fn a_proxy_whose_moves_fail_hands_over_and_stays_unready_for_a_while() {
        let mut bench = Bench::active();
        bench.run("refused unknown refused elsewhere");
        assert_eq!(bench.route.problem(), None);
        bench.run("refused unknown");
        assert_eq!(bench.trouble(), "critical: denied");
        bench.route.set_active(bench.now, false);
        bench.run("elsewhere elsewhere elsewhere elsewhere elsewhere unknown unknown");
        assert_eq!(
            bench.trouble(),
            "warning: it could not move the route: denied"
        );
        bench.run("elsewhere");
        assert_eq!((bench.route.problem(), bench.trouble()), (None, "".into()));
    }

    #[test]
    fn a_proxy_that_gave_up_keeps_trying_while_it_is_active() {
        let mut bench = Bench::active();
        bench.run(&["moved elsewhere"; 10].join(" "));
        assert_eq!(bench.route.problem(), None, "the API may only lag");
        bench.run(&["moved elsewhere"; 10].join(" "));
        assert!(bench.route.problem().unwrap().contains("`check` finds"));
        bench.run("moved here");
        assert_eq!((bench.route.problem(), bench.trouble()), (None, "".into()));
    }

    #[test]
    fn a_deposed_proxy_only_checks_and_ignores_its_last_move() {
        let mut bench = Bench::active();
        let due = bench.route.due();
        bench.route.set_active(bench.now, false);
        bench.route.moved(bench.now, due, Ok(()));
        assert_eq!(bench.route.due().at, bench.now + PERIOD);
        bench.run("elsewhere elsewhere");
        assert_eq!(bench.trouble(), "");
    }

    #[test]
    fn a_standby_reports_failing_checks_and_a_route_that_leads_to_it_but_stays_ready() {
        let mut bench = Bench::standby();
        bench.run("here unknown elsewhere unknown");
        assert_eq!(bench.trouble(), "");
        bench.run("unknown");
        assert_eq!(bench.trouble(), "warning: no API");
        bench.run("here here");
        assert_eq!(bench.trouble(), "warning: the route leads to this standby");
        assert_eq!(bench.route.problem(), None);
    }
}
