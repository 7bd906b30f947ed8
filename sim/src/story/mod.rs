//! The story of a failure: the write or blob that it is about, followed through its members, its
//! commit and its recovery, with the faults that touched it.
//!
//! The run is repeated with every call to a store or a shard recorded. `exchanges` decodes the calls,
//! `trail` picks the blobs to follow, and `members`, `shard` and `surroundings` put events into words.
//!
//! Invariant: a story states what was recorded, or that something was not. It judges nothing.

mod exchanges;
mod members;
mod shard;
mod steps;
mod surroundings;
#[cfg(test)]
mod tests;
mod trail;

use hedgerow_jepsen::check::Verdict;
use hedgerow_protocol::{SERVICE_GROUP, SERVICE_HBLOCK};

use crate::oracles::anomaly::{Anomaly, seconds};
use crate::oracles::linearizability;
use crate::scenario::{Plan, Report, Script, run_recorded};
use crate::world::CallLog;

use exchanges::Exchange;
use steps::{Step, Steps};
use trail::Trail;

/// Steps that a story keeps at most: the most telling ones.
const STEPS_MAX: usize = 300;

/// What led to a failure, in the order of time. A run that passes has an empty story.
#[derive(Debug, Clone, Default)]
pub struct Story {
    title: String,
    /// The most telling first.
    steps: Vec<Step>,
    is_complete: bool,
}

/// Runs `script` with everything recorded, and tells the story of its failure.
#[must_use]
pub fn record(script: &Script) -> (Report, Story) {
    let calls = CallLog::of(&[SERVICE_GROUP, SERVICE_HBLOCK]);
    let report = run_recorded(script, calls.clone());
    let story = Story::of(&script.plan, &report, &exchanges::decode_all(calls.take()));
    (report, story)
}

impl Story {
    fn of(plan: &Plan, report: &Report, exchanges: &[Exchange]) -> Self {
        let Err(failure) = &report.verdict else {
            return Self::default();
        };
        let verdict = (failure.oracle == linearizability::ORACLE).then(|| report.history.check());
        let anomaly = match &verdict {
            Some(Verdict::Invalid(witness)) => Anomaly::of(&report.history, witness),
            _ => None,
        };
        let trail = match anomaly {
            Some(anomaly) => Trail::of_read(plan, anomaly, exchanges),
            None => Trail::of_named_blob(plan, report, &failure.text, exchanges),
        };
        let Some(trail) = trail else {
            let steps = surroundings::before_the_end(report);
            return Self {
                title: "The last faults and errors before the failure:".to_owned(),
                steps: steps.ranked(&[u64::MAX], STEPS_MAX),
                is_complete: false,
            };
        };
        let mut steps = Steps::default();
        trail.tell_clients(&mut steps);
        members::tell(&trail, &report.recorded, &mut steps);
        shard::tell(&trail, &mut steps);
        surroundings::around(&trail, report, &mut steps);
        Self {
            title: trail.title(),
            steps: steps.ranked(&trail.moments_ns(), STEPS_MAX),
            is_complete: anomaly.is_some_and(|anomaly| anomaly.is_simple()),
        }
    }

    /// Whether it has nothing to tell.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Whether it tells all that the failure's text does after its first line.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// At most `lines_max` lines: a title, and the most telling steps in the order of time.
    #[must_use]
    pub fn lines(&self, lines_max: usize) -> Vec<String> {
        if self.is_empty() || lines_max < 2 {
            return Vec::new();
        }
        let shown = self.in_order().filter(|(rank, _)| *rank < lines_max - 1);
        let line = |(_, step): (usize, &Step)| {
            format!("{:>12}  {}", seconds(step.at_ns, 4), step.sentence())
        };
        let all = self.steps.len();
        let title = match self.title.strip_suffix(':') {
            Some(title) if all >= lines_max => {
                format!("{title} ({} of {all} steps):", lines_max - 1)
            }
            _ => self.title.clone(),
        };
        std::iter::once(title).chain(shown.map(line)).collect()
    }

    /// As the page's script reads it.
    pub(crate) fn json(&self) -> serde_json::Value {
        let step = |(rank, step): (usize, &Step)| {
            serde_json::json!([step.at_ns, step.sentence(), step.kind.word(), rank])
        };
        let steps = Vec::from_iter(self.in_order().map(step));
        serde_json::json!({"title": self.title, "steps": steps})
    }

    /// The steps in the order of time, each with its rank.
    fn in_order(&self) -> impl Iterator<Item = (usize, &Step)> {
        let mut steps = Vec::from_iter(self.steps.iter().enumerate());
        steps.sort_by_key(|(_, step)| step.number);
        steps.into_iter()
    }
}
