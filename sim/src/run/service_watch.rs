//! While faults strike: whether those of this moment may cost availability, and whether clients are served where they
//! may not.
//!
//! Nodes are *away* here while they are down, paused or starting, while a disk of theirs does anything wrong, and as many
//! more as it takes for all links between the others to be sound. If the world has been left as it is for
//! [`TIMEOUT`], and whoever is to hold the disk is not away, the others must have served him, unless [`availability`] finds in
//! what they hold that this may be impossible.
//!
//! Two nodes that do not reach each other may both reach a third. Whom a leader does not hear asks others to ask him then.
//!
//! Does not: judge while something new strikes more often than that; [lulls](crate::faults::lulls) see to it that it does not.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::oracles::availability::{self, LOOKS, PAUSE, TIMEOUT};
use crate::plan::nanoseconds;
use crate::plan::outage::names;
use crate::workloads::blocks::Agents;
use crate::world::{DiskFaults, LinkRules, NodeIndex, NodeStatus, World};

/// What stays as it is while clients wait.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Moment {
    /// What was done to the world and the key service until now.
    ops: usize,
    /// The lives of the nodes that run.
    incarnations: Vec<Option<u32>>,
    holder: Option<NodeIndex>,
}

/// Whoever watches a phase: changes apart from reads, which need less.
#[derive(Debug, Default)]
pub(crate) struct ServiceWatch([Waiting; 2]);

impl ServiceWatch {
    /// Looks at the present moment.
    ///
    /// # Errors
    /// Clients have waited for too long, and nothing that stands excuses it.
    pub(crate) async fn look(
        &mut self,
        world: &World,
        cluster: &Cluster,
        agents: &Agents,
    ) -> Result<(), Failure> {
        let incarnations = cluster.indexes().into_iter();
        let moment = Moment {
            ops: world.action_count() + cluster.key_server().state().changes,
            incarnations: incarnations
                .map(|index| incarnation(world, cluster, index))
                .collect(),
            holder: agents.designated(),
        };
        let succeeded = agents.changed_and_read();
        for (reads, waiting) in self.0.iter_mut().enumerate() {
            let (reads, present) = (reads == 1, (moment.clone(), succeeded[reads]));
            if waiting.goes_on(present, world.now_ns())
                && waiting.is_in_vain(world, cluster, agents, reads).await
            {
                return Err(waiting.failure(world, reads));
            }
        }
        Ok(())
    }
}

/// How long clients have waited for a change, or for a read.
#[derive(Debug, Default)]
struct Waiting {
    /// With the operations that had succeeded.
    moment: Option<(Moment, u64)>,
    away: BTreeSet<NodeIndex>,
    since_ns: u64,
    asks_ns: u64,
    looks: u32,
}

impl Waiting {
    fn begin(&mut self, now_ns: u64) {
        self.since_ns = now_ns;
        self.asks_ns = now_ns + nanoseconds(TIMEOUT);
        self.looks = 0;
    }

    /// Whether all is as it was, for so long that it is time to ask why.
    fn goes_on(&mut self, present: (Moment, u64), now_ns: u64) -> bool {
        if self.moment.as_ref() != Some(&present) {
            self.moment = Some(present);
            self.begin(now_ns);
        }
        now_ns >= self.asks_ns
    }

    /// Whether that has no excuse, [`LOOKS`] times in a row.
    async fn is_in_vain(
        &mut self,
        world: &World,
        cluster: &Cluster,
        agents: &Agents,
        reads: bool,
    ) -> bool {
        let now_ns = world.now_ns();
        if self.looks == 0 {
            self.away = away(world, cluster, agents.designated());
        }
        let holder = agents.designated();
        let asks = holder.is_some_and(|holder| !self.away.contains(&holder))
            && agents.asked_between(reads, self.since_ns, now_ns - nanoseconds(TIMEOUT));
        let is_excused = || availability::may_be_lost(world, cluster, &self.away);
        if !asks || is_excused().await.is_some() {
            self.begin(now_ns);
            return false;
        }
        self.looks += 1;
        self.asks_ns = now_ns + nanoseconds(PAUSE);
        if self.looks < LOOKS {
            return false;
        }
        agents.note_wait(reads, self.since_ns, now_ns - nanoseconds(TIMEOUT));
        true
    }

    fn failure(&self, world: &World, reads: bool) -> Failure {
        let what = if reads { "read" } else { "change" };
        let text = format!(
            "no {what} succeeded for {:?}, though no new fault struck and enough nodes were \
             healthy; the unavailable nodes were: {}",
            Duration::from_nanos(world.now_ns() - self.since_ns),
            names(&self.away)
        );
        Failure::liveness("availability", text)
    }
}

fn incarnation(world: &World, cluster: &Cluster, index: NodeIndex) -> Option<u32> {
    let runs = world.status(index) == NodeStatus::Up && cluster.node(index).is_some();
    runs.then(|| world.incarnation(index))
}

/// Whether anything is wrong with the link between two nodes.
fn is_bad(world: &World, one: NodeIndex, other: NodeIndex) -> bool {
    let rules = [world.link(one, other), world.link(other, one)];
    rules.iter().any(|rules| *rules != LinkRules::default())
}

/// Nodes without which the others are whole, and reach one another: not the `holder`, where others will do.
fn away(world: &World, cluster: &Cluster, holder: Option<NodeIndex>) -> BTreeSet<NodeIndex> {
    let is_sound = |index: &NodeIndex| {
        incarnation(world, cluster, *index).is_some()
            && !cluster.is_gone(*index)
            && world.disk_faults(*index) == DiskFaults::default()
    };
    let (sound, away): (Vec<_>, Vec<_>) = cluster.indexes().into_iter().partition(is_sound);
    let mut bad = Vec::new();
    for (position, one) in sound.iter().enumerate() {
        let others = sound[position + 1..].iter();
        bad.extend(
            others
                .filter(|other| is_bad(world, *one, **other))
                .map(|other| [*one, *other]),
        );
    }
    let mut away = BTreeSet::from_iter(away);
    away.extend(cover(bad, holder));
    away
}

/// Nodes of which each of these links has one: always the one with the most links that are left, and of several the
/// `holder` last.
fn cover(mut links: Vec<[NodeIndex; 2]>, holder: Option<NodeIndex>) -> BTreeSet<NodeIndex> {
    let mut cover = BTreeSet::new();
    while !links.is_empty() {
        let mut counts: BTreeMap<NodeIndex, usize> = BTreeMap::new();
        for end in links.iter().flatten() {
            *counts.entry(*end).or_default() += 1;
        }
        let worst = counts
            .into_iter()
            .max_by_key(|(node, count)| (*count, Some(*node) != holder));
        let (worst, _) = worst.expect("there are links");
        links.retain(|ends| !ends.contains(&worst));
        cover.insert(worst);
    }
    cover
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smaller_side_of_a_partition_is_away() {
        let node = |index| NodeIndex(index);
        let between = |one: &[u16], other: &[u16]| -> Vec<[NodeIndex; 2]> {
            let pairs = one
                .iter()
                .flat_map(|a| other.iter().map(|b| [node(*a), node(*b)]));
            pairs.collect()
        };
        assert_eq!(
            cover(between(&[0, 3], &[1, 2, 4]), None),
            [node(0), node(3)].into()
        );
        assert_eq!(cover(between(&[2], &[0, 1, 3, 4]), None), [node(2)].into());
        assert_eq!(cover(Vec::new(), None), BTreeSet::new());
    }

    #[test]
    fn of_two_that_do_not_reach_each_other_the_holder_stays() {
        for (holder, other) in [(1, 3), (3, 1)].map(|(a, b)| (NodeIndex(a), NodeIndex(b))) {
            let links = vec![[NodeIndex(1), NodeIndex(3)]];
            assert_eq!(cover(links, Some(holder)), [other].into());
        }
    }
}
