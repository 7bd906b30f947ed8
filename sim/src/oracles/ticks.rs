//! [`Ticks`]: a counter that orders a model's events, and remembers the virtual time of each for messages.

use super::anomaly::seconds;

#[derive(Debug, Default)]
pub(crate) struct Ticks {
    now_ns: u64,
    /// The time of tick 1, 2 and so on.
    times_ns: Vec<u64>,
}

impl Ticks {
    /// The following ticks happen at this time.
    pub(crate) fn set_time(&mut self, now_ns: u64) {
        self.now_ns = now_ns;
    }

    /// A number above all earlier ones, and never 0.
    pub(crate) fn next(&mut self) -> u64 {
        self.times_ns.push(self.now_ns);
        self.times_ns.len() as u64
    }

    /// The time of `tick`, such as `61.1042 s`.
    pub(crate) fn time(&self, tick: u64) -> String {
        let index = usize::try_from(tick).ok().and_then(|it| it.checked_sub(1));
        let at_ns = index.and_then(|index| self.times_ns.get(index));
        seconds(at_ns.copied().unwrap_or(0), 4)
    }
}
