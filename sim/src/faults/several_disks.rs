//! Nodes with several disks, each with a storage pool of its own: in some seeds, drawn from a stream of
//! its own when all else is drawn.
//!
//! There most of what strikes a node's disks strikes one of them alone. And a disk that holds nothing but
//! data may die for good while its node goes on without it, until an operator puts an empty one in its place.
//!
//! Invariants: a seed whose nodes have one disk has the plan that it would have without this; no node is
//! damaged that was not before, unless one may be; a node whose writes get lost is not ended by what is
//! drawn here (see [`deep_damage`](super::deep_damage)).

use hedgerow_env::Random;

use super::nemesis::Numbers;
use crate::plan::ground::may_lose_writes;
use crate::plan::survival::Survival;
use crate::plan::{Class, MixUp, Plan, Script};
use crate::world::{Crash, DiskArea, DiskFaults, DiskIndex, FaultAction, NodeIndex, TimedFault};

/// Of so many seeds one has nodes with several disks.
const ONE_HAS_SEVERAL_OF: u64 = 4;
/// A disk that dies has been used for so long.
const USED_NS: u64 = 1_000_000_000;
/// Until it is replaced, at most.
const DEAD_MS_MAX: u64 = 8_000;

/// Gives the nodes of a plan several disks, and has one of them struck where all were.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    if !Class::SeveralDisks.is_due(random, ONE_HAS_SEVERAL_OF, wanted) {
        return;
    }
    plan.pools = 2 + u16::from(random.chance(1, 4));
    for fault in plan.formation.iter_mut().chain(&mut plan.faults) {
        narrow(random, plan.pools, &mut fault.action);
    }
    if random.chance(1, 2) {
        let death = draw_death(random, plan);
        add_death(plan, death);
    }
    if plan.nodes > 1 && random.chance(1, 2) {
        plan.mix_up = Some(draw_mix_up(random, plan));
    }
}

/// Any two nodes, and any disk but the first, which says who a node is.
fn draw_mix_up(random: &mut Random, plan: &Plan) -> MixUp {
    let nodes = u64::from(plan.nodes);
    let first = random.below(nodes);
    let second = (first + 1 + random.below(nodes - 1)) % nodes;
    let node = |index| NodeIndex(u16::try_from(index).expect("few nodes"));
    let disk = 1 + random.below(u64::from(plan.pools) - 1);
    MixUp {
        nodes: [node(first), node(second)],
        disk: DiskIndex(u16::try_from(disk).expect("few disks")),
    }
}

/// Has three of four actions that strike all disks of a node strike one.
fn narrow(random: &mut Random, pools: u16, action: &mut FaultAction) {
    match action {
        FaultAction::Begin(_, begun) => return narrow(random, pools, begun),
        FaultAction::AtPhase(.., faults) => {
            for fault in faults {
                narrow(random, pools, &mut fault.action);
            }
            return;
        }
        // Metadata lies on the first disk alone, and a loss of power strikes all.
        FaultAction::Disk(_, rules) if rules.survival.is_some() || is_of_pages(rules.area) => {
            return;
        }
        FaultAction::RotIn(_, area, _) if is_of_pages(*area) => return,
        FaultAction::Disk(_, rules) if *rules == DiskFaults::default() => return,
        FaultAction::Disk(..)
        | FaultAction::Rot(..)
        | FaultAction::RotIn(..)
        | FaultAction::Unreadable(..)
        | FaultAction::UnreadableEnd(_)
        | FaultAction::RotSettled(..)
        | FaultAction::WipeDisk(_) => {}
        _ => return,
    }
    let disk = DiskIndex(u16::try_from(random.below(pools.into())).expect("few disks"));
    if random.chance(3, 4) {
        let op = std::mem::replace(action, FaultAction::HealLinks);
        *action = FaultAction::OnDisk(disk, Box::new(op));
    }
}

fn is_of_pages(area: DiskArea) -> bool {
    matches!(area, DiskArea::Pages | DiskArea::PageState)
}

/// A data disk dies, its node goes on or is started again without it, and then gets an empty one.
fn draw_death(random: &mut Random, plan: &Plan) -> Vec<TimedFault> {
    let end_ns = u64::try_from(plan.safety.as_nanos()).expect("a run is short");
    let survival = Survival::of(&Script::from(plan.clone()));
    let any = NodeIndex(u16::try_from(random.below(plan.founders().into())).expect("few nodes"));
    let node = survival.damaged().first().copied().unwrap_or(any);
    let disk = DiskIndex(1 + u16::try_from(random.below(u64::from(plan.pools) - 1)).expect("few"));
    let at_ns = USED_NS + random.below(end_ns / 2);
    let until_ns = at_ns + 1_000_000 * (200 + random.below(DEAD_MS_MAX));
    let starts_ns = until_ns + 1_000_000 * (50 + random.below(1_500));
    if starts_ns >= end_ns || may_lose_writes(&plan.faults, node) {
        return Vec::new();
    }
    let dead = DiskFaults {
        lost: true,
        ..DiskFaults::default()
    };
    let on_disk = |op| FaultAction::OnDisk(disk, Box::new(op));
    let timed = |at_ns, action| TimedFault { at_ns, action };
    let mut numbers = Numbers::DEATHS;
    let stands = numbers.standing(at_ns, starts_ns, on_disk(FaultAction::Disk(node, dead)));
    let mut faults = Vec::from(stands);
    if random.chance(1, 2) {
        // It starts again without the disk.
        let ends_ns = at_ns + random.below((until_ns - at_ns) / 2);
        let crash = [Crash::KILL, Crash::POWER][random.index(2)];
        faults.extend([
            timed(ends_ns, FaultAction::Crash(node, crash)),
            timed(ends_ns + 50_000_000, FaultAction::Restart(node)),
        ]);
    }
    faults.extend([
        timed(until_ns, FaultAction::Crash(node, Crash::KILL)),
        timed(until_ns + 1, on_disk(FaultAction::WipeDisk(node))),
        timed(starts_ns, FaultAction::Restart(node)),
    ]);
    faults
}

/// Takes in that a disk dies, if that is survived and no other is lost, moved or put back.
fn add_death(plan: &mut Plan, death: Vec<TimedFault>) {
    let replaces = |fault: &TimedFault| {
        matches!(
            fault.action.innermost(),
            FaultAction::WipeDisk(_)
                | FaultAction::RestoreImage(_)
                | FaultAction::RestoreFiles(..)
                | FaultAction::SwapDisks(..)
                | FaultAction::AtPhase(..)
        )
    };
    if death.is_empty() || plan.faults.iter().any(replaces) {
        return;
    }
    let mut with_death = plan.clone();
    with_death.faults.extend(death);
    with_death.faults.sort_by_key(|fault| fault.at_ns);
    // No second store may be lost for good.
    with_death.restoration = None;
    if Survival::of(&Script::from(with_death.clone())).is_survivable() {
        *plan = with_death;
    }
}
