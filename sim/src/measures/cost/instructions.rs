//! Sums the instructions in the dumps that callgrind wrote during one run of a workload.

use std::collections::BTreeMap;

use super::IDLE_LABEL;
use crate::world::callgrind;
use crate::world::meter::POLL_LABEL;

/// Whether instructions can be counted on this processor.
pub const SUPPORTS_CALLGRIND: bool = callgrind::IS_SUPPORTED;

const LABEL_LINE: &str = "desc: Trigger: Client Request: ";
const TOTAL_LINE: &str = "totals: ";

/// Instructions, by what they were spent on.
#[derive(Debug, Default)]
pub struct Instructions {
    pub(super) idle: u64,
    pub(super) busy: u64,
    /// Those of each marked poll, by its number and the name of its task.
    polls: BTreeMap<String, u64>,
}

impl Instructions {
    /// Adds the text of one dump. One that the meter did not ask for adds nothing.
    pub fn add(&mut self, dump: &str) {
        let after = |start| dump.lines().find_map(|line| line.strip_prefix(start));
        let total = after(TOTAL_LINE).and_then(|total| total.trim().parse::<u64>().ok());
        let (Some(label), Some(total)) = (after(LABEL_LINE), total) else {
            return;
        };
        match label == IDLE_LABEL {
            true => self.idle += total,
            false => self.busy += total,
        }
        if let Some(poll) = label.strip_prefix(POLL_LABEL) {
            *self.polls.entry(poll.to_owned()).or_default() += total;
        }
    }

    /// Whether any dump had instructions of the workload.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.busy == 0
    }

    /// The task of the poll with the most instructions, and their number.
    #[must_use]
    pub fn longest_poll(&self) -> (&str, u64) {
        let longest = self.polls.iter().max_by_key(|(_, total)| **total);
        longest.map_or(("", 0), |(poll, total)| {
            (poll.split_once(' ').map_or("", |(_, task)| task), *total)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_poll_is_the_sum_of_its_dumps_without_its_blocking_jobs() {
        let mut counted = Instructions::default();
        let dumps = [
            ("idle", 5),
            ("rest", 100),
            ("poll 3 drain", 20),
            ("rest", 400),
            ("poll 3 drain", 30),
            ("poll 9 trim", 40),
            ("busy", 1),
        ];
        for (label, total) in dumps {
            counted.add(&format!(
                "version: 1\n{LABEL_LINE}{label}\n\n{TOTAL_LINE}{total}\n"
            ));
        }
        counted.add("desc: Trigger: Program termination\ntotals: 7\n");
        assert_eq!((counted.idle, counted.busy), (5, 591));
        assert_eq!(counted.longest_poll(), ("drain", 50));
    }
}
