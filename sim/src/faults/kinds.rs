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
pub(crate) enum SingleFault {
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
pub(super) const HARMLESS: [SingleFault; 17] = [
    SingleFault::Kill,
    SingleFault::PowerLoss,
    SingleFault::Pause,
    SingleFault::Cut,
    SingleFault::SlowLinks,
    // Four columns of the table.
    SingleFault::BadLinks,
    SingleFault::BadLinks,
    SingleFault::BadLinks,
    SingleFault::Reset,
    SingleFault::HalfOpen,
    SingleFault::SlowDisk,
    SingleFault::StuckDisk,
    SingleFault::FullDisk,
    SingleFault::LostDisk,
    SingleFault::WriteErrors,
    SingleFault::ReadErrors,
    SingleFault::Clock,
];
/// What may: a victim's.
pub(super) const DAMAGING: [SingleFault; 4] = [
    SingleFault::Rot,
    SingleFault::LostBlobs,
    SingleFault::LostJournal,
    SingleFault::LostJournal,
];

/// What a fault at `node` is, from the beginning of a phase on; `deep` has rot reach its journal.
pub(crate) fn strike(
    random: &mut Random,
    ground: Ground,
    numbers: &mut Numbers,
    (fault_kind, deep): (SingleFault, bool),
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
        SingleFault::Kill => vec![timed(at_ns, FaultAction::Crash(node, Crash::KILL))],
        SingleFault::PowerLoss => vec![timed(at_ns, FaultAction::Crash(node, Crash::POWER))],
        SingleFault::Pause => numbers
            .standing(at_ns, until_ns, FaultAction::Pause(node))
            .to_vec(),
        SingleFault::Cut | SingleFault::SlowLinks | SingleFault::BadLinks => {
            let ops = link_ops(node, &others, link_rules(random, fault_kind)).into_iter();
            ops.flat_map(|op| numbers.standing(at_ns, until_ns, op))
                .collect()
        }
        SingleFault::Reset | SingleFault::HalfOpen => {
            let broken = |other: &NodeIndex| match fault_kind {
                SingleFault::Reset => FaultAction::BreakConnections(node, *other),
                _ => FaultAction::HalfOpen(node, *other),
            };
            others
                .iter()
                .map(|other| timed(at_ns, broken(other)))
                .collect()
        }
        SingleFault::Clock => {
            let drift = i32::try_from(random.below(198_000)).expect("small") - 99_000;
            let step = i64::try_from(random.below(7_200_000)).expect("small") - 3_600_000;
            vec![
                timed(at_ns, FaultAction::Drift(node, drift)),
                timed(at_ns, FaultAction::StepWall(node, step)),
            ]
        }
        SingleFault::Rot => {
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
        SingleFault::Pause
            | SingleFault::Cut
            | SingleFault::SlowLinks
            | SingleFault::BadLinks
            | SingleFault::Clock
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

fn link_rules(random: &mut Random, fault_kind: SingleFault) -> LinkRules {
    match fault_kind {
        SingleFault::Cut => [CUT, CLOGGED][random.index(2)],
        SingleFault::SlowLinks => LinkRules {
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

fn disk_rules(fault_kind: SingleFault) -> DiskFaults {
    let mut rules = DiskFaults::default();
    match fault_kind {
        SingleFault::SlowDisk => rules.slow_factor = 50,
        SingleFault::StuckDisk => rules.stuck = true,
        SingleFault::FullDisk => rules.capacity_bytes = Some(1),
        SingleFault::WriteErrors => {
            rules.write_error_ppm = 500_000;
            rules.sync_error_ppm = 500_000;
        }
        SingleFault::LostDisk => rules.lost = true,
        SingleFault::ReadErrors => {
            rules.read_error_ppm = 200_000;
            rules.flip_on_read_ppm = 400_000;
            rules.area = DiskArea::Extents;
        }
        SingleFault::LostBlobs => {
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
