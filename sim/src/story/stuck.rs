//! The last words of a background job that a failure calls stuck, on each node that has run it.

use std::collections::BTreeMap;

use super::steps::{Kind, Steps, Weight};
use super::surroundings::log;
use crate::oracles::stuck::Job;
use crate::run::Report;
use crate::world::TraceEvent;

pub(super) fn tell(job: Job, report: &Report, steps: &mut Steps) {
    let is_own = |event: &TraceEvent| {
        (event.task.as_ref()).is_some_and(|task| job.tasks().contains(&task.name.as_str()))
    };
    let (name, last) = (job.name(), (Kind::Log, Weight::Decisive));
    let lines = log(report).filter(|(event, _, text)| is_own(event) && job.may_log(text));
    let lines = BTreeMap::from_iter(lines.map(|(event, _, text)| (event.node, (event, text))));
    let mut lines = Vec::from_iter(lines.into_values());
    lines.sort_by_key(|(event, _)| std::cmp::Reverse(event.at_ns));
    for (event, text) in lines.iter().take(super::surroundings::PROMINENT_MAX) {
        let text = text.split_once(": ").map_or(*text, |(_, text)| text);
        let text = format!("last reported of {name}: {text}");
        steps.add(event.at_ns, last, event.node, text);
    }
    let end_ns = u64::try_from(report.virtual_time.as_nanos()).unwrap_or(u64::MAX);
    if lines.is_empty() {
        let text = format!("no node had logged an error or anything else of {name}");
        steps.add(end_ns, last, None, text);
    }
    // A mirror's driver is the only job whose node the cluster's state does not show.
    let mut events = report.recorded.iter().rev().filter(|event| is_own(event));
    if let Some(event) = events.next().filter(|_| job == Job::Mirror) {
        steps.add(event.at_ns, last, event.node, format!("last ran {name}"));
    }
}
