//! Compiles the `[[fault]]` tables of a scenario file to the world's actions.
//!
//! Invariant: whatever lasts stands under a number of its own, so the end of one fault never ends another.

use std::time::Duration;

use hedgerow_env::Phase;
use toml::Spanned;

use super::document::{Fault, Key, Kind};
use super::time::Time;
use super::{Mistake, number, sites};
use crate::plan::Plan;
use crate::world::{
    Crash, DiskFaults, DiskIndex, FaultAction, FaultNumber, LinkRules, LinkState, NodeIndex,
    REBUILD, TimedFault, event_named,
};

/// A fault of links stands on each of them, and their number grows with the square of the nodes.
const ACTIONS_MAX: usize = 20_000;
/// Messages that are under way when the faults end must arrive well within the oracles' deadlines.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// A call that starts on a slower drive outlasts the fault (docs/limits.md).
const SLOW_FACTOR_MAX: u32 = 200;

/// The actions of each of `faults`.
pub(super) fn compile(plan: &Plan, faults: &[Fault]) -> Result<Vec<Vec<TimedFault>>, Mistake> {
    let (mut all, mut numbers, mut count) = (Vec::new(), 0, 0);
    for fault in faults {
        check_keys(fault)?;
        let at_ns = fault.at.as_ref().map_or(Ok(0), |at| within_run(plan, at))?;
        let mut episode = Episode {
            length_ns: length_ns(plan, fault, at_ns)?,
            numbers: &mut numbers,
            actions: Vec::new(),
        };
        episode.add(plan, fault)?;
        let mut actions = episode.actions;
        count += actions.len();
        if count > ACTIONS_MAX {
            let reason =
                format!("the faults come to more than {ACTIONS_MAX} actions on nodes and links");
            return Err(Mistake::at(&fault.kind, reason));
        }
        actions.sort_by_key(|action| action.at_ns);
        if let Some(during) = &fault.during {
            let found = event(plan, during.get_ref());
            let (node, name) = found.map_err(|reason| Mistake::at(during, reason))?;
            let action = FaultAction::AtPhase(node, name.to_owned(), actions);
            actions = vec![TimedFault { at_ns: 0, action }];
        }
        actions.iter_mut().for_each(|action| action.at_ns += at_ns);
        all.push(actions);
    }
    Ok(all)
}

/// The fault in the words of `text`, its file: `line 9, kill of rack r1 during rebuild of node 3`.
pub(super) fn label(fault: &Fault, text: &str) -> String {
    let (span, target) = (fault.kind.span(), fault.target.get_ref());
    let line = super::line_at(text, span.start);
    let kind = text[span].trim_matches(['"', '\'']);
    let during = (fault.during.as_ref()).map(|event| format!(" during {}", event.get_ref()));
    format!(
        "line {line}, {kind} of {target}{}",
        during.unwrap_or_default()
    )
}

/// A moment, which must lie before the end of the faults.
pub(super) fn within_run(plan: &Plan, at: &Spanned<Time>) -> Result<u64, Mistake> {
    let (time, duration) = (*at.get_ref(), plan.safety);
    if time.0 >= duration {
        let reason = format!(
            "{:?} is not before the end of `duration`, {duration:?}",
            time.0
        );
        return Err(Mistake::at(at, reason));
    }
    Ok(time.nanoseconds())
}

fn length_ns(plan: &Plan, fault: &Fault, at_ns: u64) -> Result<Option<u64>, Mistake> {
    let Some(given) = &fault.length else {
        return Ok(None);
    };
    let (length, duration) = (*given.get_ref(), plan.safety);
    if length.milliseconds() == 0 {
        return Err(Mistake::at(given, "`for` is at least 1ms"));
    }
    if Duration::from_nanos(at_ns) + length.0 > duration {
        let reason = format!(
            "the fault would outlast `duration`, {duration:?}, at which every fault ends; raise \
             `duration`, or leave `for` out"
        );
        return Err(Mistake::at(given, reason));
    }
    Ok(Some(length.nanoseconds()))
}

/// Refuses a fault without a time, and a key that its kind would ignore.
fn check_keys(fault: &Fault) -> Result<(), Mistake> {
    fn refuse<T>(key: &Key<T>, is_taken: bool, reason: &str) -> Result<(), Mistake> {
        let wrong = key.as_ref().filter(|_| !is_taken);
        wrong.map_or(Ok(()), |key| Err(Mistake::at(key, reason)))
    }
    if fault.at.is_none() && fault.during.is_none() {
        let reason = "a fault needs `at = \"10s\"` or `during = \"rebuild of node 3\"`";
        return Err(Mistake::at(&fault.kind, reason));
    }
    let kind = *fault.kind.get_ref();
    let of_links = matches!(kind, Kind::Partition | Kind::SlowLink | Kind::LossyLink);
    let of_drives = matches!(
        kind,
        Kind::SlowDrive | Kind::StuckDrive | Kind::FailedDrive | Kind::FullDrive | Kind::Rot
    );
    let lasts = !matches!(kind, Kind::Rot | Kind::ClockStep);
    refuse(
        &fault.length,
        lasts,
        "`rot` and `clock-step` do not end, so they take no `for`",
    )?;
    refuse(
        &fault.from,
        of_links,
        "only `partition` and the faults of links take `from`",
    )?;
    refuse(
        &fault.drive,
        of_drives,
        "only `rot` and the faults of drives take `drive`",
    )?;
    refuse(
        &fault.delay,
        kind == Kind::SlowLink,
        "only `slow-link` takes `delay`",
    )?;
    refuse(
        &fault.percent,
        kind == Kind::LossyLink,
        "only `lossy-link` takes `percent`",
    )?;
    refuse(
        &fault.factor,
        kind == Kind::SlowDrive,
        "only `slow-drive` takes `factor`",
    )?;
    refuse(
        &fault.by,
        kind == Kind::ClockStep,
        "only `clock-step` takes `by`",
    )
}

/// The value of a key that this kind of fault needs, as in `example`.
fn needed<'a, T>(fault: &Fault, key: &'a Key<T>, example: &str) -> Result<&'a Spanned<T>, Mistake> {
    let missing = || {
        Mistake::at(
            &fault.kind,
            format!("this kind of fault needs a key such as `{example}`"),
        )
    };
    key.as_ref().ok_or_else(missing)
}

/// Reads `rebuild of node 3` or `vote on node 3`.
fn event(plan: &Plan, text: &str) -> Result<(NodeIndex, &'static str), String> {
    let lower = Vec::from_iter(text.split_whitespace())
        .join(" ")
        .to_lowercase();
    let parts = lower.rsplit_once(" of ").or(lower.rsplit_once(" on "));
    let (name, node) = parts
        .ok_or_else(|| format!("{text:?} is no event of a node, such as \"rebuild of node 3\""))?;
    let event = event_named(name).ok_or_else(|| {
        let phases = Vec::from_iter(Phase::ALL.iter().map(|phase| phase.name())).join(", ");
        format!("there is no event {name:?}; the events are {REBUILD}, {phases}")
    })?;
    Ok((sites::node_named(plan, node)?, event))
}

/// The actions of one fault, with times from its beginning.
struct Episode<'a> {
    /// `None`: it lasts until all faults end.
    length_ns: Option<u64>,
    /// The last number that a standing fault was given.
    numbers: &'a mut u32,
    actions: Vec<TimedFault>,
}

impl Episode<'_> {
    fn push(&mut self, at_ns: u64, action: FaultAction) {
        self.actions.push(TimedFault { at_ns, action });
    }

    /// Has `action` stand for the length of the fault.
    fn stand(&mut self, action: FaultAction) {
        *self.numbers += 1;
        let number = FaultNumber(*self.numbers);
        self.push(0, FaultAction::Begin(number, Box::new(action)));
        if let Some(length_ns) = self.length_ns {
            self.push(length_ns, FaultAction::End(number));
        }
    }

    fn add(&mut self, plan: &Plan, fault: &Fault) -> Result<(), Mistake> {
        let nodes = sites::nodes(plan, &fault.target)?;
        if let Some(rules) = link_rules(fault)? {
            for other in far_side(plan, fault, &nodes)? {
                for node in &nodes {
                    self.stand(FaultAction::Link(*node, other, rules));
                    self.stand(FaultAction::Link(other, *node, rules));
                }
            }
            return Ok(());
        }
        let drive = number("drive", fault.drive.as_ref(), 0, [0, plan.pools - 1])?;
        let on_drive = |action| match fault.drive {
            Some(_) => FaultAction::OnDisk(DiskIndex(drive), Box::new(action)),
            None => action,
        };
        for node in nodes {
            match fault.kind.get_ref() {
                Kind::Kill => self.stand(FaultAction::Down(node, Crash::KILL)),
                Kind::PowerLoss => self.stand(FaultAction::Down(node, Crash::POWER)),
                Kind::Wipe => {
                    self.stand(FaultAction::Down(node, Crash::POWER));
                    self.push(1, FaultAction::WipeDisk(node));
                }
                Kind::Pause => self.stand(FaultAction::Pause(node)),
                Kind::Rot => {
                    // Another place for each such fault, so that a second one does not flip the bit back.
                    *self.numbers += 1;
                    self.push(0, on_drive(FaultAction::Rot(node, (*self.numbers).into())));
                }
                Kind::ClockStep => self.push(0, FaultAction::StepWall(node, step_ms(fault)?)),
                _ => self.stand(on_drive(FaultAction::Disk(node, drive_faults(fault)?))),
            }
        }
        Ok(())
    }
}

/// What the fault does to links, if it is one of links.
fn link_rules(fault: &Fault) -> Result<Option<LinkRules>, Mistake> {
    let mut rules = LinkRules::default();
    match fault.kind.get_ref() {
        Kind::Partition => rules.state = LinkState::Cut,
        Kind::SlowLink => {
            let delay = needed(fault, &fault.delay, "delay = \"200ms\"")?;
            rules.delay_ns = delay.get_ref().nanoseconds();
            if rules.delay_ns == 0 || delay.get_ref().0 > DELAY_MAX {
                return Err(Mistake::at(
                    delay,
                    format!("`delay` is above 0 and at most {DELAY_MAX:?}"),
                ));
            }
        }
        Kind::LossyLink => {
            let percent = needed(fault, &fault.percent, "percent = 5")?;
            if !(0.001..=100.0).contains(percent.get_ref()) {
                return Err(Mistake::at(percent, "`percent` is 0.001 to 100"));
            }
            #[expect(clippy::cast_possible_truncation, reason = "at most a million")]
            let loss_ppm = (percent.get_ref() * 10_000.0).round() as u32;
            rules.loss_ppm = loss_ppm;
        }
        _ => return Ok(None),
    }
    Ok(Some(rules))
}

/// The nodes at the other end of the links that a fault strikes.
fn far_side(plan: &Plan, fault: &Fault, near: &[NodeIndex]) -> Result<Vec<NodeIndex>, Mistake> {
    let mut far = match &fault.from {
        Some(from) => sites::nodes(plan, from)?,
        None => (0..plan.nodes).map(NodeIndex).collect(),
    };
    far.retain(|node| !near.contains(node));
    if far.is_empty() {
        let reason = "no node is left on the other side of these links";
        return Err(Mistake::at(
            fault.from.as_ref().unwrap_or(&fault.target),
            reason,
        ));
    }
    Ok(far)
}

fn drive_faults(fault: &Fault) -> Result<DiskFaults, Mistake> {
    let kind = *fault.kind.get_ref();
    let mut faults = DiskFaults {
        stuck: kind == Kind::StuckDrive,
        lost: kind == Kind::FailedDrive,
        capacity_bytes: (kind == Kind::FullDrive).then_some(0),
        ..DiskFaults::default()
    };
    if kind == Kind::SlowDrive {
        let factor = needed(fault, &fault.factor, "factor = 20")?;
        faults.slow_factor = number("factor", Some(factor), 2, [2, SLOW_FACTOR_MAX])?;
    }
    Ok(faults)
}

fn step_ms(fault: &Fault) -> Result<i64, Mistake> {
    let by = needed(fault, &fault.by, "by = \"-30s\"")?;
    let text = by.get_ref().trim();
    let (sign, length) = match text.strip_prefix('-') {
        Some(length) => (-1, length),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    let length = Time::parse(length).map_err(|reason| Mistake::at(by, reason))?;
    match i64::try_from(length.milliseconds()) {
        Ok(step_ms @ 1..) => Ok(sign * step_ms),
        _ => Err(Mistake::at(
            by,
            "`by` is at least 1ms, forwards or backwards",
        )),
    }
}
