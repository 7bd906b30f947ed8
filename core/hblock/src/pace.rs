//! [`Pace`]: how much background work runs beside clients, by the latency that it causes them.
//!
//! The clients' mean latency without background work is the *baseline*. Each window with such work raises its
//! share by one level if the latency stayed within the target, and lowers it otherwise. During long work, a short
//! pause now and then measures the baseline again.
//!
//! Invariants: the lowest share is a fifth of the time; a pause ends within [`PAUSE_MAX`].
//! Does not: admit steps (`throttle` does), or see what a request waits for outside this node.

use std::time::Duration;

use hedgerow_env::Instant;

/// The span of one measurement.
const WINDOW: Duration = Duration::from_millis(200);
/// A baseline of this age is measured again. The pause then costs under a twentieth of the time.
const BASELINE_AGE: Duration = Duration::from_secs(5);
/// A pause first waits for the running steps, which may hang.
const PAUSE_MAX: Duration = Duration::from_millis(600);
/// A lone client tolerates this much more latency at one node, however low its baseline is. It feels less than that,
/// since a write goes on at its quorum and a slow read is hedged.
const TOLERANCE_MIN: Duration = Duration::from_millis(2);
/// A request counts once more for each so many bytes, so that large ones do not pass for slow ones.
const REQUEST_BYTES: u64 = 256 << 10;

/// Steps at a time, and the rest after each in percent of its duration.
const LEVELS: [(u64, u32); 8] = [
    (1, 400),
    (1, 200),
    (1, 100),
    (1, 40),
    (1, 0),
    (2, 0),
    (4, 0),
    (8, 0),
];

/// What background work gets while clients are active.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Share {
    pub(crate) steps: u64,
    pub(crate) rest_percent: u32,
    /// No step begins before this.
    pub(crate) paused_until: Instant,
}

/// The requests that ended in one window.
#[derive(Debug, Default)]
struct Window {
    began: Instant,
    latency: Duration,
    requests: u32,
    has_steps: bool,
}

#[derive(Debug, Clone, Copy)]
struct Baseline {
    latency: Duration,
    /// The mean number of requests in flight, in percent.
    load_percent: u32,
}

impl Baseline {
    /// A lone client's latency may double. Clients that queue already leave less, in proportion.
    fn target(self) -> Duration {
        self.latency + self.latency.max(TOLERANCE_MIN) * 100 / self.load_percent.max(100)
    }
}

/// The controller of one node.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    level: usize,
    running: u64,
    window: Window,
    baseline: Option<Baseline>,
    /// When the baseline is to be measured again.
    pause_at: Instant,
    /// The latest end of the pause under way.
    pause_end: Option<Instant>,
}

impl Pace {
    pub(crate) fn request_ended(&mut self, now: Instant, latency: Duration, bytes: u64) {
        self.advance(now);
        let weight = u32::try_from(1 + bytes / REQUEST_BYTES).unwrap_or(u32::MAX);
        self.window.latency += latency;
        self.window.requests = self.window.requests.saturating_add(weight);
    }

    pub(crate) fn step_began(&mut self) {
        self.running += 1;
        self.window.has_steps = true;
    }

    pub(crate) fn step_ended(&mut self, now: Instant) {
        self.running -= 1;
        if self.running == 0 && self.pause_end.is_some() {
            self.begin_window(now);
        }
    }

    pub(crate) fn share(&mut self, now: Instant) -> Share {
        self.advance(now);
        let (steps, rest_percent) = LEVELS[self.level];
        let paused_until = self
            .pause_end
            .map(|end| end.min(self.window.began + WINDOW));
        Share {
            steps,
            rest_percent,
            paused_until: paused_until.unwrap_or_default(),
        }
    }

    fn begin_window(&mut self, now: Instant) {
        self.window = Window {
            began: now,
            has_steps: self.running > 0,
            ..Window::default()
        };
    }

    /// Judges the window if it is over.
    fn advance(&mut self, now: Instant) {
        let span = now.since(self.window.began);
        if span < WINDOW {
            return;
        }
        let (window, has_steps) = (&self.window, self.window.has_steps);
        let mean = window.latency.checked_div(window.requests);
        match (mean, self.baseline) {
            (Some(latency), former) if !has_steps => {
                let load = window.latency.as_nanos() * 100 / span.as_nanos();
                let load_percent = u32::try_from(load).unwrap_or(u32::MAX);
                let latency = former.map_or(latency, |former| (former.latency + latency) / 2);
                self.baseline = Some(Baseline {
                    latency,
                    load_percent,
                });
                self.pause_at = now + BASELINE_AGE;
            }
            (Some(latency), Some(baseline)) if self.pause_end.is_none() => {
                self.level = match baseline.target() {
                    target if latency <= target => (self.level + 1).min(LEVELS.len() - 1),
                    target if latency <= 2 * target => self.level.saturating_sub(1),
                    _ => self.level / 2,
                };
            }
            _ => {}
        }
        self.pause_end = self.pause_end.filter(|end| has_steps && now < *end);
        if has_steps && mean.is_some() && now >= self.pause_at {
            (self.pause_end, self.pause_at) = (Some(now + PAUSE_MAX), now + BASELINE_AGE);
        }
        self.begin_window(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs 20 s of background work beside `depth` clients, whose latency is `latency_ms` of the level in force.
    /// Returns the mean level of the second half, and the percentage of it that was paused.
    fn settle(depth: u32, latency_ms: fn(Option<usize>) -> u64) -> (usize, usize) {
        let (mut pace, mut levels, mut paused) = (Pace::default(), 0, 0);
        for tick in 0..2000 {
            let now = Instant::from_nanoseconds(tick * 10_000_000);
            let runs = pace.share(now).paused_until <= now;
            if runs {
                pace.step_began();
            }
            let latency = Duration::from_millis(latency_ms(runs.then_some(pace.level)));
            (0..depth).for_each(|_| pace.request_ended(now, latency, 4096));
            if runs {
                pace.step_ended(now);
            }
            if tick >= 1000 {
                levels += pace.level;
                paused += usize::from(!runs);
            }
        }
        (levels / 1000, paused / 10)
    }

    #[test]
    fn work_that_clients_do_not_feel_gets_everything_but_the_pauses() {
        let (level, paused_percent) = settle(1, |level| if level.is_some() { 6 } else { 5 });
        assert_eq!(level, LEVELS.len() - 1);
        assert!((1..=5).contains(&paused_percent), "{paused_percent}");
    }

    #[test]
    fn it_settles_where_a_lone_clients_latency_doubles_and_yields_to_clients_that_queue() {
        let latency_ms = |level: Option<usize>| level.map_or(8, |level| 10 + 2 * level as u64);
        assert_eq!(settle(1, latency_ms).0, 3);
        assert_eq!(settle(32, latency_ms).0, 0);
    }
}
