//! Single faults: one kind of fault each, all of those that the table of coverage has, as they fall when a
//! node begins a phase.
//!
//! Invariant: only what [`DAMAGING`] lists may damage a disk.

use hedgerow_env::Random;

use super::disks;
use super::nemesis::{CLOGGED, CUT, Numbers};
use crate::plan::ground::Ground;
use crate::world::{Crash, DiskArea, DiskFaults, FaultAction, LinkRules, NodeIndex, TimedFault};

/// A fault falls so long after the phase began, at most: most phases are over soon.
const DELAYS_NS: [u64; 5] = [1, 1, 2_000, 50_000, 1_000_000];

/// What comes when the phase does: together they are every kind of fault that the table has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FaultKind {
    Kill,
    PowerLoss,
    Pause,
    Cut,
    SlowLinks,
    BadLinks,
    Reset,
    HalfOpen,
    SlowDisk,
    StuckDisk,
    FullDisk,
    WriteErrors,
    ReadErrors,
    Clock,
    /// The disk is gone for a while, and then back with what it held.
    LostDisk,
    /// A bit rots; a victim's.
    Rot,
    /// Writes of blobs get lost, and reads of them are wrong; a victim's.
    LostBlobs,
    /// The same of the journal, which every phase writes to; a victim's.
    LostJournal,
}

/// What damages no disk.
pub(super) const HARMLESS: [FaultKind; 17] = [
    FaultKind::Kill,
    FaultKind::PowerLoss,
    FaultKind::Pause,
    FaultKind::Cut,
    FaultKind::SlowLinks,
    // Four columns of the table.
    FaultKind::BadLinks,
    FaultKind::BadLinks,
    FaultKind::BadLinks,
    FaultKind::Reset,
    FaultKind::HalfOpen,
    FaultKind::SlowDisk,
    FaultKind::StuckDisk,
    FaultKind::FullDisk,
    FaultKind::LostDisk,
    FaultKind::WriteErrors,
    FaultKind::ReadErrors,
    FaultKind::Clock,
];
/// What may: a victim's.
pub(super) const DAMAGING: [FaultKind; 4] = [
    FaultKind::Rot,
    FaultKind::LostBlobs,
    FaultKind::LostJournal,
    FaultKind::LostJournal,
];

/// What a fault at `node` is, from the beginning of a phase on; `deep` has rot reach its journal.
pub(crate) fn strike(
    random: &mut Random,
    ground: Ground,
    numbers: &mut Numbers,
    (fault_kind, deep): (FaultKind, bool),
    node: NodeIndex,
) -> Vec<TimedFault> {
    let delay_ns = DELAYS_NS[random.index(DELAYS_NS.len())];
    let at_ns = random.below(delay_ns);
    let until_ns = at_ns + 1_000_000 * (20 + random.below(1_500));
    let timed = |at_ns, action| TimedFault { at_ns, action };
    let others: Vec<NodeIndex> = (0..ground.nodes)
        .map(NodeIndex)
        .filter(|other| *other != node)
        .collect();
    let mut faults = match fault_kind {
        FaultKind::Kill => vec![timed(at_ns, FaultAction::Crash(node, Crash::KILL))],
        FaultKind::PowerLoss => vec![timed(at_ns, FaultAction::Crash(node, Crash::POWER))],
        FaultKind::Pause => numbers
            .standing(at_ns, until_ns, FaultAction::Pause(node))
            .to_vec(),
        FaultKind::Cut | FaultKind::SlowLinks | FaultKind::BadLinks => {
            let ops = link_ops(node, &others, link_rules(random, fault_kind)).into_iter();
            ops.flat_map(|op| numbers.standing(at_ns, until_ns, op))
                .collect()
        }
        FaultKind::Reset | FaultKind::HalfOpen => {
            let broken = |other: &NodeIndex| match fault_kind {
                FaultKind::Reset => FaultAction::BreakConnections(node, *other),
                _ => FaultAction::HalfOpen(node, *other),
            };
            others
                .iter()
                .map(|other| timed(at_ns, broken(other)))
                .collect()
        }
        FaultKind::Clock => {
            let drift = i32::try_from(random.below(198_000)).expect("small") - 99_000;
            let step = i64::try_from(random.below(7_200_000)).expect("small") - 3_600_000;
            vec![
                timed(at_ns, FaultAction::Drift(node, drift)),
                timed(at_ns, FaultAction::StepWall(node, step)),
            ]
        }
        FaultKind::Rot => {
            let deep = deep && random.chance(1, 2);
            let area = [DiskArea::Extents, DiskArea::Journal][usize::from(deep)];
            let choice = random.bits();
            vec![timed(at_ns, disks::spoil(node, area, choice))]
        }
        _ => {
            let op = FaultAction::Disk(node, disk_rules(fault_kind));
            numbers.standing(at_ns, until_ns, op).to_vec()
        }
    };
    let may_be_down = !matches!(
        fault_kind,
        FaultKind::Pause
            | FaultKind::Cut
            | FaultKind::SlowLinks
            | FaultKind::BadLinks
            | FaultKind::Clock
    );
    if may_be_down {
        faults.push(timed(until_ns + 1_000_000, FaultAction::Restart(node)));
    }
    faults
}

/// All links of a node, both ways.
fn link_ops(node: NodeIndex, others: &[NodeIndex], rules: LinkRules) -> Vec<FaultAction> {
    let ends = others
        .iter()
        .flat_map(|other| [(node, *other), (*other, node)]);
    ends.map(|(from, to)| FaultAction::Link(from, to, rules))
        .collect()
}

fn link_rules(random: &mut Random, fault_kind: FaultKind) -> LinkRules {
    match fault_kind {
        FaultKind::Cut => [CUT, CLOGGED][random.index(2)],
        FaultKind::SlowLinks => LinkRules {
            delay_ns: 40_000_000,
            jitter_ns: 10_000_000,
            ..LinkRules::default()
        },
        _ => LinkRules {
            loss_ppm: 250_000,
            duplicate_ppm: 400_000,
            reorder_ppm: 400_000,
            reorder_ns: 20_000_000,
            corrupt_ppm: 250_000,
            ..LinkRules::default()
        },
    }
}

fn disk_rules(fault_kind: FaultKind) -> DiskFaults {
    let mut rules = DiskFaults::default();
    match fault_kind {
        FaultKind::SlowDisk => rules.slow_factor = 50,
        FaultKind::StuckDisk => rules.stuck = true,
        FaultKind::FullDisk => rules.capacity_bytes = Some(1),
        FaultKind::WriteErrors => {
            rules.write_error_ppm = 500_000;
            rules.sync_error_ppm = 500_000;
        }
        FaultKind::LostDisk => rules.lost = true,
        FaultKind::ReadErrors => {
            rules.read_error_ppm = 200_000;
            rules.flip_on_read_ppm = 400_000;
            rules.area = DiskArea::Extents;
        }
        FaultKind::LostBlobs => {
            rules.phantom_write_ppm = 300_000;
            rules.misdirected_write_ppm = 300_000;
            rules.stale_read_ppm = 300_000;
            rules.misdirected_read_ppm = 300_000;
            rules.area = DiskArea::Extents;
        }
        _ => {
            rules.phantom_write_ppm = 200_000;
            rules.misdirected_write_ppm = 200_000;
            rules.stale_read_ppm = 200_000;
            rules.misdirected_read_ppm = 200_000;
            rules.area = DiskArea::Journal;
        }
    }
    rules
}
