//! Whether what has struck the disks may cost data: the line between faults in spite of which all
//! must hold, and faults after which the system may stop but must never be wrong.
//!
//! A node whose disk may have lost or changed something that was durable is *damaged*, and counts as
//! that to the end of the run, whatever is repaired meanwhile: nobody can see a rotten sector that
//! was not read yet. The faults are *survivable* while the damaged nodes are
//! - fewer than W, so that every acknowledged write has a copy on another node,
//! - no more than the m of any erasure scheme of the plan, and
//! - as far as they are deeply damaged, a minority of every Raft group, so that every committed entry
//!   and every vote is known elsewhere.
//!
//! Down, slow or silent nodes cost availability only, and only until they are healed: they do not
//! count. A full disk is the same: writes are refused and replicas rest while it lasts, but what was
//! acknowledged stays, nodes live on and start, and all goes on by itself when there is room. Neither do calls that fail or answer wrongly once and leave the medium as it was, where
//! a second look is enough, nor a disk that is gone for a while and comes back with what it held. Nor does
//! [scattered rot](crate::faults::scattered_rot), which spares a whole copy of everything.
//!
//! Damage moves with a disk that is put into another node: disks are counted. Both nodes may speak of it, before and after.
//!
//! What strikes blobs alone costs copies, and no vote, entry or name: such a node is damaged and not *deeply* so.
//!
//! A [permanent loss](super::losses) counts as one damaged node however many it takes, since its
//! victims are picked by what placement must bear. Unlike damage, it stops counting once the
//! oracles have seen it repaired.
//!
//! Invariants: pure; what is struck later never makes the faults so far survivable.

use std::collections::{BTreeMap, BTreeSet};

use super::Plan;
use super::script::Script;
use crate::failure::{Failure, FailureKind};
use crate::world::{
    DiskArea, DiskFault, DiskFaults, DiskIndex, FaultAction, NodeIndex, Strike, SyncMode,
    TimedFault,
};

/// The root begins with as many members, and a group may fall back to them when members retire.
const FEWEST_VOTERS: u16 = 3;

/// How many nodes may be damaged in any way.
#[must_use]
pub(crate) fn budget(replication_factor: u8, nodes: u16) -> usize {
    blob_budget(replication_factor).min(minority(nodes))
}

/// How many nodes may lose blobs: one fewer than a write quorum.
pub(crate) fn blob_budget(replication_factor: u8) -> usize {
    usize::from(replication_factor / 2)
}

/// How many nodes may forget what they knew without a majority of any group among them.
fn minority(nodes: u16) -> usize {
    usize::from((nodes.min(FEWEST_VOTERS) - 1) / 2)
}

/// The nodes damaged so far.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Survival {
    budget: usize,
    minority: usize,
    /// Whose disk a node has, unless it has its own.
    moved: BTreeMap<NodeIndex, NodeIndex>,
    /// Damaged disks, by the nodes that they were born with, and whether deeply.
    disks: BTreeMap<NodeIndex, bool>,
    damaged: BTreeSet<NodeIndex>,
    deeply: BTreeSet<NodeIndex>,
    forgetful: BTreeSet<NodeIndex>,
    misread: BTreeSet<NodeIndex>,
    /// Of one of the two copies of whose superblock a bit has rotten.
    half_named: BTreeSet<NodeIndex>,
    misnamed: BTreeSet<NodeIndex>,
    /// Permanent losses that are not repaired yet.
    losses: usize,
}

impl Survival {
    /// Nothing has struck the plan's cluster yet.
    #[must_use]
    pub(crate) fn new(plan: &Plan) -> Self {
        let parities = plan.erasure.iter().map(|it| usize::from(it.parity()));
        Self {
            budget: parities.fold(blob_budget(plan.fewest_copies()), usize::min),
            minority: minority(plan.founders()),
            moved: BTreeMap::new(),
            disks: BTreeMap::new(),
            damaged: BTreeSet::new(),
            deeply: BTreeSet::new(),
            forgetful: BTreeSet::new(),
            misread: BTreeSet::new(),
            half_named: BTreeSet::new(),
            misnamed: BTreeSet::new(),
            losses: 0,
        }
    }

    /// What all of a script's faults come to.
    #[must_use]
    pub(crate) fn of(script: &Script) -> Self {
        let mut survival = Self::new(&script.plan);
        for TimedFault { action, .. } in script.plan.formation.iter().chain(&script.plan.faults) {
            survival.strikes(action);
        }
        survival.strike_calls(&script.strikes);
        survival
    }

    /// Takes in that single calls of disks are struck.
    pub(crate) fn strike_calls(&mut self, strikes: &[Strike]) {
        strikes.iter().for_each(|strike| self.strikes_call(strike));
    }

    /// Takes in that `action` is done.
    pub(crate) fn strikes(&mut self, action: &FaultAction) {
        if let FaultAction::AtPhase(_, _, faults) = action {
            for fault in faults {
                self.strikes(&fault.action);
            }
            return;
        }
        match action.innermost() {
            FaultAction::Rot(node, _)
            | FaultAction::WipeDisk(node)
            | FaultAction::RestoreImage(node) => self.damage(*node, DiskArea::Everything),
            // The first bit that rots in a superblock leaves one of its two copies whole.
            FaultAction::RotIn(node, DiskArea::Superblock, _) if self.half_named.insert(*node) => {
                self.note(*node, true);
            }
            FaultAction::RotIn(node, area, _)
            | FaultAction::Unreadable(node, area, _)
            | FaultAction::RestoreFiles(node, area) => self.damage(*node, *area),
            FaultAction::RotSettled(node, _) | FaultAction::UnreadableEnd(node) => {
                self.note(*node, true)
            }
            // Another copy is whole, on a disk that is not damaged.
            FaultAction::RotAt(node, ..) => drop(self.misread.insert(*node)),
            FaultAction::SwapDisks(one, other) => {
                self.exchange([*one, *other], action.disk().is_none())
            }
            // What is misplaced destroys something wherever it lands.
            FaultAction::Disk(node, faults) if faults.misplaced_write_ppm > 0 => {
                self.damage(*node, DiskArea::Everything);
            }
            FaultAction::Disk(node, faults) if damages(faults) => self.damage(*node, faults.area),
            FaultAction::Disk(node, faults) if misreads(faults) => {
                self.misread.insert(*node);
            }
            _ => {}
        }
    }

    /// The disk that a node has now is damaged.
    fn note(&mut self, node: NodeIndex, deeply: bool) {
        let disk = self.moved.get(&node).copied().unwrap_or(node);
        *self.disks.entry(disk).or_default() |= deeply;
        self.damaged.insert(node);
        if deeply {
            self.deeply.insert(node);
        }
    }

    /// Two nodes have each other's disks now, all of them or one.
    fn exchange(&mut self, nodes: [NodeIndex; 2], all: bool) {
        let [one, other] = nodes;
        if all {
            let disks = nodes.map(|node| self.moved.get(&node).copied().unwrap_or(node));
            self.moved.extend([(one, disks[1]), (other, disks[0])]);
        }
        let marked = [
            &mut self.damaged,
            &mut self.deeply,
            &mut self.forgetful,
            &mut self.misread,
            &mut self.half_named,
            &mut self.misnamed,
        ];
        for marked in marked {
            if nodes.iter().any(|node| marked.contains(node)) {
                marked.extend(nodes);
            }
        }
    }

    /// Something that was durable in this area may be lost, or changed, with nothing to tell.
    fn damage(&mut self, node: NodeIndex, area: DiskArea) {
        self.note(node, area != DiskArea::Extents);
        if area == DiskArea::Extents {
            return;
        }
        // Votes and logs lie in the journal: what the state lacks is told by them.
        if matches!(area, DiskArea::Pages | DiskArea::PageState) {
            return;
        }
        self.forgetful.insert(node);
        if matches!(area, DiskArea::Everything | DiskArea::Superblock) {
            self.misnamed.insert(node);
        }
    }

    /// Takes in that one call of a disk is struck.
    fn strikes_call(&mut self, strike: &Strike) {
        let Strike::Disk(id, fault) = strike else {
            return;
        };
        let of_blobs = DiskArea::Extents.holds(&id.path);
        let area = match (fault, of_blobs) {
            (DiskFault::Error, _) | (DiskFault::FlipOnRead { .. }, true) => None,
            (DiskFault::Misplace { .. }, _) | (_, false) => Some(DiskArea::Everything),
            (_, true) => Some(DiskArea::Extents),
        };
        let machine = id.disk.split('/').next();
        let number = machine
            .and_then(|name| name.strip_prefix("node-"))
            .and_then(|number| number.parse().ok());
        match (number.map(NodeIndex), area) {
            (Some(node), Some(area)) => self.damage(node, area),
            (Some(node), None) => drop(self.misread.insert(node)),
            (None, _) => {}
        }
    }

    /// Takes in a permanent loss.
    pub(crate) fn lose(&mut self) {
        self.losses += 1;
    }

    /// Takes in that every copy that permanent losses took has been made again.
    pub(crate) fn repair(&mut self) {
        self.losses = 0;
    }

    /// Whether everything must still hold after one more permanent loss.
    #[must_use]
    pub(crate) fn bears_a_loss(&self) -> bool {
        let mut after = self.clone();
        after.lose();
        after.is_survivable()
    }

    /// Whether everything must hold.
    #[must_use]
    pub(crate) fn is_survivable(&self) -> bool {
        self.disks.len() + self.losses <= self.budget && self.spares_groups()
    }

    /// Whether every group must go on, whatever has become of the blobs.
    #[must_use]
    pub(crate) fn spares_groups(&self) -> bool {
        let deeply = self.disks.values().filter(|deeply| **deeply);
        deeply.count() + self.losses <= self.minority
    }

    /// Whether the system may end a run like that. It may stop, and copies may be lost, once the
    /// faults are beyond what is survivable; it may never be wrong, nor break an invariant.
    #[must_use]
    pub(crate) fn excuses(&self, failure: &Failure) -> bool {
        let stops = failure.kind == FailureKind::Liveness
            || ["copies", "fragments"].contains(&failure.oracle);
        // A root whose members forgot what they acknowledged may give away what it gave before.
        let of_root = [
            "leases",
            "operators",
            "quota",
            "tokens",
            "usage",
            "suspension",
            "records",
            "audit",
            "reservations",
            "pair",
            "trash",
        ];
        let forgets = !self.spares_groups() && of_root.contains(&failure.oracle);
        !self.is_survivable() && (stops || forgets)
    }

    /// The damaged nodes.
    #[must_use]
    pub(crate) fn damaged(&self) -> &BTreeSet<NodeIndex> {
        &self.damaged
    }

    /// The damaged nodes that may have lost more than blobs: what stores and metadata replicas know.
    #[must_use]
    pub(crate) fn deeply_damaged(&self) -> &BTreeSet<NodeIndex> {
        &self.deeply
    }

    /// The damaged nodes whose superblocks may be lost, or say what they said before.
    #[must_use]
    pub(crate) fn misnamed(&self) -> &BTreeSet<NodeIndex> {
        &self.misnamed
    }

    /// Nodes whose disks may hold what they should and say something else, or nothing, when they are read.
    #[must_use]
    pub(crate) fn misread(&self) -> &BTreeSet<NodeIndex> {
        &self.misread
    }

    /// The deeply damaged nodes that may not know what they have lost: all but those where only the state of Pages was
    /// struck, or something rotted that had settled in a journal, or its end cannot be read, or one copy of the superblock.
    #[must_use]
    pub(crate) fn forgetful(&self) -> &BTreeSet<NodeIndex> {
        &self.forgetful
    }
}

/// Which disks are lost with all that they held: their nodes come back with empty ones, and what
/// they were members of goes on without them. One that is lost again is named again.
#[must_use]
pub(crate) fn lost_disks(plan: &Plan) -> Vec<(NodeIndex, DiskIndex)> {
    let wiped = with_nested(&plan.faults).into_iter().filter_map(|fault| {
        let only = fault.action.disk();
        match fault.action.innermost() {
            FaultAction::WipeDisk(node) => Some((*node, only)),
            _ => None,
        }
    });
    let disks = |(node, only): (NodeIndex, Option<DiskIndex>)| {
        let all = plan
            .disks()
            .filter(move |disk| only.is_none_or(|only| only == *disk));
        all.map(move |disk| (node, disk))
    };
    wiped.flat_map(disks).collect()
}

/// The faults, each followed by those that it arms for an event.
pub(crate) fn with_nested(faults: &[TimedFault]) -> Vec<&TimedFault> {
    let mut all = Vec::new();
    for fault in faults {
        all.push(fault);
        if let FaultAction::AtPhase(_, _, nested) = fault.action.innermost() {
            all.extend(with_nested(nested));
        }
    }
    all
}

/// Whether anything strikes a disk after which copies may have to be repaired: by damage, or by a
/// look that took it for damage.
#[must_use]
pub(crate) fn touches_copies(script: &Script) -> bool {
    let struck = |strike: &Strike| matches!(strike, Strike::Disk(..));
    !Survival::of(script).damaged().is_empty()
        || script.plan.faults.iter().any(looks_damaged)
        || script.strikes.iter().any(struck)
}

fn looks_damaged(fault: &TimedFault) -> bool {
    match fault.action.innermost() {
        FaultAction::Disk(_, faults) => misreads(faults),
        FaultAction::RotAt(..) | FaultAction::RotCopies(_) => true,
        FaultAction::AtPhase(_, _, faults) => faults.iter().any(looks_damaged),
        _ => false,
    }
}

fn misreads(faults: &DiskFaults) -> bool {
    faults.lost || faults.read_error_ppm + faults.flip_on_read_ppm > 0
}

/// Whether a disk with these faults may lose or change what was durable, or say something else than
/// it holds where that is not asked for again.
fn damages(faults: &DiskFaults) -> bool {
    let lies = matches!(faults.sync, SyncMode::FailThenLie | SyncMode::Lie);
    let flips = faults.flip_on_read_ppm > 0 && faults.area != DiskArea::Extents;
    let wrong = [
        faults.phantom_write_ppm,
        faults.misdirected_write_ppm,
        faults.misplaced_write_ppm,
        faults.stale_read_ppm,
        faults.misdirected_read_ppm,
    ];
    let loses = wrong.into_iter().any(|ppm| ppm > 0);
    lies || flips || loses
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::Crash;

    const A: NodeIndex = NodeIndex(0);
    const B: NodeIndex = NodeIndex(1);

    fn check(replication_factor: u8, actions: &[FaultAction], survivable: bool) {
        let mut plan = Plan::plain();
        plan.nodes = 5;
        plan.policy.replication_factor = replication_factor;
        let mut survival = Survival::new(&plan);
        for action in actions {
            survival.strikes(action);
        }
        assert_eq!(
            survival.is_survivable(),
            survivable,
            "{replication_factor} {actions:?}"
        );
    }

    #[test]
    fn one_damaged_node_is_survived_where_another_holds_all_that_was_acknowledged() {
        let rot = |node| FaultAction::RotIn(node, DiskArea::Extents, 1);
        for (factor, survivable) in [(1, false), (2, true), (3, true), (5, true)] {
            check(factor, &[rot(A), rot(A)], survivable);
        }
        check(3, &[rot(A), FaultAction::WipeDisk(B)], false);
    }

    #[test]
    fn six_copies_survive_three_nodes_that_lose_blobs_of_which_one_forgets() {
        let rot = |node| FaultAction::RotIn(NodeIndex(node), DiskArea::Extents, 1);
        let wipe = FaultAction::WipeDisk;
        check(6, &[wipe(A), rot(1), rot(2)], true);
        check(6, &[rot(0), rot(1), rot(2), rot(3)], false);
        check(6, &[wipe(A), wipe(B)], false);
    }

    #[test]
    fn a_second_loss_is_survivable_only_after_the_repair_of_the_first() {
        let mut plan = Plan::plain();
        (plan.nodes, plan.policy.replication_factor) = (5, 3);
        let mut survival = Survival::new(&plan);
        survival.lose();
        assert!(survival.is_survivable() && !survival.bears_a_loss());
        let mut unrepaired = survival.clone();
        unrepaired.lose();
        assert!(!unrepaired.is_survivable());
        survival.repair();
        survival.lose();
        assert!(survival.is_survivable());
    }

    #[test]
    fn damage_moves_with_the_disk() {
        let rot = |node| FaultAction::RotIn(node, DiskArea::Extents, 1);
        let mut plan = Plan::plain();
        plan.nodes = 5;
        plan.policy.replication_factor = 3;
        let swap = FaultAction::SwapDisks(A, B);
        for (struck, survivable) in [(B, true), (A, false)] {
            let mut survival = Survival::new(&plan);
            for action in [&rot(A), &swap, &rot(struck)] {
                survival.strikes(action);
            }
            assert_eq!(survival.is_survivable(), survivable, "{struck}");
            assert_eq!(survival.damaged(), &BTreeSet::from([A, B]));
        }
        let mut survival = Survival::new(&plan);
        survival.strikes(&swap);
        assert!(survival.damaged().is_empty());
    }

    #[test]
    fn groups_outlive_lost_blobs_and_one_node_that_forgets() {
        let mut plan = Plan::plain();
        plan.nodes = 5;
        let mut survival = Survival::new(&plan);
        for (node, area, spares) in [
            (A, DiskArea::Extents, true),
            (B, DiskArea::Extents, true),
            (A, DiskArea::Pages, true),
            (B, DiskArea::Journal, false),
        ] {
            survival.strikes(&FaultAction::Unreadable(node, area, 1));
            assert_eq!(survival.spares_groups(), spares, "{node} {area:?}");
        }
    }

    #[test]
    fn a_lease_may_be_broken_only_where_the_root_may_have_forgotten_it() {
        let mut plan = Plan::plain();
        plan.nodes = 5;
        for (area, forgets) in [(DiskArea::Extents, false), (DiskArea::Journal, true)] {
            let mut survival = Survival::new(&plan);
            for node in [A, B] {
                survival.strikes(&FaultAction::RotIn(node, area, 1));
            }
            let excuses = |oracle| survival.excuses(&Failure::correctness(oracle, String::new()));
            assert!(excuses("copies") && !excuses("linearizability"));
            assert_eq!([excuses("leases"), excuses("operators")], [forgets; 2]);
        }
    }

    #[test]
    fn a_superblock_outlives_one_bit_that_rots_in_it_and_no_more() {
        let rot = |area| FaultAction::RotIn(A, area, 1);
        let [one, other] = [DiskArea::Superblock, DiskArea::Extents].map(rot);
        let faults = [&one, &other, &FaultAction::RotSettled(A, 1)];
        for (first, second, outlives) in [(0, 2, true), (2, 0, true), (0, 0, false), (1, 0, true)] {
            let mut survival = Survival::new(&Plan::plain());
            survival.strikes(faults[first]);
            survival.strikes(faults[second]);
            assert_eq!(survival.misnamed().is_empty(), outlives);
        }
    }

    #[test]
    fn what_strikes_blobs_or_the_state_alone_makes_nobody_forget() {
        let lost_blobs = DiskFaults {
            phantom_write_ppm: 1,
            area: DiskArea::Extents,
            ..DiskFaults::default()
        };
        let misplaced = DiskFaults {
            misplaced_write_ppm: 1,
            ..lost_blobs
        };
        for (action, deep, forgets) in [
            (FaultAction::RotIn(A, DiskArea::Extents, 1), false, false),
            (FaultAction::Disk(A, lost_blobs), false, false),
            (FaultAction::Disk(A, misplaced), true, true),
            (FaultAction::RotIn(A, DiskArea::Pages, 1), true, false),
            (FaultAction::RotIn(A, DiskArea::Journal, 1), true, true),
            (FaultAction::WipeDisk(A), true, true),
        ] {
            let mut survival = Survival::new(&Plan::plain());
            survival.strikes(&action);
            assert!(survival.damaged().contains(&A));
            assert_eq!(survival.deeply_damaged().contains(&A), deep, "{action:?}");
            assert_eq!(survival.forgetful().contains(&A), forgets, "{action:?}");
        }
    }

    #[test]
    fn what_leaves_the_medium_as_it_was_costs_nothing() {
        let faults = DiskFaults {
            read_error_ppm: 1,
            write_error_ppm: 1,
            sync_error_ppm: 1,
            flip_on_read_ppm: 1,
            area: DiskArea::Extents,
            sync: SyncMode::Fail,
            stuck: true,
            lost: true,
            capacity_bytes: Some(1),
            ..DiskFaults::default()
        };
        let on_all = [A, B].map(|node| FaultAction::Disk(node, faults));
        check(1, &on_all, true);
        check(1, &[FaultAction::Crash(A, Crash::POWER)], true);
    }

    #[test]
    fn a_disk_whose_reads_fail_or_flip_may_look_damaged() {
        for (read_error_ppm, flip_on_read_ppm, looks) in [(1, 0, true), (0, 1, true), (0, 0, false)]
        {
            let faults = DiskFaults {
                read_error_ppm,
                flip_on_read_ppm,
                write_error_ppm: 1,
                area: DiskArea::Extents,
                ..DiskFaults::default()
            };
            let mut survival = Survival::new(&Plan::plain());
            survival.strikes(&FaultAction::Disk(A, faults));
            assert_eq!(survival.misread().contains(&A), looks);
            assert!(survival.damaged().is_empty());
        }
    }

    #[test]
    fn a_disk_that_lies_is_damaged() {
        for faults in [
            DiskFaults {
                sync: SyncMode::FailThenLie,
                ..DiskFaults::default()
            },
            DiskFaults {
                flip_on_read_ppm: 1,
                ..DiskFaults::default()
            },
        ] {
            check(3, &[FaultAction::Disk(A, faults)], true);
            check(
                3,
                &[A, B].map(|node| FaultAction::Disk(node, faults)),
                false,
            );
        }
    }
}
