//! Steering: of several seeds a sweep runs the one that aims at what has been struck least so far.
//!
//! A plan's faults that wait for a phase tell, before it runs, which cells of the table of coverage it aims at.
//! A cell counts the less the more runs have hit it or have aimed at it in vain.
//! Invariant: steering chooses among seeds and changes none: each that it chose repeats by its number alone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use hedgerow_env::Phase;
use hedgerow_sim::coverage;
use hedgerow_sim::plan::Plan;
use hedgerow_sim::world::{
    Coverage, Crash, DiskFaults, FaultAction, FaultKind, LinkRules, LinkState, SyncMode,
};

/// Of so many seeds one is run.
pub(super) const CHOICE: u64 = 16;

type Cell = (FaultKind, Phase);

/// How many runs of a sweep hit each cell, or aimed at it.
#[derive(Debug, Default)]
pub(super) struct Steering(Mutex<BTreeMap<Cell, u32>>);

impl Steering {
    /// The first of the seeds whose plan promises most.
    pub(super) fn choose(&self, plans: impl Iterator<Item = (u64, Plan)>) -> Option<u64> {
        let mut runs = self.0.lock().expect("no panic under this lock");
        let mut best: Option<(f64, u64, BTreeSet<Cell>)> = None;
        for (seed, plan) in plans {
            let aims = aims(&plan);
            let promise = aims.iter().map(|cell| {
                let runs = runs.get(cell).copied().unwrap_or_default();
                1.0 / f64::from(1 + runs).powi(2)
            });
            let promise: f64 = promise.sum();
            if best.as_ref().is_none_or(|(most, ..)| promise > *most) {
                best = Some((promise, seed, aims));
            }
        }
        let (_, seed, aims) = best?;
        for cell in aims {
            *runs.entry(cell).or_default() += 1;
        }
        Some(seed)
    }

    /// Takes a run's line of coverage in.
    pub(super) fn learn(&self, line: &str) {
        let mut hit = Coverage::new();
        coverage::add_line(&mut hit, line);
        let mut runs = self.0.lock().expect("no panic under this lock");
        for cell in hit.into_keys() {
            *runs.entry(cell).or_default() += 1;
        }
    }
}

/// The cells that a plan aims at.
fn aims(plan: &Plan) -> BTreeSet<Cell> {
    let mut aims = BTreeSet::new();
    for fault in &plan.faults {
        let FaultAction::AtPhase(_, name, then) = fault.action.innermost() else {
            continue;
        };
        let Some(phase) = Phase::ALL.iter().find(|phase| phase.name() == name) else {
            continue;
        };
        let kinds = then
            .iter()
            .flat_map(|fault| kinds(fault.action.innermost()));
        aims.extend(kinds.map(|kind| (kind, *phase)));
    }
    aims
}

/// What the table of coverage calls an action.
fn kinds(op: &FaultAction) -> Vec<FaultKind> {
    match op {
        FaultAction::Crash(_, crash)
        | FaultAction::CrashAfterCalls(_, _, crash)
        | FaultAction::CrashAtSync(_, _, _, crash) => vec![crash_kind(*crash)],
        FaultAction::CrashLoop(_, rule) => vec![crash_kind(rule.crash)],
        FaultAction::Pause(_) => vec![FaultKind::Pause],
        FaultAction::Link(_, _, rules) => link_kinds(rules),
        FaultAction::Partition(_) => vec![FaultKind::Cut],
        FaultAction::BreakConnections(..) => vec![FaultKind::Reset],
        FaultAction::HalfOpen(..) => vec![FaultKind::HalfOpen],
        FaultAction::Disk(_, rules) => disk_kinds(rules),
        FaultAction::Rot(..)
        | FaultAction::RotIn(..)
        | FaultAction::RotSettled(..)
        | FaultAction::Unreadable(..)
        | FaultAction::UnreadableEnd(_)
        | FaultAction::RotCopies(_) => vec![FaultKind::Rot],
        FaultAction::Drift(..) => vec![FaultKind::Drift],
        FaultAction::StepWall(..) => vec![FaultKind::WallStep],
        _ => Vec::new(),
    }
}

fn crash_kind(crash: Crash) -> FaultKind {
    match crash.power_loss {
        true => FaultKind::PowerLoss,
        false => FaultKind::Kill,
    }
}

fn link_kinds(rules: &LinkRules) -> Vec<FaultKind> {
    let kinds = [
        (rules.state != LinkState::Open, FaultKind::Cut),
        (rules.delay_ns + rules.jitter_ns > 0, FaultKind::SlowLink),
        (rules.loss_ppm > 0, FaultKind::Lost),
        (rules.duplicate_ppm > 0, FaultKind::Doubled),
        (rules.reorder_ppm > 0, FaultKind::Late),
        (rules.corrupt_ppm > 0, FaultKind::Corrupted),
    ];
    named(&kinds)
}

fn disk_kinds(rules: &DiskFaults) -> Vec<FaultKind> {
    let any = |rates: &[u32]| rates.iter().any(|rate| *rate > 0);
    let (read, write, sync) = (
        rules.read_error_ppm,
        rules.write_error_ppm,
        rules.sync_error_ppm,
    );
    let fails = rules.sync == SyncMode::Fail;
    let lies = matches!(rules.sync, SyncMode::Lie | SyncMode::FailThenLie);
    let astray = [rules.misdirected_write_ppm, rules.misplaced_write_ppm];
    let misread = [
        rules.stale_read_ppm,
        rules.misdirected_read_ppm,
        rules.flip_on_read_ppm,
    ];
    let kinds = [
        (rules.slow_factor > 1, FaultKind::SlowDisk),
        (rules.stuck, FaultKind::StuckDisk),
        (rules.capacity_bytes.is_some(), FaultKind::FullDisk),
        (fails || any(&[read, write, sync]), FaultKind::IoError),
        (lies || rules.phantom_write_ppm > 0, FaultKind::Phantom),
        (any(&astray), FaultKind::Misdirected),
        (any(&misread), FaultKind::BadRead),
        (rules.lost, FaultKind::LostDisk),
    ];
    named(&kinds)
}

/// The kinds that apply.
fn named(kinds: &[(bool, FaultKind)]) -> Vec<FaultKind> {
    let applying = kinds.iter().filter(|(applies, _)| *applies);
    applying.map(|(_, kind)| *kind).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    use hedgerow_sim::world::{NodeIndex, TimedFault};

    fn plan(kill_at: &[Phase]) -> Plan {
        let mut plan = Plan::plain();
        let timed = |action| TimedFault { at_ns: 0, action };
        let kill = || vec![timed(FaultAction::Crash(NodeIndex(0), Crash::KILL))];
        let waiting = kill_at
            .iter()
            .map(|phase| FaultAction::AtPhase(NodeIndex(0), phase.name().to_owned(), kill()));
        plan.faults = waiting.map(timed).collect();
        plan
    }

    #[test]
    fn what_no_run_has_hit_or_aimed_at_comes_first() {
        let steering = Steering::default();
        let seeds = || {
            let plans = [
                plan(&[]),
                plan(&[Phase::Store]),
                plan(&[Phase::Recovery]),
                plan(&[Phase::Scrub]),
            ];
            (0..).zip(plans)
        };
        let store = Coverage::from([((FaultKind::Kill, Phase::Store), 40)]);
        steering.learn(&coverage::line(&store));
        assert_eq!(steering.choose(seeds()), Some(2), "the first that is new");
        assert_eq!(steering.choose(seeds()), Some(3), "2 has had its turn");
        assert_eq!(steering.choose(seeds()), Some(1), "all are equal now");
        assert_eq!(steering.choose(seeds().take(0)), None);
    }

    #[test]
    fn every_kind_of_fault_can_be_aimed_at() {
        let mut aimed = BTreeSet::new();
        for seed in 0..400 {
            aimed.extend(
                aims(&hedgerow_sim::run::draw_with(seed, &[]))
                    .into_iter()
                    .map(|(kind, _)| kind),
            );
        }
        let missing: Vec<_> = FaultKind::ALL
            .iter()
            .filter(|kind| !aimed.contains(kind))
            .collect();
        assert!(missing.is_empty(), "{missing:?}");
    }
}
