//! What a [`FaultAction`] breaks: its kind, the nodes it strikes, and words; and which later one ends it.
//!
//! Does not: know of times.

use crate::world::{
    Crash, DiskArea, DiskFaults, FaultAction, FaultNumber, LinkRules, LinkState, NodeIndex,
    SyncMode,
};

/// Characters of a fault's description.
pub(super) const TEXT_MAX: usize = 200;

/// The kind, the nodes, and words.
pub(super) type Breakage = (&'static str, Vec<NodeIndex>, String);

/// What breaks by this action; none if it ends something.
pub(super) fn breaks(action: &FaultAction) -> Option<Breakage> {
    Some(match action {
        FaultAction::Begin(_, begun) => return breaks(begun),
        FaultAction::OnDisk(disk, op) => {
            let (kind, nodes, text) = breaks(op)?;
            (kind, nodes, format!("{text} ({disk} alone)"))
        }
        FaultAction::Restart(_)
        | FaultAction::Resume(_)
        | FaultAction::End(_)
        | FaultAction::HealLinks => return None,
        FaultAction::Link(_, _, rules) if *rules == LinkRules::default() => return None,
        FaultAction::Disk(_, faults) if *faults == DiskFaults::default() => return None,
        FaultAction::Disk(node, faults) => ("disk", vec![*node], disk_text(faults)),
        FaultAction::Drift(node, ppm) => ("clock", vec![*node], format!("drift {ppm} ppm")),
        FaultAction::StepWall(node, ms) => ("clock", vec![*node], format!("wall clock {ms:+} ms")),
        FaultAction::AtPhase(node, phase, _) => {
            ("waits", vec![*node], format!("for the phase {phase}"))
        }
        _ => {
            let known = stops_node(action).or_else(|| parts_nodes(action));
            let known = known.or_else(|| changes_contents(action));
            known.unwrap_or_else(|| ("other", Vec::new(), cut(&format!("{action:?}"))))
        }
    })
}

/// What becomes of processes by this action.
fn stops_node(action: &FaultAction) -> Option<Breakage> {
    Some(match action {
        FaultAction::Crash(node, crash) => (crash_kind(*crash), vec![*node], String::new()),
        FaultAction::CrashAfterCalls(node, calls, crash) => {
            let text = format!("{} at disk call {calls}", crash_kind(*crash));
            ("crash armed", vec![*node], text)
        }
        FaultAction::CrashAtSync(node, area, syncs, crash) => {
            let text = format!("{} at sync {syncs} of {area:?}", crash_kind(*crash));
            ("crash armed", vec![*node], text)
        }
        FaultAction::CrashLoop(node, rule) => {
            let uptime_ms = rule.life_ns / 1_000_000;
            let text = format!(
                "{} within {uptime_ms} ms of each start",
                crash_kind(rule.crash)
            );
            ("crash loop", vec![*node], text)
        }
        FaultAction::Pause(node) => ("pause", vec![*node], String::new()),
        _ => return None,
    })
}

/// What becomes of links and connections by this action.
fn parts_nodes(action: &FaultAction) -> Option<Breakage> {
    Some(match action {
        FaultAction::Link(from, to, rules) => {
            let text = format!("{from} to {to}");
            (link_kind(rules), vec![*from, *to], text)
        }
        FaultAction::Partition(groups) => {
            let group = |group: &Vec<NodeIndex>| {
                let names: Vec<String> = group.iter().map(ToString::to_string).collect();
                names.join(" ")
            };
            let sides: Vec<String> = groups.iter().map(group).collect();
            // Some stand on several sides.
            let mut nodes: Vec<NodeIndex> = groups.iter().flatten().copied().collect();
            nodes.sort_unstable();
            nodes.dedup();
            ("partition", nodes, sides.join(" | "))
        }
        FaultAction::BreakConnections(one, other) => {
            ("reset", vec![*one, *other], format!("{one} to {other}"))
        }
        FaultAction::HalfOpen(one, other) => {
            let text = format!("{one} to {other}, which is not told");
            ("half-open", vec![*one, *other], text)
        }
        _ => return None,
    })
}

/// What becomes of what disks hold by this action.
fn changes_contents(action: &FaultAction) -> Option<Breakage> {
    Some(match action {
        FaultAction::Rot(node, _) => ("rot", vec![*node], "a bit rots".to_owned()),
        FaultAction::RotIn(node, area, _) => ("rot", vec![*node], format!("a bit rots: {area:?}")),
        FaultAction::Unreadable(node, area, _) => {
            let text = format!("a page cannot be read any more: {area:?}");
            ("rot", vec![*node], text)
        }
        FaultAction::UnreadableEnd(node) => {
            let text = "the end of its journal cannot be read any more".to_owned();
            ("rot", vec![*node], text)
        }
        FaultAction::RotSettled(node, _) => {
            let text = "a bit rots in the midst of its journal".to_owned();
            ("rot", vec![*node], text)
        }
        FaultAction::RotAt(node, path, _) => {
            let text = format!("a copy of a blob rots, of which another is whole: {path}");
            ("rot", vec![*node], text)
        }
        FaultAction::WipeDisk(node) => ("wipe", vec![*node], "its disk is wiped".to_owned()),
        FaultAction::KeepImage(node) => ("image", vec![*node], "an image is kept".to_owned()),
        FaultAction::RestoreImage(node) => {
            ("image", vec![*node], "its disk is an old image".to_owned())
        }
        FaultAction::RestoreFiles(node, area) => {
            let text = format!("its files are old: {area:?}");
            ("image", vec![*node], text)
        }
        FaultAction::SwapDisks(one, other) => {
            let text = "they exchange disks".to_owned();
            ("swap", vec![*one, *other], text)
        }
        _ => return None,
    })
}

/// Whether it lasts until something ends it.
pub(super) fn lasts(action: &FaultAction) -> bool {
    matches!(
        action.innermost(),
        FaultAction::Crash(..)
            | FaultAction::CrashAfterCalls(..)
            | FaultAction::CrashAtSync(..)
            | FaultAction::CrashLoop(..)
            | FaultAction::Pause(_)
            | FaultAction::Link(..)
            | FaultAction::Partition(_)
            | FaultAction::Disk(..)
    )
}

/// The number under which it stands beside all others. To other actions a number means nothing.
fn stands_under(action: &FaultAction) -> Option<FaultNumber> {
    let FaultAction::Begin(number, begun) = action else {
        return None;
    };
    let stands = matches!(
        begun.innermost(),
        FaultAction::CrashLoop(..)
            | FaultAction::Pause(_)
            | FaultAction::Link(..)
            | FaultAction::Partition(_)
            | FaultAction::Disk(..)
    );
    stands.then_some(*number)
}

/// Whether `later` ends what `action` began.
pub(super) fn ends(action: &FaultAction, later: &FaultAction) -> bool {
    if let FaultAction::End(number) = later {
        return stands_under(action) == Some(*number);
    }
    match (action.innermost(), later.innermost()) {
        // With the incarnation goes what was to befall it.
        (
            FaultAction::Pause(node)
            | FaultAction::CrashAfterCalls(node, ..)
            | FaultAction::CrashAtSync(node, ..),
            FaultAction::Crash(other, _),
        )
        | (FaultAction::Crash(node, _), FaultAction::Restart(other)) => node == other,
        // What stands under a number is not replaced by anything else, and replaces nothing.
        _ if stands_under(action).or(stands_under(later)).is_some() => false,
        (FaultAction::Pause(node), FaultAction::Resume(other)) => node == other,
        (FaultAction::Partition(_), FaultAction::Partition(_) | FaultAction::HealLinks)
        | (FaultAction::Link(..), FaultAction::HealLinks) => true,
        (FaultAction::Link(from, to, _), FaultAction::Link(other, another, _)) => {
            (from, to) == (other, another)
        }
        (FaultAction::Disk(node, _), FaultAction::Disk(other, _)) => {
            let is_all = later.disk().is_none();
            node == other && (is_all || later.disk() == action.disk())
        }
        _ => false,
    }
}

fn crash_kind(crash: Crash) -> &'static str {
    match (crash == Crash::KILL, crash == Crash::POWER) {
        (true, _) => "kill",
        (_, true) => "power loss",
        _ => "machine reset",
    }
}

fn link_kind(rules: &LinkRules) -> &'static str {
    match rules.state {
        LinkState::Cut => "cut",
        LinkState::Clogged => "clog",
        LinkState::Open => "bad link",
    }
}

fn disk_text(faults: &DiskFaults) -> String {
    let rate = |ppm: u32, call: &str, what: &str| {
        let calls = 1_000_000_u32.checked_div(ppm)?;
        Some(format!("1 {call} of {calls} {what}"))
    };
    let said = |applies: bool, what: &str| applies.then(|| what.to_owned());
    let area = faults.area;
    let parts = [
        said(faults.lost, "gone"),
        said(faults.stuck, "stuck"),
        (faults.slow_factor > 1).then(|| format!("{} times slower", faults.slow_factor)),
        rate(faults.hesitation_ppm, "call", "takes very long"),
        faults
            .capacity_bytes
            .map(|bytes| format!("full at {} KiB", bytes / 1_024)),
        said(faults.thin, "overwriting takes space"),
        rate(faults.read_error_ppm, "read", "fails"),
        rate(faults.write_error_ppm, "write", "fails"),
        rate(faults.sync_error_ppm, "sync", "fails"),
        rate(faults.phantom_write_ppm, "write", "is lost"),
        rate(faults.misdirected_write_ppm, "write", "lands elsewhere"),
        rate(faults.misplaced_write_ppm, "write", "lands in another file"),
        rate(faults.stale_read_ppm, "read", "is stale"),
        rate(faults.misdirected_read_ppm, "read", "is of another place"),
        rate(faults.flip_on_read_ppm, "read", "has a wrong bit"),
        match faults.sync {
            SyncMode::Honest => None,
            SyncMode::Fail => Some("syncs fail".to_owned()),
            SyncMode::FailThenLie => Some("the next sync fails, later ones lie".to_owned()),
            SyncMode::Lie => Some("syncs lie".to_owned()),
        },
        faults
            .survival
            .map(|left| format!("a power loss leaves {left:?}").to_lowercase()),
        said(
            area != DiskArea::Everything,
            &format!("in {area:?} alone").to_lowercase(),
        ),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    cut(&parts.join(", "))
}

fn cut(text: &str) -> String {
    text.chars().take(TEXT_MAX).collect()
}
