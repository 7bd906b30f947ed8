//! Permanent losses: a disk, node, rack or data centre is lost for good under load and faults, and
//! repaired; once the cluster has healed, a second loss follows.
//!
//! A plan says what kind of thing is lost, and [`victims`](super::victims) picks it during the run.
//! Invariant: a loss and the plan's other damage are [survivable](crate::plan::survival) together. With
//! three copies that leaves [scattered rot](super::scattered_rot) alone; with more, whole nodes may
//! also lose blobs.

use hedgerow_env::Random;
use hedgerow_protocol::PlacementRule;

use super::additions;
use crate::plan::survival::Survival;
use crate::plan::{
    Class, Loss, OperatorAction, OperatorOp, Plan, Release, Repair, Scope, Script, nanoseconds,
};
use crate::world::{FaultAction, NodeIndex, TimedFault};

/// One of so many mixed seeds has losses, if it has no damage and no upgrade to give up for them.
const ONE_OF: u64 = 3;
/// And one of so many of the others.
const ONE_OF_OTHERS: u64 = 6;
const MILLISECOND_NS: u64 = 1_000_000;

/// Gives some plans two losses, and a cluster that can survive them.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    let is_damaged = !Survival::of(&Script::from(plan.clone()))
        .damaged()
        .is_empty();
    let is_free = !is_damaged && plan.release == Release::Newest;
    let one_of = if is_free { ONE_OF } else { ONE_OF_OTHERS };
    // Whoever asks for another class is not given this one in its place.
    let may_be_drawn = wanted.is_empty() || wanted.contains(&Class::PermanentLoss);
    if !Class::PermanentLoss.is_due(random, one_of, wanted) || !may_be_drawn {
        return;
    }
    let scopes = [
        Scope::Disk,
        Scope::Node,
        Scope::Node,
        Scope::Node,
        Scope::Rack,
        Scope::DataCentre,
    ];
    let scope = scopes[random.index(scopes.len())];
    let end_ns = nanoseconds(plan.safety);
    let first = draw_loss(random, scope, end_ns / 10..end_ns * 2 / 3);
    let next = [scope, Scope::Node][random.index(2)];
    let second = draw_loss(random, next, 0..2_000 * MILLISECOND_NS);
    plan.losses = vec![first, second];
    if matches!(first.repair, Repair::Rebuild { .. }) && random.chance(1, 3) {
        add_nodes(random, plan, first.after_ns..end_ns);
    }
    if first.repair != Repair::Drain && random.chance(1, 2) {
        drain_beside(random, plan, first.after_ns..end_ns);
    }
    make_survivable(plan, first);
}

fn within(random: &mut Random, range: std::ops::Range<u64>) -> u64 {
    range.start + random.below(range.end - range.start)
}

fn draw_loss(random: &mut Random, scope: Scope, times_ns: std::ops::Range<u64>) -> Loss {
    let repair = match random.below(6) {
        0 | 1 if scope == Scope::Node => Repair::Drain,
        0 | 2 | 3 => Repair::Rebuild {
            rebuild_after_ms: within(random, 1_000..6_000),
        },
        _ => Repair::Replace {
            after_ns: within(random, 200..15_000) * MILLISECOND_NS,
        },
    };
    Loss {
        after_ns: within(random, times_ns),
        scope,
        choice: u32::try_from(random.below(1 << 16)).expect("16 bits"),
        repair,
        removes: scope != Scope::Disk && random.chance(1, 2),
    }
}

/// Blank nodes join after the loss.
fn add_nodes(random: &mut Random, plan: &mut Plan, times_ns: std::ops::Range<u64>) {
    if plan.additions.is_empty() {
        additions::draw(random, plan, &[Class::Additions]);
    }
    for addition in &mut plan.additions {
        addition.at_ns = within(random, times_ns.clone());
    }
}

/// Another node drains while the lost one is still counted as a holder.
fn drain_beside(random: &mut Random, plan: &mut Plan, times_ns: std::ops::Range<u64>) {
    let node = NodeIndex(u16::try_from(random.below(plan.founders().into())).expect("few nodes"));
    let drains = |action: &OperatorAction| matches!(action.deed, OperatorOp::Drain { .. });
    if !plan.operators.iter().any(drains) {
        let until_ns = times_ns.end;
        let at_ns = within(random, times_ns.start..times_ns.start.midpoint(until_ns));
        let deed = OperatorOp::Drain { node, until_ns };
        plan.operators.push(OperatorAction { at_ns, deed });
        plan.operators.sort_by_key(|action| action.at_ns);
    }
}

/// Gives the plan the copies and domains that `loss` needs, and takes out what it excludes.
fn make_survivable(plan: &mut Plan, loss: Loss) {
    if plan.policy.replication_factor < 2 || matches!(loss.scope, Scope::Rack | Scope::DataCentre) {
        plan.policy.replication_factor = 3;
    }
    match loss.scope {
        Scope::Disk => plan.pools = plan.pools.max(2),
        Scope::Node => {}
        Scope::Rack => (plan.data_centres, plan.policy.placement) = (1, PlacementRule::RackAware),
        Scope::DataCentre => {
            plan.data_centres = plan.data_centres.max(3);
            plan.policy.placement = PlacementRule::DataCentreAware;
        }
    }
    plan.racks = plan.racks.max(3);
    let [fewest, most] = plan.workload_copies();
    let (rule, has_sites) = (plan.policy.placement, plan.data_centres > 1);
    for action in &mut plan.operators {
        if let OperatorOp::Create { policy, .. } = &mut action.deed {
            policy.replication_factor = policy.replication_factor.clamp(fewest, most);
            // A rack-aware disk could be restricted to a data centre that has just lost its nodes.
            policy.placement = match has_sites {
                true => PlacementRule::DataCentreAware,
                false => rule,
            };
        }
    }
    plan.release = Release::Newest;
    (plan.operators).retain(|action| !matches!(action.deed, OperatorOp::Restart { .. }));
    let mut survival = Survival::new(plan);
    survival.lose();
    let replaces = matches!(loss.repair, Repair::Replace { .. });
    for faults in [&mut plan.formation, &mut plan.faults] {
        faults.retain(|fault| admit(fault, &mut survival, replaces));
    }
    // These name nodes that may be gone, and leaving them out pays for the second loss.
    (plan.outage, plan.mix_up, plan.abandonment) = (None, None, None);
    (plan.restoration, plan.last_disk) = (None, None);
}

/// Whether the fault may strike beside those in `survival`, which then has it too.
fn admit(fault: &TimedFault, survival: &mut Survival, replaces: bool) -> bool {
    let mut struck = survival.clone();
    struck.strikes(&fault.action);
    let is_admitted = struck.is_survivable() && !is_excluded(fault, replaces);
    if is_admitted {
        *survival = struck;
    }
    is_admitted
}

fn is_excluded(fault: &TimedFault, replaces: bool) -> bool {
    match fault.action.innermost() {
        FaultAction::SwapDisks(..) => true,
        FaultAction::AtPhase(.., faults) => faults.iter().any(|one| is_excluded(one, replaces)),
        // An empty node is right to refuse its first start on a full disk.
        FaultAction::Disk(_, rules) => replaces && rules.capacity_bytes.is_some(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_seeds_have_every_kind_of_loss_and_some_have_bad_sectors_too() {
        let plans = crate::run::ordinary().take(1_000);
        let plans: Vec<Plan> = plans.filter(|plan| !plan.losses.is_empty()).collect();
        assert!((100..250).contains(&plans.len()), "{} of 1000", plans.len());
        for scope in [Scope::Disk, Scope::Node, Scope::Rack, Scope::DataCentre] {
            assert!(plans.iter().any(|plan| plan.losses[0].scope == scope));
        }
        let rots = |fault: &TimedFault| matches!(fault.action, FaultAction::RotCopies(_));
        assert!(plans.iter().any(|plan| plan.faults.iter().any(rots)));
        let mut damaged = 0;
        for plan in plans {
            let seed = plan.seed;
            let survival = Survival::of(&Script::from(plan));
            assert!(survival.bears_a_loss(), "seed {seed}");
            damaged += survival.damaged().len();
        }
        assert!(damaged > 0);
    }
}
