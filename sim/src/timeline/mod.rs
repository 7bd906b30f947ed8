//! The report of a run: one offline HTML file with a space-time diagram of nodes, messages and
//! faults, every block's history with the violating operations marked, and the log.
//!
//! The drawing is done by `assets/`, on the widgets that `hedgerow-jepsen`'s reports share.
//!
//! Invariants: the page is a function of the script and the report; it stays below
//! [`PAGE_BYTES_MAX`] however long the run was, and says what it leaves out. It judges nothing:
//! the violating operations are those that the checker names.

mod columns;
#[cfg(test)]
mod tests;
mod wide;

use std::collections::BTreeSet;

use hedgerow_jepsen::check::{Verdict, Witness};
use hedgerow_jepsen::report::operations;
use hedgerow_jepsen::report::pack::Pack;
use hedgerow_jepsen::report::page::Page;
use serde_json::{Value, json};

use self::columns::{Budget, Recorded};
use crate::plan::{Plan, Script};
use crate::run::Report;
use crate::spans::{Span, end_ns, faults_of};
use crate::story::Story;

/// A page can be mailed and opens at once.
pub const PAGE_BYTES_MAX: usize = 5_000_000;
/// Lines of the log that a page keeps at first.
const LINES_MAX: usize = 100_000;
/// Disk calls that a page keeps at first.
const DISK_CALLS_MAX: usize = 200_000;
/// Bytes of messages' words at first; a tenth is left of them when they are compressed.
const WORDS_BYTES_MAX: usize = 24 << 20;
/// Faults that a page has at most: the last ones.
const FAULTS_MAX: usize = 5_000;
/// Times that the budget is cut before the page is taken as it is: by then it keeps next to nothing.
const CUTS_MAX: u32 = 12;

/// What was run, for the page's head.
#[derive(Debug, Clone)]
pub struct Subject<'a> {
    /// `seed 7`, or the tape's name.
    pub name: String,
    /// The one command that repeats it.
    pub command: String,
    /// The code's commit.
    pub commit: &'a str,
    /// The mutant.
    pub mutant: Option<&'a str>,
    /// What a reader should know besides.
    pub remarks: Vec<String>,
}

/// The page of a run that was recorded, without a story.
#[must_use]
pub fn page(script: &Script, report: &Report, subject: &Subject<'_>) -> String {
    page_with_story(script, report, subject, &Story::default())
}

/// The page of a run that was recorded. It opens on `story`.
#[must_use]
pub fn page_with_story(
    script: &Script,
    report: &Report,
    subject: &Subject<'_>,
    story: &Story,
) -> String {
    let witness = match report.history.check() {
        Verdict::Invalid(witness) => Some(witness),
        Verdict::Valid | Verdict::Unknown(_) => None,
    };
    let end_ns = end_ns(report);
    let focus_ns = witness
        .as_ref()
        .and_then(|w| focus(report, w))
        .unwrap_or(end_ns);
    let recorded = Recorded::new(&report.recorded, focus_ns, end_ns);
    let mut budget = Budget {
        messages: recorded.messages(),
        words: WORDS_BYTES_MAX,
        lines: LINES_MAX,
        disk_calls: DISK_CALLS_MAX,
    };
    let mut html = String::new();
    for _ in 0..CUTS_MAX {
        html = render(
            script,
            report,
            subject,
            (witness.as_ref(), story),
            (&recorded, budget),
        );
        if html.len() <= PAGE_BYTES_MAX {
            break;
        }
        budget.cut(html.len());
    }
    html
}

/// When the last operation of the witness ended.
fn focus(report: &Report, witness: &Witness) -> Option<u64> {
    let events = report.history.to_history();
    let calls = events.calls().ok()?;
    let last = witness.operations.iter().filter_map(|&operation| {
        let call = calls.get(usize::try_from(operation).ok()?)?;
        let line = call.complete_line.unwrap_or(call.invoke_line);
        let event = events
            .events
            .get(usize::try_from(line).ok()?.checked_sub(1)?)?;
        u64::try_from(event.time_ns?).ok()
    });
    last.max()
}

fn render(
    script: &Script,
    report: &Report,
    subject: &Subject<'_>,
    (witness, story): (Option<&Witness>, &Story),
    (recorded, budget): (&Recorded<'_>, Budget),
) -> String {
    let plan = &script.plan;
    let mut pack = Pack::default();
    let marked: BTreeSet<u64> =
        witness.map_or_else(BTreeSet::new, |w| w.operations.iter().copied().collect());
    let shape = operations::pack(
        &wide::narrowed(report.history.to_history(), witness),
        &marked,
        &mut pack,
    );
    let kept = recorded.pack(budget, &mut pack);
    let faults = faults_of(report);
    let faults_left_out = faults.len().saturating_sub(FAULTS_MAX);
    let faults = faults[faults_left_out..].iter().map(Span::json);
    let failure = report.verdict.as_ref().err();
    let meta = json!({
        "name": subject.name,
        "command": subject.command,
        "commit": subject.commit,
        "mutant": subject.mutant,
        "remarks": subject.remarks,
        "seed": plan.seed,
        "verdict": if failure.is_some() { "fail" } else { "pass" },
        "kind": failure.map(|failure| failure.kind.word()),
        "oracle": failure.map(|failure| failure.oracle),
        "text": failure.map(|failure| &failure.text),
        "story": story.json(),
        "excused": report.excused.is_some(),
        "trace": format!("{:016x}", report.trace_hash),
        "events": report.events,
        "end_ns": end_ns(report),
        "nodes": nodes(plan),
        "spans": faults.collect::<Vec<_>>(),
        "spans_left_out": faults_left_out,
        "stages": report.stages,
        "plan": plan_facts(plan),
        "part": witness.and_then(|witness| witness.part.clone()),
        "witness": marked,
        "operations": {
            "count": shape.count,
            "endings": shape.endings,
            "functions": shape.functions,
            "unit_ns": shape.unit_ns,
        },
        "kept": kept,
    });
    Page {
        title: &format!("{} - hedgerow-sim", subject.name),
        plain: &plain(report, subject, story),
        meta: &meta,
        data: &pack,
        style: include_str!("assets/timeline.css"),
        script: concat!(
            include_str!("assets/timeline.js"),
            "\n",
            include_str!("assets/diagram.js"),
            "\n",
            include_str!("assets/panel.js")
        ),
    }
    .render()
}

/// What a reader without scripts sees.
fn plain(report: &Report, subject: &Subject<'_>, story: &Story) -> String {
    let failure = report.verdict.as_ref().err();
    format!(
        "{}: {}\n{}\n{}\n{}\ncommit {}\n",
        subject.name,
        failure.map_or("pass", |failure| failure.oracle),
        failure.map_or("", |failure| &failure.text),
        story.lines(usize::MAX).join("\n"),
        subject.command,
        subject.commit
    )
}

/// Names and places as the scenario gives them; behind the cluster's nodes the initiators' machine.
fn nodes(plan: &Plan) -> Vec<Value> {
    let node = |number: u16| {
        let place = plan.place(crate::world::NodeIndex(number));
        json!({
            "name": format!("node-{number}"),
            "rack": place.rack,
            "dc": place.site,
        })
    };
    let machine = json!({"name": "initiators", "rack": "clients", "dc": ""});
    let machine = (plan.initiators > 0).then_some(machine);
    (0..plan.nodes).map(node).chain(machine).collect()
}

fn plan_facts(plan: &Plan) -> Value {
    json!({
        "nodes": plan.nodes,
        "racks": plan.racks,
        "data centres": plan.data_centres,
        "shards": plan.shards,
        "replication factor": plan.policy.replication_factor,
        "placement": format!("{:?}", plan.policy.placement),
        "block size": plan.policy.block_size,
        "compression": plan.policy.compression,
        "containers": plan.containers,
        "hot blocks": plan.hot_blocks,
        "large operations": plan.large_io,
        "clients": plan.clients,
        "initiators": plan.initiators,
        "pause": format!("{:?}", plan.pause),
        "faults last": format!("{:?}", plan.safety),
        "moves of the disk": plan.moves.len(),
        "nodes added later": plan.additions.len(),
        "nodes begin as": plan.release.word(),
        "clock drift, ppm": plan.drift_ppm,
        "fault actions": plan.faults.len(),
    })
}
