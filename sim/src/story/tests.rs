//! Stories of a real run, for failures that are made up afterwards.

use std::time::Duration;

use hedgerow_env::{Scheme, Tuning};
use hedgerow_jepsen::check::{BlockOp, Outcome};

use super::*;
use crate::failure::Failure;
use crate::plan::{ClientOperation, Op};
use crate::run::run_script;
use crate::world::{Crash, EventKind, FaultAction, NodeIndex, Recording, TaskLabel, TimedFault};

/// A passing run of three nodes, each of which is a member.
fn recorded(mut script: Script) -> (Script, Report, Vec<Call>) {
    (script.plan.nodes, script.plan.safety) = (3, Duration::from_secs(3));
    let calls = CallLog::of(&[SERVICE_GROUP, SERVICE_HBLOCK]);
    let report = run_recorded(&script, calls.clone());
    assert_eq!(report.verdict, Ok(()));
    (script, report, calls.take())
}

/// Each of `parts` is in a later line than the one before it.
fn assert_in_order(lines: &[String], parts: &[&str]) {
    let mut rest = lines.iter();
    for part in parts {
        let is_there = rest.any(|line| line.contains(part));
        assert!(is_there, "{part:?} in\n{}", lines.join("\n"));
    }
}

/// Cuts the history after its last acknowledged write, and adds a power loss and a read of zeros.
fn lose_the_last_write(report: &mut Report) {
    let is_write = |op: &BlockOp| matches!(op, BlockOp::Write { .. });
    let records = report.history.records().filter(|one| is_write(one.op));
    let last = records.filter(|one| matches!(one.end, Some((_, Outcome::Ok(_)))));
    let write = last.last().unwrap();
    let (began_ns, op, (at_ns, _)) = (write.began, write.op.clone(), write.end.unwrap());
    let mut history = hedgerow_jepsen::check::BlockHistory::new();
    let id = history.begin(1, began_ns, op);
    history.finish(id, at_ns, Outcome::Ok(None)).unwrap();
    let (first_block, count) = (0, 1);
    let id = history.begin(1, at_ns + 2, BlockOp::Read { first_block, count });
    let zeros = Outcome::Ok(Some(vec![0]));
    history.finish(id, at_ns + 3, zeros).unwrap();
    let power_loss = |at_ns| TimedFault {
        at_ns,
        action: FaultAction::Crash(NodeIndex(0), Crash::POWER),
    };
    report.applied = vec![power_loss(at_ns + 1), power_loss(at_ns + 4)];
    report.verdict = linearizability::check(&history);
    report.history = history;
}

/// Keeps the last two writes, with a power loss between them, and adds a read of the older write.
fn read_the_write_before_the_last(report: &mut Report) {
    let records = report.history.records();
    let writes = records.filter_map(|one| match (one.op, one.end) {
        (BlockOp::Write { tag, .. }, Some((at_ns, _))) => {
            Some((one.began, one.op.clone(), at_ns, *tag))
        }
        _ => None,
    });
    let writes = Vec::from_iter(writes);
    let newer = writes.last().unwrap().clone();
    let older = writes.iter().rfind(|older| older.2 + 2 < newer.0);
    let older = older.unwrap_or_else(|| panic!("{writes:?}")).clone();
    let (first_block, count) = (0, 1);
    let mut history = hedgerow_jepsen::check::BlockHistory::new();
    for (began_ns, op, at_ns, tags) in [
        (older.0, older.1, older.2, None),
        (newer.0, newer.1, newer.2, None),
        (
            newer.2 + 1,
            BlockOp::Read { first_block, count },
            newer.2 + 2,
            Some(vec![older.3]),
        ),
    ] {
        let id = history.begin(1, began_ns, op);
        history.finish(id, at_ns, Outcome::Ok(tags)).unwrap();
    }
    let at = |at_ns, action| TimedFault { at_ns, action };
    report.applied = vec![
        at(older.2 + 1, FaultAction::Crash(NodeIndex(0), Crash::POWER)),
        at(older.2 + 2, FaultAction::Restart(NodeIndex(0))),
    ];
    report.verdict = linearizability::check(&history);
    assert!(report.verdict.is_err(), "{writes:?}");
    report.history = history;
}

#[test]
fn a_failure_is_followed_from_the_write_through_members_commit_and_faults() {
    let (script, mut report, calls) = recorded(Plan::plain().into());
    let exchanges = exchanges::decode_all(&calls);
    let story = |report: &Report| Story::of(&script.plan, report, &calls);
    let unrecorded = run_script(&script, Recording::HashOnly, false);
    assert_eq!(
        report.trace_hash, unrecorded.trace_hash,
        "calls are only observed"
    );
    assert!(story(&report).is_empty(), "the run passed");

    let (_, blob) = trail::sent(&exchanges).next().unwrap();
    let name = blob.header.name;
    report.verdict = Err(Failure::correctness(
        "copies",
        format!("blob {name} is gone"),
    ));
    let title = format!("What happened to blob {name}:");
    let of_blob = [
        &title,
        "a client began the write",
        "reported it durable on",
        "applied the COMMIT",
    ];
    assert_in_order(&story(&report).lines(usize::MAX), &of_blob);

    lose_the_last_write(&mut report);
    let lost = story(&report);
    let lines = lost.lines(usize::MAX);
    let expected = [
        "What happened to that write, in container f1/d1/i0:",
        "a client began the write of block 0 through #0",
        "stored and acknowledged blob",
        "applied the COMMIT of blob",
        "the write was acknowledged",
        "FAULT: power loss of #0",
        "no proxy looked the block up",
        "the read of block 0 returned zeros",
    ];
    assert_in_order(&lines, &expected);
    let faults = lines.iter().filter(|line| line.contains("FAULT"));
    assert_eq!(faults.count(), 1, "the second one came after the read");
    assert!(lost.is_complete());
    let few = lost.lines(5);
    assert!(few.len() == 5 && few[0].contains("(4 of "), "{few:?}");

    report.verdict = Err(Failure::liveness("service", "clients wait"));
    let of_faults = ["The last faults", "FAULT: power loss", "FAULT: power loss"];
    assert_in_order(&story(&report).lines(usize::MAX), &of_faults);
}

/// Writes that are frequent enough to open the log. The disk ends as 2+1.
fn logged_and_coded() -> Script {
    let write = |number| ClientOperation {
        at_ns: 900_000_000 + number * 50_000_000,
        node: NodeIndex(0),
        client: 1,
        number,
        block: 0,
        count: 1,
        deed: Op::Write,
    };
    let plan = Plan {
        tuning: Some(Tuning::default()),
        erasure: vec![Scheme::TwoPlusOne],
        ..Plan::plain()
    };
    Script {
        operations: Some((0..20).map(write).collect()),
        service: 0,
        ..plan.into()
    }
}

#[test]
fn a_logged_write_is_followed_into_the_log_and_a_coded_blob_to_its_fragments() {
    let (script, mut report, calls) = recorded(logged_and_coded());
    let story = |report: &Report| Story::of(&script.plan, report, &calls).lines(usize::MAX);
    let exchanges = exchanges::decode_all(&calls);
    let mut names = trail::sent(&exchanges).map(|(_, blob)| blob.header.name);
    let coded = names
        .find(|name| name.container.scheme().is_some())
        .unwrap();
    let text = format!("blob {coded} does not decode");
    report.verdict = Err(Failure::correctness("fragments", text));
    let lines = story(&report);
    for fragment in ["fragment 0", "fragment 1", "fragment 2"] {
        let stored = format!("stored and acknowledged {fragment} of blob");
        assert_in_order(&lines, &[&stored, "applied the RELOCATE of 2+1 coding"]);
    }

    let stuck = Job::Prune.line("on #1, which leads the root");
    report.verdict = Err(Failure::liveness("history", format!("too late{stuck}")));
    let silent = [
        "The last reports of the prune",
        "no node had logged an error",
    ];
    assert_in_order(&story(&report), &silent);
    let mut line = report.recorded[0].clone();
    (line.kind, line.node) = (EventKind::Log, Some(NodeIndex(1)));
    line.text = "Info pages: g1: prune of d1: Refused(WrongShard)".to_owned();
    let name = Job::Prune.tasks()[0].to_owned();
    line.task = Some(TaskLabel { name, number: 1 });
    report.recorded.insert(0, line);
    let last = "#1 last reported of the prune or revert of snapshots: g1: prune of d1: refused \
                wrong shard";
    assert_in_order(&story(&report), &[last]);

    let history = report.history.clone();
    read_the_write_before_the_last(&mut report);
    let replayed = [
        "appended the other write",
        "FAULT: power loss of #0",
        "began the write",
    ];
    assert_in_order(&story(&report), &replayed);

    report.history = history;
    lose_the_last_write(&mut report);
    let logged = [
        "#0 appended the write to the disk's write log, in log blob",
        "stored and acknowledged log blob",
        "the write was acknowledged",
        "no drain or replay had committed the write",
    ];
    assert_in_order(&story(&report), &logged);
}

#[test]
fn a_name_is_not_found_in_a_longer_one() {
    let text = "f1/d1/i0:w2:q41 and f1/d1/i0:w2:q4";
    assert_eq!(trail::find_name(text, "f1/d1/i0:w2:q4"), Some(20));
    assert_eq!(trail::find_name(text, "f1/d1/i0:w2:q"), None);
}
