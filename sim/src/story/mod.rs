//! The story of a failure: the write or blob that it is about, followed through its members, its
//! commit and its recovery, with the faults that touched it.
//!
//! The run is repeated with every call to a store or a shard recorded. `exchanges` decodes the calls,
//! `trail` picks the blobs to follow, and `members`, `shard`, `write_log` and `surroundings` put events
//! into words. `mirror` tells of points and rounds, and `stuck` of a job that does not finish.
//!
//! Invariant: a story states what was recorded, or that something was not. It judges nothing.

mod exchanges;
mod members;
mod mirror;
mod shard;
mod steps;
mod stuck;
mod surroundings;
#[cfg(test)]
mod tests;
mod trail;
mod write_log;

use hedgerow_jepsen::check::Verdict;
use hedgerow_protocol::{SERVICE_GROUP, SERVICE_HBLOCK, SERVICE_PEERS};

use self::steps::{Step, Steps};
use self::trail::Trail;
use crate::oracles::anomaly::{Anomaly, seconds};
use crate::oracles::linearizability;
use crate::oracles::stuck::Job;
use crate::plan::{Plan, Script};
use crate::run::{Report, run_recorded};
use crate::world::{Call, CallLog};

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
    let calls = CallLog::of(&[SERVICE_GROUP, SERVICE_HBLOCK, SERVICE_PEERS]);
    let report = run_recorded(script, calls.clone());
    let story = Story::of(&script.plan, &report, &calls.take());
    (report, story)
}

impl Story {
    fn of(plan: &Plan, report: &Report, calls: &[Call]) -> Self {
        let Err(failure) = &report.verdict else {
            return Self::default();
        };
        let exchanges = &exchanges::decode_all(calls);
        let verdict = (failure.oracle == linearizability::ORACLE).then(|| report.history.check());
        let anomaly = match &verdict {
            Some(Verdict::Invalid(witness)) => Anomaly::of(&report.history, witness),
            _ => None,
        };
        let trail = match anomaly {
            Some(anomaly) => Trail::of_read(plan, anomaly, exchanges),
            None => Trail::of_named_blob(plan, report, &failure.text, exchanges),
        };
        let is_complete = trail.is_some() && anomaly.is_some_and(|anomaly| anomaly.is_simple());
        let mut steps = match trail {
            Some(_) => Steps::default(),
            None => surroundings::before_the_end(report),
        };
        let job = Job::named_in(&failure.text);
        if let Some(job) = job {
            stuck::tell(job, report, &mut steps);
        }
        let (title, moments_ns) = if let Some(trail) = trail {
            trail.tell_clients(&mut steps);
            write_log::tell(&trail, &mut steps);
            members::tell(&trail, &report.recorded, &mut steps);
            shard::tell(&trail, &mut steps);
            surroundings::around(&trail, report, &mut steps);
            (trail.title(), trail.moments_ns())
        } else if let Some(from_ns) = mirror::tell(report, &failure.text, calls, &mut steps) {
            steps.focus(from_ns);
            let end_ns = u64::try_from(report.virtual_time.as_nanos()).unwrap_or(u64::MAX);
            let title = "What happened to that operation, and to the mirror since:";
            (title.to_owned(), [from_ns, end_ns])
        } else {
            let title = job.map_or_else(
                || "The last faults and errors before the failure:".to_owned(),
                |job| format!("The last reports of {}, and the last faults:", job.name()),
            );
            (title, [u64::MAX; 2])
        };
        Self {
            title,
            steps: steps.ranked(&moments_ns, STEPS_MAX),
            is_complete,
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
