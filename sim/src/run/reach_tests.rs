//! Tests on plans alone: the default draw reaches every class, and has several of what users have several of.

use std::collections::BTreeSet;

use hedgerow_node::BackgroundKnobs;
use hedgerow_protocol::Encryption;

use crate::faults::nemesis::Numbers;
use crate::oracles::availability;
use crate::plan::survival::{Survival, with_nested};
use crate::plan::{
    Class, OperatorAction, OperatorOp, Plan, Release, Script, Tiers, Tunables, nanoseconds,
};
use crate::world::{DiskArea, DiskFaults, FaultAction, FaultNumber, NodeIndex, SyncMode};

const SEEDS: u64 = 1_000;
/// The rarest classes are kinds of damage, of which a seed can have only one.
const SEEDS_OF_A_CLASS_MIN: usize = 10;

fn plans() -> Vec<Plan> {
    (0..SEEDS).map(crate::run::draw).collect()
}

fn strikes(plan: &Plan, is_it: impl Fn(&FaultAction) -> bool) -> bool {
    let mut faults = with_nested(&plan.faults).into_iter();
    faults.any(|fault| is_it(fault.action.innermost()))
}

fn has_disk_rules(plan: &Plan, are_they: impl Fn(&DiskFaults) -> bool) -> bool {
    strikes(
        plan,
        |it| matches!(it, FaultAction::Disk(_, rules) if are_they(rules)),
    )
}

fn rots(plan: &Plan, area: DiskArea) -> bool {
    let is_rot = |it: &FaultAction| matches!(it, FaultAction::RotIn(_, at, _) if *at == area);
    strikes(plan, is_rot)
}

fn loses(plan: &Plan, area: DiskArea) -> bool {
    has_disk_rules(plan, |it| it.phantom_write_ppm > 0 && it.area == area)
}

fn operations(plan: &Plan, is_it: impl Fn(&OperatorOp) -> bool) -> usize {
    plan.operators.iter().filter(|it| is_it(&it.deed)).count()
}

fn has_lull(plan: &Plan) -> bool {
    let times = BTreeSet::from_iter(plan.faults.iter().map(|fault| fault.at_ns));
    let mut pairs = times.iter().zip(times.iter().skip(1));
    pairs.any(|(one, next)| next - one > nanoseconds(availability::TIMEOUT))
}

fn has_odd_paces(tunables: Tunables) -> bool {
    let mut paces = tunables.paces;
    // Large blobs change this one too.
    paces.journal_segment_pages = BackgroundKnobs::USUAL.journal_segment_pages;
    paces != BackgroundKnobs::USUAL
}

/// It has no wildcard arm, so that a new class has to say how a plan shows it.
fn has(plan: &Plan, class: Class) -> bool {
    use FaultAction as Fault;
    let does = |is_it: fn(&OperatorOp) -> bool| operations(plan, is_it) > 0;
    let is_tuned = |is_it: fn(Tunables) -> bool| plan.tunables.is_some_and(is_it);
    match class {
        Class::Recover => plan.disaster.is_some(),
        Class::Mirror => plan.mirror.is_some(),
        Class::Rot => plan.rot.is_some(),
        Class::FullRebuild => plan.full_rebuild.is_some(),
        _ if !plan.has_usual_workloads() => false,
        Class::RottenJournal => rots(plan, DiskArea::Journal),
        Class::RottenPages => rots(plan, DiskArea::Pages),
        Class::RottenSuperblock => rots(plan, DiskArea::Superblock),
        Class::LostJournal => loses(plan, DiskArea::Journal),
        Class::LostPages => loses(plan, DiskArea::Pages),
        Class::LostSuperblock => loses(plan, DiskArea::Superblock),
        Class::OldState => strikes(plan, |it| matches!(it, Fault::RestoreFiles(..))),
        Class::MisplacedWrites => has_disk_rules(plan, |it| it.misplaced_write_ppm > 0),
        Class::LyingSyncs => has_disk_rules(plan, |it| it.sync == SyncMode::FailThenLie),
        Class::LostDisk => has_disk_rules(plan, |it| it.lost),
        Class::WipedDisk => strikes(plan, |it| matches!(it, Fault::WipeDisk(_))),
        Class::OldImage => strikes(plan, |it| matches!(it, Fault::RestoreImage(_))),
        Class::SwappedDisks => strikes(plan, |it| matches!(it, Fault::SwapDisks(..))),
        Class::ScatteredRot => strikes(plan, |it| matches!(it, Fault::RotCopies(_))),
        Class::CrashLoops => strikes(plan, |it| matches!(it, Fault::CrashLoop(..))),
        Class::Phases => (plan.faults.iter()).any(|it| matches!(it.action, Fault::AtPhase(..))),
        Class::Places => (plan.faults.iter()).any(|it| it.action == Fault::End(first_of_places())),
        Class::ClientLinks => strikes(plan, |it| {
            matches!(it, Fault::HalfOpen(NodeIndex::INITIATORS, _))
        }),
        Class::Beyond => !Survival::of(&Script::from(plan.clone())).is_survivable(),
        Class::Lulls => has_lull(plan),
        Class::Operators => does(|it| matches!(it, OperatorOp::Resize { disk: 0, .. })),
        Class::Settings => does(|it| matches!(it, OperatorOp::Configure(_))),
        Class::PolicyChanges => does(|it| matches!(it, OperatorOp::SetPolicy(_))),
        Class::Maintenance => does(|it| matches!(it, OperatorOp::Maintenance { .. })),
        Class::Shapes => plan.racks != 3,
        Class::Extremes => is_tuned(|it| it.heartbeat_ms != Tunables::USUAL.heartbeat_ms),
        Class::BackgroundKnobs => is_tuned(has_odd_paces),
        Class::Specialists => !plan.specialists.is_empty(),
        Class::Additions => !plan.additions.is_empty(),
        Class::SeveralDisks => plan.pools > 1,
        Class::Outage => plan.outage.is_some(),
        Class::RollingUpgrade => plan.release != Release::Newest,
        Class::Migration => plan.formed_at_level.is_some(),
        Class::LargeIo => plan.large_io,
        Class::Nbd => plan.nbd,
        Class::PermanentLoss => !plan.losses.is_empty(),
        Class::Management => plan.management,
        Class::Snapshots => plan.snapshots,
        Class::Objects => plan.objects,
        Class::EncryptedObjects => plan.encrypted_objects,
        Class::Events => plan.events,
        Class::Services => plan.policy.deduplication,
        Class::Tiers => plan.tiers != Tiers::default(),
        Class::Files => plan.files,
        Class::Clustered => plan.clustered,
        Class::Pair => plan.pair,
        Class::Nvme => plan.nvme,
        Class::Imports => plan.imports,
        Class::SmallLimits => !plan.knobs.is_empty(),
        Class::Bursts => plan.bursts,
        Class::Aged => plan.aged.is_some(),
        Class::Incidents => plan.incidents.is_some(),
        Class::WriteLog => plan.tuning.is_some_and(|it| it.parallel_commits),
        Class::Erasure => plan.has_erasure(),
        Class::LateWrites => plan.late_writes,
        Class::Trash => plan.trash,
    }
}

fn first_of_places() -> FaultNumber {
    let mut numbers = Numbers::PLACES;
    numbers.next()
}

#[test]
fn the_default_draw_reaches_every_class() {
    let plans = plans();
    let count = |class| plans.iter().filter(|plan| has(plan, class)).count();
    let counts = Class::ALL.iter().map(|it| (it.name(), count(*it)));
    let rare = Vec::from_iter(counts.filter(|(_, count)| *count < SEEDS_OF_A_CLASS_MIN));
    assert!(rare.is_empty(), "of {SEEDS} seeds: {rare:?}");
}

fn codes_compressed(plan: &Plan) -> bool {
    plan.has_erasure() && plan.policy.compression
}

fn has_shards(plan: &Plan) -> bool {
    plan.shards > 1
}

fn drains_pool(deed: &OperatorOp) -> bool {
    matches!(deed, OperatorOp::DrainPool { .. })
}

type Test = fn(&Plan) -> bool;

/// Each with the least number of seeds that must have it.
const COMBINATIONS: [(&str, usize, Test); 10] = [
    ("coded and compressed", 130, codes_compressed),
    ("coded, compressed and large", 35, |plan| {
        codes_compressed(plan) && plan.large_io
    }),
    ("coded, compressed and encrypted", 25, |plan| {
        codes_compressed(plan) && plan.policy.encryption != Encryption::None
    }),
    ("pools of several shards are retired", 120, |plan| {
        plan.retires_pools() && has_shards(plan)
    }),
    (
        "a pool of several shards drains in the faults",
        15,
        |plan| operations(plan, drains_pool) > 0 && has_shards(plan),
    ),
    ("two pools drain in the faults", 8, |plan| {
        operations(plan, drains_pool) > 1
    }),
    ("two nodes drain", 15, |plan| {
        operations(plan, |it| matches!(it, OperatorOp::Drain { .. })) > 1
    }),
    ("snapshots of blobs of several units", 45, |plan| {
        plan.snapshots && plan.large_io
    }),
    ("many containers", 50, |plan| plan.containers > 4),
    ("many disks", 30, |plan| {
        let created = plan.operators.iter().filter_map(OperatorAction::creates);
        created.count() > 2
    }),
];

#[test]
fn the_default_draw_reaches_the_combinations_that_users_have() {
    let mut plans = plans();
    plans.retain(Plan::has_usual_workloads);
    let counts = COMBINATIONS
        .map(|(name, least, has)| (name, least, plans.iter().filter(|it| has(it)).count()));
    let is_met = counts.iter().all(|(_, least, count)| count >= least);
    assert!(is_met, "needed and drawn: {counts:?}");
}
