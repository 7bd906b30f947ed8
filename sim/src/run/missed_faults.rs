//! Finds the faults of a script that never struck, which fails a run whose plan says `must_strike`.
//!
//! A fault has struck if it came due and had an effect. Faults of one kind and one moment count as one, so the
//! power loss of a site has struck although one of its nodes was down. A rate has struck once it stands.
//! Does not: ask for the ends of faults, since the run ends them all.

use std::mem::discriminant;

use crate::failure::Failure;
use crate::fault_words::{action_words, strike_words};
use crate::operators::NO_INCIDENTS;
use crate::plan::{Plan, Script};
use crate::world::{FaultAction, Ledger, NodeIndex, REBUILD, Strike, TimedFault};

/// The oracle that fails a run in which a fault never struck.
pub const UNSTRUCK: &str = "unstruck";
/// The path of the plan's faults during formation.
pub(crate) const FORMATION: &[usize] = &[0];
/// The path of the plan's faults during the safety phase.
pub(crate) const SAFETY: &[usize] = &[1];

/// What the times of those faults count from.
const INTO_THE_FAULTS: &str = "into the faults";

/// What a run has recorded of its faults.
#[derive(Debug, Default)]
pub(crate) struct Evidence<'a> {
    pub(crate) ledger: Ledger,
    /// What was done to the world, at true times.
    pub(crate) applied: &'a [TimedFault],
    pub(crate) strikes: &'a [Strike],
    pub(crate) stages: &'a [(u64, &'static str)],
    /// How many permanent losses struck.
    pub(crate) losses: usize,
}

/// The failure of a run in which these faults never struck, if its plan demands that they do.
pub(crate) fn check(plan: &Plan, unstruck: &[String]) -> Result<(), Failure> {
    let text = match unstruck {
        [] => return Ok(()),
        _ if !plan.must_strike => return Ok(()),
        [one] => format!("a fault never struck: {one}"),
        all => format!("{} faults never struck: {}", all.len(), all.join("\n  ")),
    };
    Err(Failure::liveness(UNSTRUCK, text))
}

impl Evidence<'_> {
    /// Each fault of `script` that never struck, in words and with the reason.
    pub(super) fn unstruck(&self, script: &Script) -> Vec<String> {
        let plan = &script.plan;
        let mut found = self.of_list(FORMATION, &plan.formation, "into the formation");
        found.extend(self.of_list(SAFETY, &plan.faults, INTO_THE_FAULTS));
        let missing = (script.strikes.iter()).filter(|one| !self.strikes.contains(one));
        found.extend(missing.map(|one| format!("{}: it never came to that", strike_words(one))));
        if let Some(left) = plan
            .losses
            .len()
            .checked_sub(self.losses)
            .filter(|it| *it > 0)
        {
            let all = plan.losses.len();
            found.push(format!(
                "{left} of {all} permanent losses: the cluster would not have survived them"
            ));
        }
        let began = |stage| self.stages.iter().any(|(_, name)| *name == stage);
        let later = [
            ("outage", plan.outage.is_some() && !began("nodes away")),
            ("mix_up", plan.mix_up.is_some() && !began("disks mixed up")),
            (
                "abandonment",
                plan.abandonment.is_some() && !began("disk abandoned"),
            ),
            (
                "restoration",
                plan.restoration.is_some() && !began("old image"),
            ),
            (
                "incidents",
                plan.incidents.is_some() && (!began("incidents") || began(NO_INCIDENTS)),
            ),
        ];
        let skipped = later.into_iter().filter(|(_, is_skipped)| *is_skipped);
        found.extend(skipped.map(|(field, _)| format!("plan.{field}: the run left it out")));
        found
    }

    /// The same for the list at `path`, whose times count from `origin`.
    fn of_list(&self, path: &[usize], faults: &[TimedFault], origin: &str) -> Vec<String> {
        let path_of = |position| [path, &[position]].concat();
        let mut found = Vec::new();
        for (position, fault) in faults.iter().enumerate() {
            let (action, own) = (fault.action.innermost(), path_of(position));
            let is_due = self.ledger.contains_key(&own);
            let reason = match action {
                _ if fault.action.is_end() || precedes_wipe(fault, faults) => continue,
                FaultAction::AtPhase(_, event, nested) if is_due => {
                    let mut beneath = self.ledger.keys().filter(|it| it.len() > own.len());
                    if beneath.any(|it| it.starts_with(&own)) {
                        found.extend(self.of_list(&own, nested, &format!("into the {event}")));
                        continue;
                    }
                    never_began(event)
                }
                _ => {
                    let alike = || (0..faults.len()).filter(|it| are_one(&faults[*it], fault));
                    if alike().next() != Some(position)
                        && !matches!(action, FaultAction::AtPhase(..))
                        || alike().any(|it| self.has_struck(&path_of(it), &faults[it].action))
                    {
                        continue;
                    }
                    match is_due {
                        true => had_no_effect(action),
                        false => "the run had ended before its time",
                    }
                }
            };
            found.push(format!("{}: {reason}", name(fault, origin)));
        }
        found
    }

    fn has_struck(&self, path: &[usize], action: &FaultAction) -> bool {
        let Some((at_ns, has_effect)) = self.ledger.get(path) else {
            return false;
        };
        let mut later = self.applied.iter().filter(|done| done.at_ns >= *at_ns);
        match action.innermost() {
            // These only arm a crash. The next one of the node is theirs, unless it was scheduled itself.
            FaultAction::CrashAfterCalls(node, _, crash)
            | FaultAction::CrashAtSync(node, _, _, crash) => later.any(|done| {
                let is_scheduled = |(due_ns, _): &(u64, bool)| *due_ns == done.at_ns;
                done.action == FaultAction::Crash(*node, *crash)
                    && (done.at_ns == *at_ns || !self.ledger.values().any(is_scheduled))
            }),
            FaultAction::RotCopies(_) => {
                later.any(|done| matches!(done.action, FaultAction::RotAt(..)))
            }
            _ => *has_effect,
        }
    }
}

/// How the failure names `fault`, whose time counts from `origin`.
fn name(fault: &TimedFault, origin: &str) -> String {
    let action = fault.action.innermost();
    let (node, what) = match action {
        FaultAction::AtPhase(node, event, nested) if nested.len() > 1 => {
            let first = FaultAction::AtPhase(*node, event.clone(), nested[..1].to_vec());
            let (node, what) = action_words(&first);
            (node, format!("{what}, and {} more", nested.len() - 1))
        }
        _ => action_words(action),
    };
    let (what, at_s) = (format!("{node} {what}"), fault.at_ns as f64 / 1e9);
    format!("{at_s} s {origin}, {}", what.trim_start())
}

/// Every name by which the failure can call `fault` of the safety phase, or a fault that it arms.
pub(crate) fn names_of(fault: &TimedFault) -> Vec<String> {
    let mut names = vec![name(fault, INTO_THE_FAULTS)];
    if let FaultAction::AtPhase(_, event, nested) = &fault.action {
        names.extend(
            nested
                .iter()
                .map(|it| name(it, &format!("into the {event}"))),
        );
    }
    names
}

/// Whether two faults are parts of one: of the same kind, at the same moment.
fn are_one(one: &TimedFault, other: &TimedFault) -> bool {
    let is_same_kind = match (one.action.innermost(), other.action.innermost()) {
        (FaultAction::Down(_, one), FaultAction::Down(_, other)) => one == other,
        (one, other) => discriminant(one) == discriminant(other),
    };
    one.at_ns == other.at_ns && !one.action.is_end() && is_same_kind
}

/// Whether `fault` stops a node only so that its disks can be wiped: the node may be down already.
fn precedes_wipe(fault: &TimedFault, faults: &[TimedFault]) -> bool {
    let is_wiped = |node: NodeIndex| {
        let wipe = FaultAction::WipeDisk(node);
        (faults.iter()).any(|it| it.at_ns == fault.at_ns + 1 && *it.action.innermost() == wipe)
    };
    matches!(fault.action.innermost(), FaultAction::Down(node, _) if is_wiped(*node))
}

fn never_began(event: &str) -> &'static str {
    match event {
        REBUILD => {
            "no rebuild began before the faults ended; one needs a node with copies that is down \
             for `rebuild-after`, a quorum, and a node to copy to (a `rack-aware` disk has copies \
             in only one site)"
        }
        _ => "that did not begin before the faults ended",
    }
}

fn had_no_effect(action: &FaultAction) -> &'static str {
    match action {
        FaultAction::Crash(..) | FaultAction::Down(..) | FaultAction::Pause(_) => {
            "the node was down already"
        }
        FaultAction::CrashAfterCalls(..) | FaultAction::CrashAtSync(..) => {
            "the node never made that call"
        }
        FaultAction::WipeDisk(_) | FaultAction::SwapDisks(..) => "that needs a node that is down",
        _ => "it had no effect",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::{Crash, FaultNumber};

    const SECOND_NS: u64 = 1_000_000_000;

    fn at(seconds: u64, action: FaultAction) -> TimedFault {
        let at_ns = seconds * SECOND_NS;
        TimedFault { at_ns, action }
    }

    fn power(node: u16) -> FaultAction {
        FaultAction::Crash(NodeIndex(node), Crash::POWER)
    }

    /// `due` has the paths within `faults` that came due, and whether each had an effect.
    fn unstruck(faults: &[TimedFault], due: &[(&[usize], bool)], applied: &[TimedFault]) -> String {
        let entry = |(path, has_effect): &(&[usize], bool)| {
            (
                [SAFETY, path].concat(),
                (faults[path[0]].at_ns, *has_effect),
            )
        };
        let evidence = Evidence {
            ledger: due.iter().map(entry).collect(),
            applied,
            ..Evidence::default()
        };
        let mut plan = Plan::plain();
        plan.faults = faults.to_vec();
        evidence.unstruck(&Script::from(plan)).join("\n")
    }

    #[test]
    fn a_late_fault_is_named_and_a_late_end_is_not() {
        let faults = [at(30, power(2)), at(31, FaultAction::Restart(NodeIndex(2)))];
        assert_eq!(
            unstruck(&faults, &[], &[]),
            "30 s into the faults, #2 loses power: the run had ended before its time"
        );
        assert_eq!(unstruck(&faults, &[(&[0], true)], &[]), "");
    }

    #[test]
    fn a_fault_of_several_nodes_has_struck_if_it_struck_one() {
        let faults = [at(1, power(1)), at(1, power(2))];
        assert_eq!(unstruck(&faults, &[(&[0], false), (&[1], true)], &[]), "");
        assert_eq!(
            unstruck(&faults, &[(&[0], false), (&[1], false)], &[]),
            "1 s into the faults, #1 loses power: the node was down already"
        );
    }

    #[test]
    fn a_node_that_is_down_already_can_be_wiped() {
        let down = Box::new(FaultAction::Down(NodeIndex(1), Crash::POWER));
        let mut faults = [
            at(1, FaultAction::Begin(FaultNumber(1), down)),
            at(1, FaultAction::WipeDisk(NodeIndex(1))),
        ];
        faults[1].at_ns += 1;
        assert_eq!(unstruck(&faults, &[(&[0], false), (&[1], true)], &[]), "");
    }

    #[test]
    fn each_waiting_fault_needs_its_own_event() {
        let waits =
            |node| FaultAction::AtPhase(NodeIndex(node), "repair".into(), vec![at(0, power(2))]);
        let faults = [at(0, waits(0)), at(0, waits(1))];
        let armed: [(&[usize], bool); 2] = [(&[0], true), (&[1], true)];
        let first = [&armed[..], &[(&[0, 0], true)]].concat();
        let text = unstruck(&faults, &first, &[]);
        assert!(
            text.starts_with("0 s into the faults, #1 when its next repair"),
            "{text}"
        );
        assert!(text.ends_with("did not begin before the faults ended") && !text.contains('\n'));
        let both = [&first[..], &[(&[1, 0], false)]].concat();
        assert_eq!(
            unstruck(&faults, &both, &[]),
            "0 s into the repair, #2 loses power: the node was down already"
        );
    }

    #[test]
    fn an_armed_crash_has_struck_only_when_the_node_has_crashed() {
        let faults = [at(
            1,
            FaultAction::CrashAfterCalls(NodeIndex(2), 9, Crash::POWER),
        )];
        assert!(unstruck(&faults, &[(&[0], true)], &[]).ends_with("never made that call"));
        assert_eq!(unstruck(&faults, &[(&[0], true)], &[at(2, power(2))]), "");
    }

    #[test]
    fn only_a_plan_that_says_so_fails() {
        let (mut plan, unstruck) = (Plan::plain(), ["a late one".to_owned()]);
        assert_eq!(check(&plan, &unstruck), Ok(()));
        plan.must_strike = true;
        assert_eq!(check(&plan, &unstruck).unwrap_err().oracle, UNSTRUCK);
        assert_eq!(check(&plan, &[]), Ok(()));
    }
}
