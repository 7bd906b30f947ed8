//! A run's faults as spans: from the action that broke something to the one that ended it.
//!
//! Invariants: what is shown was done to the world, and not only planned; nothing outlasts the healing that comes
//! next, since that ends more than it has actions for.

mod faults;

use serde_json::{Value, json};

use self::faults::{TEXT_MAX, breaks, ends, lasts};
use crate::oracles::anomaly::seconds;
use crate::run::Report;
use crate::world::{FaultAction, NodeIndex, TimedFault};

/// The stages that begin with the end of every fault until then.
const HEALED: [&str; 2] = ["nodes away", "healed"];

/// A fault over time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) from_ns: u64,
    /// The same as `from_ns` for what happens in a moment.
    pub(crate) to_ns: u64,
    pub(crate) kind: &'static str,
    pub(crate) nodes: Vec<NodeIndex>,
    /// What happened, each with the nodes that it struck.
    texts: Vec<(Vec<NodeIndex>, String)>,
}

impl Span {
    /// As the page's script reads it.
    pub(crate) fn json(&self) -> Value {
        let nodes: Vec<u16> = self.nodes.iter().map(|node| node.0).collect();
        json!([self.from_ns, self.to_ns, self.kind, nodes, self.text()])
    }

    /// Its kind, its nodes, what happened, and until when, unless it lasts to `end_ns`.
    pub(crate) fn sentence(&self, end_ns: u64) -> String {
        let (kind, text) = (self.kind, self.text());
        let nodes = Vec::from_iter(self.nodes.iter().map(ToString::to_string)).join(" ");
        let what = match text.as_str() {
            "" => format!("{kind} of {nodes}"),
            text if text.contains('#') => format!("{kind}: {text}"),
            text => format!("{kind} of {nodes}: {text}"),
        };
        match self.to_ns > self.from_ns && self.to_ns < end_ns {
            true => format!("{what}, until {}", seconds(self.to_ns, 3)),
            false => what,
        }
    }

    /// What happened, in words; where it was not the same to all nodes, with their names.
    fn text(&self) -> String {
        if let [(_, text)] = &self.texts[..] {
            return text.clone();
        }
        let mut all = String::new();
        for (nodes, text) in &self.texts {
            if all.len() >= TEXT_MAX {
                break;
            }
            if !all.is_empty() {
                all.push_str("; ");
            }
            // Faults of links name both ends.
            if !text.contains('#') {
                let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
                all.push_str(&format!("{} ", names.join(" ")));
            }
            all.push_str(text);
        }
        all
    }

    /// Takes another of its kind and time in.
    fn join(&mut self, other: Self) {
        add(&mut self.nodes, other.nodes);
        for (nodes, text) in other.texts {
            match self.texts.iter_mut().find(|(_, known)| *known == text) {
                Some((known, _)) => add(known, nodes),
                None => self.texts.push((nodes, text)),
            }
        }
    }
}

fn add(nodes: &mut Vec<NodeIndex>, others: Vec<NodeIndex>) {
    for node in others {
        if !nodes.contains(&node) {
            nodes.push(node);
        }
    }
}

/// The faults that struck, in the order of their starts.
pub(crate) fn faults_of(report: &Report) -> Vec<Span> {
    spans(&report.applied, &report.stages, end_ns(report))
}

pub(crate) fn end_ns(report: &Report) -> u64 {
    u64::try_from(report.virtual_time.as_nanos()).unwrap_or(u64::MAX)
}

/// The spans of a run: of what was `applied`, in that order, during its `stages`, until it ended.
fn spans(applied: &[TimedFault], stages: &[(u64, &'static str)], end_ns: u64) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    // What goes on, with the place of its span.
    let mut open: Vec<(&FaultAction, usize)> = Vec::new();
    for TimedFault { at_ns, action } in applied {
        for (_, place) in open.extract_if(.., |(begun, _)| ends(begun, action)) {
            let span = &mut spans[place];
            span.to_ns = span.to_ns.min(*at_ns);
        }
        let Some((kind, nodes, text)) = breaks(action) else {
            continue;
        };
        let mut to_ns = *at_ns;
        if lasts(action) {
            open.push((action, spans.len()));
            to_ns = healed_ns(*at_ns, stages).unwrap_or(end_ns).max(*at_ns);
        }
        spans.push(Span {
            from_ns: *at_ns,
            to_ns,
            kind,
            texts: vec![(nodes.clone(), text)],
            nodes,
        });
    }
    joined(spans)
}

/// When everything is healed next after a moment.
fn healed_ns(after_ns: u64, stages: &[(u64, &'static str)]) -> Option<u64> {
    let mut later = stages.iter().filter(|(at_ns, _)| *at_ns > after_ns);
    let healing = later.find(|(_, stage)| HEALED.contains(stage));
    healing.map(|(at_ns, _)| *at_ns)
}

/// One fault of many links, or of a whole rack, is one span.
fn joined(spans: Vec<Span>) -> Vec<Span> {
    let mut all: Vec<Span> = Vec::new();
    for span in spans {
        let same = all.partition_point(|other| other.from_ns < span.from_ns);
        let alike = |other: &Span| (other.kind, other.to_ns) == (span.kind, span.to_ns);
        match all[same..].iter().position(alike) {
            Some(place) => all[same + place].join(span),
            None => all.push(span),
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::{Crash, DiskFaults, DiskIndex, FaultNumber, LinkRules, LinkState};

    const ONE: NodeIndex = NodeIndex(1);
    const TWO: NodeIndex = NodeIndex(2);
    const STAGES: [(u64, &str); 4] = [
        (0, "formation"),
        (5, "faults"),
        (500, "nodes away"),
        (800, "healed"),
    ];

    fn spans_of(faults: Vec<(u64, FaultAction)>) -> Vec<Span> {
        let timed = |(at_ns, action)| TimedFault { at_ns, action };
        let faults: Vec<TimedFault> = faults.into_iter().map(timed).collect();
        spans(&faults, &STAGES, 1_000)
    }

    fn check(faults: Vec<(u64, FaultAction)>, expected: &[(u64, u64, &str, usize)]) {
        let spans = spans_of(faults);
        let told = |span: &Span| (span.from_ns, span.to_ns, span.kind, span.nodes.len());
        let told: Vec<_> = spans.iter().map(told).collect();
        assert_eq!(told, expected);
    }

    fn begin(number: u32, op: FaultAction) -> FaultAction {
        FaultAction::Begin(FaultNumber(number), Box::new(op))
    }

    fn cut(from: NodeIndex, to: NodeIndex) -> FaultAction {
        let rules = LinkRules {
            state: LinkState::Cut,
            ..LinkRules::default()
        };
        FaultAction::Link(from, to, rules)
    }

    fn stuck(node: NodeIndex) -> FaultAction {
        let faults = DiskFaults {
            stuck: true,
            ..DiskFaults::default()
        };
        FaultAction::Disk(node, faults)
    }

    #[test]
    fn a_fault_lasts_until_it_is_ended_or_everything_is_healed() {
        let faults = vec![
            (10, FaultAction::Crash(ONE, Crash::POWER)),
            (20, FaultAction::Pause(TWO)),
            (40, FaultAction::Restart(ONE)),
            (50, FaultAction::Drift(ONE, 7)),
            (500, FaultAction::Crash(ONE, Crash::KILL)),
            (900, FaultAction::Crash(TWO, Crash::KILL)),
        ];
        let expected = [
            (10, 40, "power loss", 1),
            (20, 500, "pause", 1),
            (50, 50, "clock", 1),
            // Nodes that stay away do so until the second healing.
            (500, 800, "kill", 1),
            (900, 1_000, "kill", 1),
        ];
        check(faults, &expected);
    }

    #[test]
    fn who_starts_at_once_was_hardly_away() {
        let faults = vec![
            (900, FaultAction::Crash(ONE, Crash::KILL)),
            (900, FaultAction::Restart(ONE)),
        ];
        check(faults, &[(900, 900, "kill", 1)]);
    }

    #[test]
    fn links_that_are_cut_together_are_one_fault() {
        let faults = vec![
            (10, cut(ONE, TWO)),
            (10, cut(ONE, NodeIndex(0))),
            (90, FaultAction::HealLinks),
        ];
        check(faults, &[(10, 90, "cut", 3)]);
    }

    #[test]
    fn what_stands_under_a_number_ends_with_it_alone() {
        let faults = vec![
            (10, begin(1, cut(ONE, TWO))),
            (20, begin(2, FaultAction::Pause(ONE))),
            (30, FaultAction::HealLinks),
            (40, FaultAction::End(FaultNumber(1))),
            // A paused process that dies is paused no longer.
            (50, FaultAction::Crash(ONE, Crash::KILL)),
            // To a crash the number means nothing; the world notes it with and without.
            (50, begin(3, FaultAction::Crash(ONE, Crash::KILL))),
            (60, FaultAction::Restart(ONE)),
            (70, FaultAction::End(FaultNumber(2))),
        ];
        let expected = [
            (10, 40, "cut", 2),
            (20, 50, "pause", 1),
            (50, 60, "kill", 1),
        ];
        check(faults, &expected);
    }

    #[test]
    fn a_single_disk_is_named_and_ends_by_itself() {
        let on_disk = |disk, op| FaultAction::OnDisk(DiskIndex(disk), Box::new(op));
        let sound = FaultAction::Disk(ONE, DiskFaults::default());
        let faults = vec![
            (10, on_disk(1, stuck(ONE))),
            (20, on_disk(2, sound.clone())),
            (30, on_disk(1, sound.clone())),
            (40, on_disk(2, stuck(ONE))),
            (50, sound),
            (60, on_disk(1, FaultAction::SwapDisks(ONE, TWO))),
        ];
        let spans = spans_of(faults);
        let told: Vec<_> = spans
            .iter()
            .map(|span| (span.from_ns, span.to_ns, span.text()))
            .collect();
        let expected = [
            (10, 30, "stuck (disk 1 alone)"),
            (40, 50, "stuck (disk 2 alone)"),
            (60, 60, "they exchange disks (disk 1 alone)"),
        ];
        assert_eq!(
            told,
            expected.map(|(from, to, text)| (from, to, text.to_owned()))
        );
    }

    #[test]
    fn what_strikes_nodes_otherwise_names_them() {
        let slow = |node, slow_factor| {
            let faults = DiskFaults {
                slow_factor,
                ..DiskFaults::default()
            };
            (10, FaultAction::Disk(node, faults))
        };
        let text = |faults| spans_of(faults)[0].text();
        let alike = vec![slow(ONE, 8), slow(TWO, 8)];
        assert_eq!(text(alike), "8 times slower");
        let faults = vec![slow(ONE, 8), slow(TWO, 40), slow(NodeIndex(3), 8)];
        assert_eq!(text(faults), "#1 #3 8 times slower; #2 40 times slower");
        let links = vec![(10, cut(ONE, TWO)), (10, cut(TWO, ONE))];
        assert_eq!(text(links), "#1 to #2; #2 to #1");
    }
}
