//! The `hedgerow_write_log_*` counters of a node.

use hedgerow_env::Env;
use hedgerow_env::metrics::Counter;

use super::write_log::{Effect, LogOutcome};

pub(super) struct LogCounters {
    logged: Counter,
    declined: Counter,
    drains: Counter,
}

impl LogCounters {
    pub(super) fn new(env: &Env) -> Self {
        let writes = |result| {
            let help =
                "Writes that a write log has taken. Those that it declines are written without it.";
            let labels = [("result", result)];
            (env.metrics()).counter("hedgerow_write_log_writes_total", help, &labels)
        };
        let help = "Drains of write logs. Each commits the logged writes to one container.";
        Self {
            logged: writes("logged"),
            declined: writes("declined"),
            drains: (env.metrics()).counter("hedgerow_write_log_drains_total", help, &[]),
        }
    }

    pub(super) fn count<W>(&self, effect: &Effect<W>) {
        match effect {
            Effect::Answer(_, LogOutcome::Logged) => self.logged.increment(),
            Effect::Answer(_, LogOutcome::Declined) => self.declined.increment(),
            Effect::Drain(_) => self.drains.increment(),
            Effect::Append(..) | Effect::Trim(_) => {}
        }
    }
}
