//! The faults and log lines that belong to a story.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::exchanges::What;
use super::steps::{Kind, Steps, Weight};
use super::trail::{Trail, find_name, writer_of};
use crate::run::Report;
use crate::spans::{Span, faults_of};
use crate::world::{EventKind, NodeIndex, TraceEvent};

/// Faults that can cost a node its memory or its stored bytes.
const DESTRUCTIVE: [&str; 8] = [
    "power loss",
    "machine reset",
    "kill",
    "disk",
    "rot",
    "wipe",
    "image",
    "swap",
];
/// Those of them that end a process.
const CRASHES: [&str; 3] = ["power loss", "machine reset", "kill"];
/// Faults that only prepare another one, or change a clock.
const INDIRECT: [&str; 3] = ["waits", "crash armed", "clock"];
/// How the errors end that a process gets between its crash and its end. No real one logs them.
const AFTER_CRASH: &str = "the process has crashed";
/// So many faults rank with the steps of the write itself, and as many log lines one rank below.
pub(super) const PROMINENT_MAX: usize = 3;

/// Adds what struck the nodes of `trail` during its time, and what they logged about it.
pub(super) fn around(trail: &Trail<'_>, report: &Report, steps: &mut Steps) {
    let (nodes, moments_ns) = (nodes_of(trail), trail.moments_ns());
    let (from_ns, until_ns) = (*trail.during.start(), *trail.during.end());
    let mut faults = faults_of(report);
    faults.retain(|span| span.from_ns <= until_ns && from_ns <= span.to_ns);
    faults.retain(|span| span.nodes.iter().any(|node| nodes.contains(node)));
    let touches = |span: &Span| {
        let is_during_write = span.from_ns <= moments_ns[0];
        is_during_write || trail.is_reading(span.to_ns)
    };
    // The first to destroy anything after the write is the likeliest to have lost it.
    faults.sort_by_key(|span| {
        (
            !DESTRUCTIVE.contains(&span.kind),
            span.from_ns.abs_diff(moments_ns[0]),
        )
    });
    let mut prominent = 0..PROMINENT_MAX;
    for span in &faults {
        let weight = match (DESTRUCTIVE.contains(&span.kind), touches(span)) {
            _ if INDIRECT.contains(&span.kind) => Weight::Background,
            (false, false) => Weight::Background,
            (true, _) if prominent.next().is_some() => Weight::Essential,
            (false, true) if prominent.next().is_some() => Weight::Notable,
            _ => Weight::Detail,
        };
        add_fault(report, span, weight, steps);
    }
    add_cause_of_replay(trail, report, steps);
    add_incidents(report, &trail.during, steps);
    let blobs = Vec::from_iter(trail.blobs.iter().map(ToString::to_string));
    let container = trail.container.to_string();
    let mut prominent = 0..PROMINENT_MAX;
    for (event, level, text) in log(report).filter(|(one, ..)| trail.during.contains(&one.at_ns)) {
        let is_involved = event.node.is_some_and(|node| nodes.contains(&node));
        let names_blob = blobs.iter().any(|blob| find_name(text, blob).is_some());
        let names_container = find_name(text, &container)
            .is_some_and(|at| !text[at + container.len()..].starts_with(":w"));
        let weight = match level {
            "Warn" | "Error" if names_blob && prominent.next().is_some() => Weight::Notable,
            _ if names_blob => Weight::Detail,
            "Error" if is_involved => Weight::Detail,
            "Info" | "Warn" if names_container => Weight::Detail,
            _ => continue,
        };
        steps.add(
            event.at_ns,
            (Kind::Log, weight),
            event.node,
            format!("logged {text}"),
        );
    }
}

/// If the wrong read returned an older write that was logged, adds the first crash of its writer
/// before the trail's time: that crash leaves the log to a replay.
fn add_cause_of_replay(trail: &Trail<'_>, report: &Report, steps: &mut Steps) -> Option<()> {
    let source = trail
        .other_logged
        .and(trail.wrong_read.as_ref()?.1.source)?;
    let (writer, since_ns) = (writer_of(&source)?, source.record.began);
    let crash = faults_of(report).into_iter().find(|span| {
        CRASHES.contains(&span.kind) && span.nodes.contains(&writer) && span.from_ns >= since_ns
    })?;
    (crash.to_ns < *trail.during.start())
        .then(|| add_fault(report, &crash, Weight::Essential, steps))
}

/// For a failure that is about no one blob: the faults and errors of the whole run.
pub(super) fn before_the_end(report: &Report) -> Steps {
    let mut steps = Steps::default();
    for span in faults_of(report) {
        let weight = match INDIRECT.contains(&span.kind) {
            true => Weight::Background,
            // The distance between two clusters is a fault from the start.
            false if span.from_ns == 0 => Weight::Background,
            false => Weight::Notable,
        };
        add_fault(report, &span, weight, &mut steps);
    }
    add_incidents(report, &(0..=u64::MAX), &mut steps);
    for (event, _, text) in log(report).filter(|(_, level, _)| *level == "Error") {
        let notable = (Kind::Log, Weight::Notable);
        steps.add(event.at_ns, notable, event.node, format!("logged {text}"));
    }
    steps
}

/// Adds the faults and steps of incidents and disasters, which no plan times, and the first warnings after each.
fn add_incidents(report: &Report, during: &RangeInclusive<u64>, steps: &mut Steps) {
    let mut warnings = 0..0;
    for (event, level, text) in log(report).filter(|(one, ..)| during.contains(&one.at_ns)) {
        if let Some(step) = text.strip_prefix("incident: ") {
            warnings = 0..PROMINENT_MAX;
            steps.add(event.at_ns, (Kind::Fault, Weight::Essential), None, step);
        } else if level == "Warn" && warnings.next().is_some() {
            let text = format!("logged {text}");
            steps.add(event.at_ns, (Kind::Log, Weight::Notable), event.node, text);
        }
    }
}

fn add_fault(report: &Report, span: &Span, weight: Weight, steps: &mut Steps) {
    let end_ns = u64::try_from(report.virtual_time.as_nanos()).unwrap_or(u64::MAX);
    let text = format!("FAULT: {}", span.sentence(end_ns));
    steps.add(span.from_ns, (Kind::Fault, weight), None, text);
}

/// The lines of the log, each with its level and the rest of its text.
pub(super) fn log(report: &Report) -> impl Iterator<Item = (&TraceEvent, &str, &str)> {
    let lines = report
        .recorded
        .iter()
        .filter(|event| event.kind == EventKind::Log);
    lines.filter_map(|event| {
        let (level, text) = event.text.split_once(' ')?;
        (!text.ends_with(AFTER_CRASH)).then_some((event, level, text))
    })
}

/// The writer, the members, the shard's leaders and the readers.
fn nodes_of(trail: &Trail<'_>) -> BTreeSet<NodeIndex> {
    let mut nodes = BTreeSet::from_iter(trail.write.as_ref().and_then(writer_of));
    for exchange in trail.exchanges_during() {
        let is_involved = match &exchange.what {
            What::Store(_, blob, _) | What::Coordinate(_, blob, ..) => {
                trail.follows(blob.header.name)
            }
            What::Read(_, name, _) | What::Fetch(_, name, _) => trail.follows(*name),
            What::Command(_, command, _) => super::shard::commit_of(command)
                .is_some_and(|(_, commit)| commit.container == trail.container),
            What::Lookup(container, _) => *container == trail.container,
            What::Seal(..) | What::Feed(..) => false,
        };
        if is_involved {
            nodes.extend([exchange.caller, exchange.server]);
        }
    }
    nodes
}
