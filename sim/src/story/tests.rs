//! Stories of a real run, for failures that are made up afterwards.

use std::time::Duration;

use hedgerow_jepsen::check::{BlockOp, Outcome};

use super::*;
use crate::scenario::{Failure, run_script};
use crate::world::{Crash, FaultAction, NodeIndex, Recording, TimedFault};

/// A passing run of three nodes, each of which is a member.
fn recorded() -> (Script, Report, Vec<Exchange>) {
    let mut plan = Plan::plain();
    (plan.nodes, plan.safety) = (3, Duration::from_secs(3));
    let script = Script::from(plan);
    let calls = CallLog::of(&[SERVICE_GROUP, SERVICE_HBLOCK]);
    let report = run_recorded(&script, calls.clone());
    assert_eq!(report.verdict, Ok(()));
    (script, report, exchanges::decode_all(calls.take()))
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

#[test]
fn a_failure_is_followed_from_the_write_through_members_commit_and_faults() {
    let (script, mut report, exchanges) = recorded();
    let story = |report: &Report| Story::of(&script.plan, report, &exchanges);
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

#[test]
fn a_name_is_not_found_in_a_longer_one() {
    let text = "f1/d1/i0:w2:q41 and f1/d1/i0:w2:q4";
    assert_eq!(trail::find_name(text, "f1/d1/i0:w2:q4"), Some(20));
    assert_eq!(trail::find_name(text, "f1/d1/i0:w2:q"), None);
}
