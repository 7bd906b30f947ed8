//! Rolling upgrades: nodes begin as the earlier release, and operators restart them as this one while
//! the cluster is used and faults strike.
//!
//! Each restart is an operator's action of its own ([`OperatorOp::Restart`]). A node that dies
//! otherwise starts again as whatever release it was given last. In some seeds, drawn from a
//! stream of their own.
//!
//! Invariants: in the end nodes may be of any mix of releases, and all that holds of a cluster holds
//! of such a one; no operator ends an incarnation in which writes below the blobs may have got lost, since
//! such a store has to say more before it dies ([`deep_damage`]).
//! Does not: let an earlier release differ in more than the protocol versions that it speaks.

use hedgerow_env::Random;
use hedgerow_net::VersionRange;
use hedgerow_protocol::{FEATURE_LEVEL, protocol_version_of};
use serde::{Deserialize, Serialize};

use crate::world::{Crash, FaultAction, NodeIndex, World};

use super::classes::Class;
use super::cluster::Cluster;
use super::deep_damage;
use super::operators::{OperatorAction, OperatorOp};
use super::plan::Plan;
use super::run::on_node;

/// Of so many seeds that tell no scenario one has a rolling upgrade.
const ONE_UPGRADES_OF: u64 = 3;
/// Of so many of those one begins at feature level 1, and so without the newer features.
const ONE_IS_FIRST_OF: u64 = 4;
/// The feature levels of the releases after the first, ascending: commits 0377011, 8905c1a4,
/// 90c38a77, 99a7f394.
/// No cluster runs the levels in between. An entry is drawn once [`FEATURE_LEVEL`] is above it.
const RELEASED_LEVELS: [u16; 4] = [10, 16, 23, 24];
/// Most clusters upgrade from the previous release. One upgrade in this many skips a release.
const ONE_SKIPS_OF: u64 = 6;

/// A release of the program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Release {
    /// The first one, of feature level 1.
    Earlier,
    /// This one.
    #[default]
    Newest,
    /// The one of this feature level, 10 or more. It has every feature that seeds draw.
    Level(u16),
}

impl Release {
    /// The protocol versions that it speaks.
    pub(super) fn versions(self) -> VersionRange {
        match self {
            Self::Earlier => VersionRange {
                oldest: 1,
                newest: 1,
            },
            Self::Newest => VersionRange::SPOKEN,
            Self::Level(level) => VersionRange {
                oldest: 1,
                newest: protocol_version_of(level),
            },
        }
    }

    /// How people call it.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Earlier => "the earlier release",
            Self::Newest => "the newest release",
            Self::Level(_) => "a recent release",
        }
    }
}

/// Has the nodes of a plan begin as the earlier release, and upgraded one after the other.
pub(super) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    let needs_features = [
        Class::Settings,
        Class::PolicyChanges,
        Class::Maintenance,
        Class::Management,
        Class::Snapshots,
        Class::Objects,
        Class::Services,
        Class::Files,
        Class::Clustered,
        Class::Pair,
        Class::Nvme,
        Class::Tiers,
        Class::Aged,
        Class::Erasure,
    ];
    if !Class::RollingUpgrade.is_due(random, ONE_UPGRADES_OF, wanted) {
        return;
    }
    let level = draw_level(random, FEATURE_LEVEL);
    let wants_features = needs_features.iter().any(|class| wanted.contains(class));
    plan.release = match random.chance(1, ONE_IS_FIRST_OF) && !wants_features {
        true => Release::Earlier,
        false => Release::Level(level),
    };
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

/// Draws one of [`RELEASED_LEVELS`] below `current`, most often the highest.
fn draw_level(random: &mut Random, current: u16) -> u16 {
    let below = &RELEASED_LEVELS[..RELEASED_LEVELS.partition_point(|level| *level < current)];
    let (previous, older) = below.split_last().expect("level 10 was released");
    match random.chance(1, ONE_SKIPS_OF) && !older.is_empty() {
        true => older[random.index(older.len())],
        false => *previous,
    }
}

/// Has the plan's upgrade end with every node at the newest release; drops one that cannot.
pub(super) fn complete_roll(plan: &mut Plan) {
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
    !deep_damage::may_lose_writes(&plan.faults, node)
}

/// Has `node` run as `release` from its next start on, and restarts it if it runs: `in_order`, or as a
/// process that is killed. Whoever had it die otherwise starts it again, too.
pub(super) async fn restart(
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
    fn upgrades_start_only_from_released_levels() {
        let older = RELEASED_LEVELS.into_iter().filter(|it| *it < FEATURE_LEVEL);
        let released = Vec::from_iter(older.map(Release::Level).chain([Release::Earlier]));
        let draw = |seed| Plan::draw_with(seed, &[Class::RollingUpgrade]).release;
        let drawn = Vec::from_iter((0..200).map(draw));
        assert!(drawn.iter().all(|it| released.contains(it)), "{drawn:?}");
        assert!(released.iter().all(|it| drawn.contains(it)), "{drawn:?}");
    }

    #[test]
    fn most_upgrades_start_from_the_previous_release() {
        let mut random = Random::from_seed(0);
        assert!((0..600).all(|_| draw_level(&mut random, 16) == 10));
        let drawn = Vec::from_iter((0..600).map(|_| draw_level(&mut random, 17)));
        let count = |level| drawn.iter().filter(|it| **it == level).count();
        assert_eq!(count(10) + count(16), drawn.len());
        assert!((50..150).contains(&count(10)), "{}", count(10));
    }

    #[test]
    fn upgrades_end_in_every_mix_of_releases() {
        let (mut all, mut none, mut some) = (0, 0, 0);
        for seed in 0..1_000 {
            let plan = Plan::draw_with(seed, &[Class::RollingUpgrade]);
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
