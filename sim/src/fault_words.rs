//! Faults in words, for listings of tapes and for failures.

use crate::world::{
    Crash, CrashLoop, DiskFaults, FaultAction, LinkRules, LinkState, NodeIndex, Strike, TimedFault,
};

pub(crate) fn milliseconds(nanoseconds: u64) -> String {
    format!("{} ms", nanoseconds / 1_000_000)
}

pub(crate) fn strike_words(strike: &Strike) -> String {
    match strike {
        Strike::Message(id, fault) => {
            format!(
                "message {} from {} to {}: {fault:?}",
                id.number, id.from, id.to
            )
        }
        Strike::Disk(id, fault) => format!(
            "{:?} {} of {} on {}: {fault:?}",
            id.call, id.number, id.path, id.disk
        ),
    }
}

/// A crash that waits for a call of the node's disks.
pub(crate) fn awaited(node: NodeIndex, call: &str, crash: Crash) -> (String, String) {
    let words = format!("at {call} from now: {}", crash_words(crash));
    (node.to_string(), words)
}

pub(crate) fn named(nodes: &[NodeIndex]) -> String {
    let names: Vec<String> = nodes.iter().map(NodeIndex::to_string).collect();
    names.join(" ")
}

/// Where an action strikes, and what it does. Whatever has no words here shows its fields.
pub(crate) fn action_words(action: &FaultAction) -> (String, String) {
    match action {
        FaultAction::Crash(node, crash) | FaultAction::Down(node, crash) => {
            (node.to_string(), crash_words(*crash).into())
        }
        FaultAction::CrashAfterCalls(node, calls, crash) => {
            awaited(*node, &format!("disk call {calls}"), *crash)
        }
        FaultAction::CrashAtSync(node, area, syncs, crash) => {
            awaited(*node, &format!("sync {syncs} of {area:?}"), *crash)
        }
        FaultAction::CrashLoop(node, rule) => (node.to_string(), loop_words(rule)),
        FaultAction::Restart(node) => (node.to_string(), "starts, if it is down".into()),
        FaultAction::Pause(node) => (node.to_string(), "pauses".into()),
        FaultAction::Resume(node) => (node.to_string(), "resumes".into()),
        FaultAction::Link(from, to, rules) => {
            let what = format!("link {from} to {to}: {}", rules_words(rules));
            (String::new(), what)
        }
        FaultAction::Partition(groups) => {
            let groups: Vec<String> = groups.iter().map(|group| named(group)).collect();
            (String::new(), format!("partition: {}", groups.join(" | ")))
        }
        FaultAction::HealLinks => (String::new(), "every link opens".into()),
        FaultAction::RotCopies(_) => {
            let what = "copies of blobs rot of which others are whole";
            (String::new(), what.into())
        }
        FaultAction::BreakConnections(one, other) => (
            one.to_string(),
            format!("its connections with {other} break"),
        ),
        FaultAction::HalfOpen(one, other) => {
            let what = format!("its connections with {other} break, which is not told");
            (one.to_string(), what)
        }
        FaultAction::Disk(node, _)
        | FaultAction::Rot(node, _)
        | FaultAction::RotIn(node, ..)
        | FaultAction::Unreadable(node, ..)
        | FaultAction::UnreadableEnd(node)
        | FaultAction::RotSettled(node, _)
        | FaultAction::RotAt(node, ..)
        | FaultAction::WipeDisk(node)
        | FaultAction::KeepImage(node)
        | FaultAction::RestoreImage(node)
        | FaultAction::RestoreFiles(node, _) => (node.to_string(), disk_op_words(action)),
        FaultAction::SwapDisks(one, other) => {
            (one.to_string(), format!("exchanges its disk with {other}"))
        }
        FaultAction::AtPhase(node, phase, faults) => (node.to_string(), phase_words(phase, faults)),
        FaultAction::Begin(number, begun) => {
            let (place, what) = action_words(begun);
            (place, format!("{what} (fault {})", number.0))
        }
        FaultAction::OnDisk(disk, op) => {
            let (place, what) = action_words(op);
            (place, format!("{what} ({disk} alone)"))
        }
        FaultAction::End(number) => (String::new(), format!("fault {} ends", number.0)),
        FaultAction::Drift(node, ppm) => {
            (node.to_string(), format!("its clock runs {ppm} ppm fast"))
        }
        FaultAction::StepWall(node, step_ms) => {
            let what = format!("its wall clock steps {step_ms} ms");
            (node.to_string(), what)
        }
    }
}

/// What waits for a phase.
fn phase_words(phase: &str, faults: &[TimedFault]) -> String {
    let then = |fault: &TimedFault| {
        let (place, what) = action_words(&fault.action);
        format!("{}: {place} {what}", milliseconds(fault.at_ns))
    };
    let then: Vec<String> = faults.iter().map(then).collect();
    format!("when its next {phase} begins, {}", then.join("; "))
}

/// What is done to the disks of one node.
fn disk_op_words(action: &FaultAction) -> String {
    match action {
        FaultAction::Disk(_, faults) => disk_words(faults),
        FaultAction::Rot(..) => "a bit rots on its disk".into(),
        FaultAction::RotIn(_, area, _) => format!("a bit rots on its disk: {area:?}"),
        FaultAction::Unreadable(_, area, _) => {
            format!("a page of its disk cannot be read any more: {area:?}")
        }
        FaultAction::UnreadableEnd(_) => "the end of its journal cannot be read any more".into(),
        FaultAction::RotSettled(..) => "a bit rots in the midst of its journal".into(),
        FaultAction::RotAt(_, path, offset) => format!("a bit of {path} rots, at {offset}"),
        FaultAction::WipeDisk(_) => "its disk is wiped".into(),
        FaultAction::KeepImage(_) => "an image of its disk is kept".into(),
        FaultAction::RestoreImage(_) => "gets the image of its disk".into(),
        FaultAction::RestoreFiles(_, area) => {
            format!("gets files of the image of its disk: {area:?}")
        }
        other => format!("{other:?}"),
    }
}

fn loop_words(rule: &CrashLoop) -> String {
    let (crash, incarnation) = (crash_words(rule.crash), milliseconds(rule.life_ns));
    let down = milliseconds(rule.down_ns);
    format!(
        "{crash}, and again at most {incarnation} after each start; it starts {down} after each end"
    )
}

fn crash_words(crash: Crash) -> &'static str {
    match (crash.power_loss, crash.dark) {
        (false, false) => "is killed",
        (false, true) => "is killed and goes dark",
        (true, true) => "loses power",
        (true, false) => "is reset",
    }
}

pub(crate) fn rules_words(rules: &LinkRules) -> String {
    if *rules == LinkRules::default() {
        return "open, no faults".into();
    }
    let mut words = Vec::new();
    match rules.state {
        LinkState::Open => {}
        LinkState::Cut => words.push("cut".to_owned()),
        LinkState::Clogged => words.push("clogged".to_owned()),
    }
    for (ppm, what) in [
        (rules.loss_ppm, "lost"),
        (rules.duplicate_ppm, "doubled"),
        (rules.reorder_ppm, "held back"),
        (rules.corrupt_ppm, "corrupted"),
    ] {
        if ppm > 0 {
            words.push(format!("{ppm} ppm {what}"));
        }
    }
    for (delay_ns, what) in [(rules.delay_ns, "delay"), (rules.jitter_ns, "jitter")] {
        if delay_ns > 0 {
            words.push(format!("{what} {}", milliseconds(delay_ns)));
        }
    }
    if rules.bytes_per_second > 0 {
        words.push(format!("{} bytes/s", rules.bytes_per_second));
    }
    words.join(", ")
}

fn disk_words(faults: &DiskFaults) -> String {
    if *faults == DiskFaults::default() {
        return "its disk works".into();
    }
    let whole = serde_json::to_value(faults).unwrap_or_default();
    let plain = serde_json::to_value(DiskFaults::default()).unwrap_or_default();
    let fields = whole.as_object().into_iter().flatten();
    let words: Vec<String> = fields
        .filter(|(name, value)| plain.get(name.as_str()) != Some(value))
        .map(|(name, value)| format!("{name} {value}"))
        .collect();
    format!("its disk: {}", words.join(", "))
}
