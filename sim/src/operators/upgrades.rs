//! Rolling upgrades: nodes begin as release 1.0.0, and operators restart them as this one while
//! the cluster is used and faults strike.
//!
//! Each restart is an operator's action of its own ([`OperatorOp::Restart`]). A node that dies
//! otherwise starts again as whatever release it was given last. In some seeds, drawn from a
//! stream of their own.
//!
//! Invariants: in the end nodes may be of any mix of releases, and all that holds of a cluster holds
//! of such a one; no operator ends an incarnation in which writes below the blobs may have got lost, since
//! such a store has to say more before it dies ([`deep_damage`]).
//! Does not: let 1.0.0 differ in more than the protocol versions that it speaks.

use hedgerow_env::Random;

use crate::cluster::Cluster;
use crate::plan::{Class, OperatorAction, OperatorOp, Plan, Release, ground};
use crate::view::asking::on_node;
use crate::world::{Crash, FaultAction, NodeIndex, World};

/// Of so many seeds that tell no scenario one has an upgrade: a rolling one, or a migration.
const ONE_UPGRADES_OF: u64 = 3;
/// Of so many of those one migrates from feature level 1, that of the first preview.
const ONE_IS_FIRST_OF: u64 = 4;
/// Of so many of the others one migrates from the level of a later preview.
const ONE_IS_LATER_OF: u64 = 6;
/// The feature levels of the previews after the first.
const LATER_PREVIEW_LEVELS: [u16; 3] = [10, 16, 23];

/// Gives some plans a rolling upgrade from 1.0.0, and some a [migration](super::migration).
pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    let must_roll = wanted.contains(&Class::RollingUpgrade);
    let must_migrate = wanted.contains(&Class::Migration);
    if !Class::RollingUpgrade.is_due(random, ONE_UPGRADES_OF, wanted) && !must_migrate {
        return;
    }
    let later = (random.chance(1, ONE_IS_LATER_OF)).then(|| draw_later_level(random));
    let level = random.chance(1, ONE_IS_FIRST_OF).then_some(1).or(later);
    let level = level.filter(|_| must_migrate || !must_roll);
    plan.formed_at_level = level.or_else(|| must_migrate.then(|| draw_later_level(random)));
    if plan.formed_at_level.is_none() || must_roll {
        draw_roll(random, plan);
    }
}

fn draw_later_level(random: &mut Random) -> u16 {
    LATER_PREVIEW_LEVELS[random.index(LATER_PREVIEW_LEVELS.len())]
}

/// Has the nodes begin as 1.0.0. They are upgraded one after the other, and some are rolled back.
fn draw_roll(random: &mut Random, plan: &mut Plan) {
    plan.release = Release::OLDEST;
    let nodes = u64::from(plan.nodes);
    let end_ns = u64::try_from(plan.safety.as_nanos()).expect("a run is short");
    // Some upgrades are through early, others take as long as faults strike.
    let step_ns = end_ns / nodes / (1 + random.below(4));
    let mut at_ns = random.below(end_ns / 4);
    let first = random.below(nodes);
    for turn in 0..nodes {
        let node = u16::try_from((first + turn) % nodes).expect("few nodes");
        let node = NodeIndex(node);
        let mut restarts = vec![(at_ns, Release::Newest)];
        if random.chance(1, 5) {
            let back_ns = at_ns + random.below(end_ns / 2);
            restarts.push((back_ns, plan.release));
        }
        let may_restart = may_restart(plan, node) && !random.chance(1, 10);
        for (at_ns, release) in restarts {
            let in_order = random.chance(2, 3);
            let op = OperatorOp::Restart {
                node,
                release,
                in_order,
            };
            if may_restart && at_ns < end_ns {
                plan.operators.push(OperatorAction { at_ns, deed: op });
            }
        }
        // Some are restarted together with the one before them.
        if random.chance(5, 6) {
            at_ns += step_ns / 2 + random.below(step_ns);
        }
    }
    plan.operators.sort_by_key(|action| action.at_ns);
}

/// Has the plan's upgrade end with every node at the newest release; drops one that cannot.
pub(crate) fn complete_roll(plan: &mut Plan) {
    let nodes = (0..plan.nodes).map(NodeIndex);
    if !nodes.clone().all(|node| may_restart(plan, node)) {
        plan.release = Release::Newest;
    }
    let restart = |action: &OperatorAction| match action.deed {
        OperatorOp::Restart { node, release, .. } => Some((node, release)),
        _ => None,
    };
    let has_roll = plan.release != Release::Newest;
    plan.operators.retain(|action| {
        restart(action).is_none_or(|(_, release)| has_roll && release == Release::Newest)
    });
    let end_ns = u64::try_from(plan.safety.as_nanos()).expect("a run is short");
    for node in nodes.filter(|_| has_roll) {
        if !(plan.operators.iter().filter_map(restart)).any(|(other, _)| other == node) {
            let deed = OperatorOp::Restart {
                node,
                release: Release::Newest,
                in_order: true,
            };
            let at_ns = end_ns / 8 * (5 + u64::from(node.0) % 3);
            plan.operators.push(OperatorAction { at_ns, deed });
        }
    }
    plan.operators.sort_by_key(|action| action.at_ns);
}

/// Whether an operator may end the incarnation of `node` at any time.
fn may_restart(plan: &Plan, node: NodeIndex) -> bool {
    !ground::may_lose_writes(&plan.faults, node)
}

/// Has `node` run as `release` from its next start on, and restarts it if it runs: `in_order`, or as a
/// process that is killed. Whoever had it die otherwise starts it again, too.
pub(crate) async fn restart(
    world: &World,
    cluster: &Cluster,
    (node, release): (NodeIndex, Release),
    in_order: bool,
) {
    cluster.give_release(node, release);
    let incarnation = world.incarnation(node);
    if in_order && let Some(running) = cluster.node(node) {
        let stopping = running.clone();
        on_node(world, &running, async move { stopping.shutdown().await }).await;
    }
    if world.env(node).is_some() && world.incarnation(node) == incarnation {
        world.apply(&FaultAction::Crash(node, Crash::KILL));
        world.apply(&FaultAction::Restart(node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_roll_starts_from_1_0_0_and_a_migration_from_any_preview() {
        let mut levels = std::collections::BTreeSet::new();
        for seed in 0..100 {
            let rolled = crate::run::draw_with(seed, &[Class::RollingUpgrade]);
            assert_eq!(
                (rolled.release, rolled.formed_at_level),
                (Release::Level(24), None)
            );
            let migrated = crate::run::draw_with(seed, &[Class::Migration]);
            assert_eq!(migrated.release, Release::Newest);
            levels.insert(migrated.formed_at_level.unwrap());
        }
        assert_eq!(Vec::from_iter(levels), [1, 10, 16, 23]);
    }

    #[test]
    fn upgrades_end_in_every_mix_of_releases() {
        let (mut all, mut none, mut some) = (0, 0, 0);
        for seed in 0..1_000 {
            let plan = crate::run::draw_with(seed, &[Class::RollingUpgrade]);
            assert_ne!(plan.release, Release::Newest);
            let mut last = vec![plan.release; usize::from(plan.nodes)];
            for action in &plan.operators {
                if let OperatorOp::Restart { node, release, .. } = action.deed {
                    last[node.position()] = release;
                }
            }
            match last.iter().filter(|last| **last == Release::Newest).count() {
                0 => none += 1,
                count if count == last.len() => all += 1,
                _ => some += 1,
            }
        }
        assert!(all > 50 && some > 100 && none < 100, "{all} {some} {none}");
    }
}
