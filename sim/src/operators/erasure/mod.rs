//! The class `erasure`: an operator gives schemes to the disks, buckets and shares of all other workloads,
//! changes them and turns them off, under load and faults.
//!
//! Invariants: no scheme makes the plan's faults more than is survivable; unless the class is asked for, it
//! changes nothing that was drawn before, and only adds nodes, a knob and compression.

mod operator;
#[cfg(test)]
mod tests;

use hedgerow_env::{Knob, Random, Scheme};
use hedgerow_protocol::{Policy, Roles};

pub(crate) use self::operator::CODED;
pub(crate) use self::operator::{Coding, await_coded, give_way};
use super::upgrades;
use crate::faults::additions;
use crate::plan::survival::Survival;
use crate::plan::{Class, OperatorOp, Plan, Release, Script};
use crate::world::NodeIndex;

/// Three seeds in ten can have the class. One of so many of them goes without.
const ONE_LACKS_IT_OF: u64 = 6;
/// Larger clusters code only when the class is asked for: their runs take minutes of CPU time.
const DRAWN_NODES_MAX: u16 = 9;
/// Nodes that are added for 4+2 start within this time.
const ADDED_WITHIN_NS: u64 = 2_000_000_000;

/// New data must have more copies than a scheme has parity, and a write quorum no larger than m + 1.
pub(crate) fn fit_policy(policy: &mut Policy, wanted: &[Class]) {
    if wanted.contains(&Class::Erasure) {
        policy.replication_factor = policy.replication_factor.clamp(2, 5);
    }
}

/// Call it when all else is drawn.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    let is_wanted = wanted.contains(&Class::Erasure);
    if is_wanted && !wanted.contains(&Class::Services) {
        plan.policies_mut()
            .for_each(|policy| policy.deduplication = false);
        upgrades::complete_roll(plan);
    }
    // It leaves few copies, so it yields to whoever asks for another class.
    let is_drawn = !random.chance(1, ONE_LACKS_IT_OF)
        && matches!(wanted, [] | [Class::Incidents])
        && plan.nodes <= DRAWN_NODES_MAX;
    if !(is_drawn || is_wanted) || plan.policy.deduplication || !ends_upgraded(plan) {
        return;
    }
    let bearable = Scheme::ALL.iter().copied();
    plan.erasure = bearable.filter(|it| is_bearable(plan, *it)).collect();
    let may_grow = plan.release == Release::Newest && plan.additions.is_empty();
    if plan.erasure.contains(&Scheme::FourPlusTwo)
        && plan.nodes == 5
        && may_grow
        && random.chance(1, 2)
    {
        additions::draw(random, plan, &[Class::Additions]);
        for addition in &mut plan.additions {
            addition.at_ns = random.below(ADDED_WITHIN_NS);
        }
    }
    let keeps = |node: &u16| plan.roles(NodeIndex(*node)).contains(Roles::HBLOCK);
    let keepers = (0..plan.nodes).filter(keeps).count();
    plan.erasure.retain(|it| usize::from(it.width()) <= keepers);
    if plan.has_erasure() && plan.objects && random.chance(3, 4) {
        let knob = Knob::CodedWriteBytes;
        plan.knobs.insert(knob, knob.least() << random.below(5));
    }
}

/// Compresses the disks of most seeds that code, so that the units of a stripe differ in length.
pub(crate) fn draw_compression(random: &mut Random, plan: &mut Plan) {
    if plan.has_erasure() {
        for policy in plan.policies_mut() {
            policy.compression |= random.chance(3, 5);
        }
    }
}

/// Whether the last restart of every node gives it the newest release.
fn ends_upgraded(plan: &Plan) -> bool {
    let mut releases = vec![plan.release; plan.nodes.into()];
    for action in &plan.operators {
        if let OperatorOp::Restart { node, release, .. } = action.deed {
            releases[node.position()] = release;
        }
    }
    releases.iter().all(|it| *it == Release::Newest)
}

/// Whether the first disk may have `scheme`, and then survives the plan's faults if its copies would.
fn is_bearable(plan: &Plan, scheme: Scheme) -> bool {
    let survives = |erasure| {
        let survival = Survival::of(&Script::from(Plan {
            erasure,
            ..plan.clone()
        }));
        match plan.losses.is_empty() {
            true => survival.is_survivable(),
            false => survival.bears_a_loss(),
        }
    };
    scheme.parity() < plan.policy.replication_factor
        && survives(vec![scheme]) == survives(Vec::new())
}
