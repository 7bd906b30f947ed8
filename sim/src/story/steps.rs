//! The steps of a story: merging those that repeat, and ranking them for a console with few lines.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::oracles::anomaly::seconds;
use crate::words::{listed, plain};
use crate::world::NodeIndex;

/// How much a step tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Weight {
    Background,
    Detail,
    Notable,
    Essential,
    /// Shown whatever else is left out.
    Decisive,
}

/// Whose step it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Client,
    Member,
    Shard,
    Fault,
    Log,
}

impl Kind {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Member => "member",
            Self::Shard => "shard",
            Self::Fault => "fault",
            Self::Log => "log",
        }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Step {
    pub(super) at_ns: u64,
    pub(super) kind: Kind,
    /// Its place in the order of time, once the steps are ranked.
    pub(super) number: usize,
    weight: Weight,
    /// Whether a client's operation begins with it.
    is_start: bool,
    /// The subject of the sentence, if `text` is only its predicate.
    nodes: Vec<NodeIndex>,
    text: String,
    /// How often it happened again, and when for the last time.
    repeats: (u32, u64),
}

impl Step {
    pub(super) fn sentence(&self) -> String {
        let nodes = listed(self.nodes.iter().map(ToString::to_string));
        let sentence = plain(format!("{nodes} {}", self.text).trim_start());
        match self.repeats {
            (0, _) => sentence,
            (again, last_ns) => {
                let (times, last) = (again + 1, seconds(last_ns, 3));
                format!("{sentence} ({times} times, until {last})")
            }
        }
    }
}

/// Steps in any order.
#[derive(Debug, Default)]
pub(super) struct Steps(Vec<Step>);

impl Steps {
    /// Adds a step. With a `node`, `text` says in the past tense what that node did.
    pub(super) fn add(
        &mut self,
        at_ns: u64,
        (kind, weight): (Kind, Weight),
        node: Option<NodeIndex>,
        text: impl Into<String>,
    ) {
        self.0.push(Step {
            at_ns,
            kind,
            number: 0,
            weight,
            is_start: false,
            nodes: Vec::from_iter(node),
            text: text.into(),
            repeats: (0, at_ns),
        });
    }

    /// Adds the start of a client's operation.
    pub(super) fn add_start(&mut self, at_ns: u64, weight: Weight, text: String) {
        self.add(at_ns, (Kind::Client, weight), None, text);
        self.0.last_mut().expect("just added").is_start = true;
    }

    /// Makes background of all but clients' steps before `from_ns`, and lowers later faults.
    pub(super) fn focus(&mut self, from_ns: u64) {
        for step in self.0.iter_mut().filter(|step| step.kind != Kind::Client) {
            if step.at_ns < from_ns {
                step.weight = Weight::Background;
            } else if step.kind == Kind::Fault {
                step.weight = step.weight.min(Weight::Notable);
            }
        }
    }

    /// At most `count` steps, the weightiest first, and among equals the nearest to one of `moments_ns`.
    pub(super) fn ranked(mut self, moments_ns: &[u64], count: usize) -> Vec<Step> {
        // Within one instant a client's operation begins before its other steps, and ends after them.
        (self.0).sort_by_key(|step| (step.at_ns, !step.is_start, step.kind == Kind::Client));
        let mut steps = with_neighbours_joined(without_repeats(self.0));
        for (number, step) in steps.iter_mut().enumerate() {
            step.number = number;
        }
        let distance = |step: &Step| moments_ns.iter().map(|at| at.abs_diff(step.at_ns)).min();
        steps.sort_by_key(|step| (Reverse(step.weight), distance(step)));
        steps.truncate(count);
        steps
    }
}

/// Keeps the first of equal steps, and counts the others. Every fault is a step of its own.
fn without_repeats(all: Vec<Step>) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut places = BTreeMap::new();
    for step in all {
        let key = (step.nodes.clone(), step.text.clone(), step.weight);
        let place = *places.entry(key).or_insert(steps.len());
        match steps.get_mut(place).filter(|_| step.kind != Kind::Fault) {
            Some(first) => first.repeats = (first.repeats.0 + 1, step.at_ns),
            None => steps.push(step),
        }
    }
    steps
}

/// Makes one step of several nodes doing the same, one after the other.
fn with_neighbours_joined(mut steps: Vec<Step>) -> Vec<Step> {
    steps.dedup_by(|next, first| {
        let is_single = |step: &Step| step.repeats.0 == 0 && !step.nodes.is_empty();
        let joins = is_single(first) && is_single(next) && first.text == next.text;
        if joins {
            first.nodes.append(&mut next.nodes);
            first.nodes.sort_unstable();
            first.nodes.dedup();
            first.weight = first.weight.max(next.weight);
        }
        joins
    });
    steps
}
