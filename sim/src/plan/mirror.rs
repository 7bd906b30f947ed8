//! [`Mirroring`]: what a seed of the class `mirror` draws, and what its tape says.

use hedgerow_env::{Random, Scheme};
use serde::{Deserialize, Serialize};

use super::Plan;
use super::form::Form;
use super::shape::Tunables;

/// More would not end within a run's time limit.
const EPISODES_MAX: usize = 16;
/// A day, in either direction.
const CLOCK_OFFSET_MS_MAX: u64 = 86_400_000;

/// One task of the operator. It begins and ends with one primary and one secondary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Episode {
    Sync,
    Verify,
    /// Shrinks a disk, and often grows it again before the next point.
    Resize,
    /// Demotes the primary, and promotes it again.
    CancelDemotion,
    Failover,
    /// A planned failover, during which the demoted cluster is promoted too.
    ContestedFailover,
    /// Both clusters then serve, until one of them is demoted and resynced.
    ForcedFailover,
    FullResync,
    /// Removes a member and adds it again, sometimes with a forced failover during its first copy.
    ChangeMembers,
    /// Adds a member just before a forced failover, so that the loser's resync releases it.
    ReleaseMember,
    /// Protects a disk and its standby, and shrinks the disk.
    Guard,
    FullSecondary,
}

/// Two clusters, their mirror and the operator's tasks. The seed draws operations and faults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mirroring {
    /// Of each cluster. The first cluster begins as the primary.
    pub(crate) nodes: [u16; 2],
    pub(crate) disks: u8,
    pub(crate) has_share: bool,
    pub(crate) has_bucket: bool,
    pub(crate) is_encrypted: bool,
    /// In each cluster.
    pub(crate) is_compressed: [bool; 2],
    pub(crate) every_ms: u64,
    /// One way between the clusters.
    pub(crate) delay_ms: u64,
    /// How far the second cluster's wall clocks are ahead.
    pub(crate) clock_offset_ms: i64,
    /// The most faults in each episode, and during the first copy.
    pub(crate) faults: u8,
    pub(crate) episodes: Vec<Episode>,
    #[serde(default)]
    pub(crate) variety: Variety,
    /// Deleted standby copies go to the trash, and are undeleted and read.
    #[serde(default)]
    pub(crate) undeletes: bool,
}

/// Larger data, and clusters whose policies differ. The default has neither.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Variety {
    /// [`Member::LARGE_DISK`] is a member, and objects have from 100 bytes to over 1 MiB.
    pub(crate) has_large_data: bool,
    /// Each node has two pools.
    has_second_pool: bool,
    /// What each cluster's class adds. A codec counts only where the cluster compresses.
    pub(crate) forms: [Form; 2],
}

impl Variety {
    fn draw(nodes: [u16; 2], random: &mut Random) -> Self {
        Self {
            has_large_data: random.chance(1, 3),
            has_second_pool: random.chance(1, 5),
            forms: nodes.map(|nodes| {
                let is_deduplicated = random.chance(1, 3);
                let is_coded = nodes == 3 && random.chance(1, 3);
                Form {
                    is_deduplicated: is_deduplicated && !is_coded,
                    scheme: is_coded.then_some(Scheme::TwoPlusOne),
                    ..Form::draw(random)
                }
            }),
        }
    }
}

impl Mirroring {
    pub(crate) fn draw(random: &mut Random) -> Self {
        let others = [
            Episode::Sync,
            Episode::Verify,
            Episode::CancelDemotion,
            Episode::ContestedFailover,
            Episode::ForcedFailover,
            Episode::FullResync,
        ];
        let [one, another] = [(); 2].map(|()| others[random.index(others.len())]);
        let mut episodes = vec![Episode::Resize];
        for episode in [Episode::Failover, Episode::ForcedFailover, one, another] {
            episodes.insert(random.index(episodes.len() + 1), episode);
        }
        let upkeep = [Episode::Guard, Episode::FullSecondary][random.index(2)];
        for episode in [Episode::ChangeMembers, upkeep] {
            episodes.insert(random.index(episodes.len() + 1), episode);
        }
        episodes.push(Episode::ReleaseMember);
        let nodes = [(); 2].map(|()| [1, 1, 2, 3, 3][random.index(5)]);
        Self {
            nodes,
            disks: [2, 3][random.index(2)],
            has_share: random.chance(1, 2),
            has_bucket: random.chance(1, 2),
            is_encrypted: random.chance(1, 3),
            is_compressed: [(); 2].map(|()| random.chance(1, 3)),
            every_ms: [1500, 2000, 4000][random.index(3)],
            delay_ms: [5, 40, 100][random.index(3)],
            clock_offset_ms: [0, 3_600_000, -3_600_000][random.index(3)],
            faults: [0, 1, 1, 2, 2, 3][random.index(6)],
            episodes,
            variety: Variety::draw(nodes, random),
            undeletes: true,
        }
    }

    /// Its plan, with the shards, limits and tuning of `usual`.
    pub(crate) fn plan(&self, usual: &Plan) -> Plan {
        Plan {
            seed: usual.seed,
            wide_draws: usual.wide_draws,
            nodes: self.nodes[0] + self.nodes[1],
            pools: 1 + u16::from(self.variety.has_second_pool),
            shards: usual.shards.min(2),
            // For journals that take a round's large writes.
            objects: true,
            tunables: Some(Tunables {
                group_replicas: 3,
                ..Tunables::USUAL
            }),
            knobs: usual.knobs.clone(),
            tuning: usual.tuning,
            mirror: Some(self.clone()),
            ..Plan::plain()
        }
    }

    /// Why a tape cannot have it with `plan`.
    pub(crate) fn problem(&self, plan: &Plan) -> Option<&'static str> {
        let counts = [self.nodes[0], self.nodes[1], u16::from(self.disks)];
        if !counts.iter().all(|count| (1..=3).contains(count)) {
            return Some("it needs 1 to 3 nodes in each cluster, and 1 to 3 disks");
        }
        if !(1000..=10_000).contains(&self.every_ms) || !(1..=200).contains(&self.delay_ms) {
            return Some("`every_ms` must be 1000 to 10000, and `delay_ms` 1 to 200");
        }
        if self.clock_offset_ms.unsigned_abs() > CLOCK_OFFSET_MS_MAX {
            return Some("`clock_offset_ms` must be within a day");
        }
        if !(0..2).all(|side| self.variety.forms[side].fits(self.nodes[side])) {
            return Some(
                "a `scheme` needs enough nodes in its cluster, and excludes deduplication",
            );
        }
        if self.episodes.len() > EPISODES_MAX || self.faults > 3 {
            return Some("it can have 16 episodes with 3 faults each");
        }
        let text = "`plan.nodes` must be the sum of its `nodes`; beside it only `seed`, `shards` \
                    (1 or 2), `knobs` and `tuning` may be edited";
        (*plan != self.plan(plan)).then_some(text)
    }

    pub(crate) fn members(&self) -> Vec<Member> {
        let mut members = Vec::from_iter((0..self.disks).map(Member::Disk));
        members.extend(self.variety.has_large_data.then_some(Member::LARGE_DISK));
        members.extend(self.has_share.then_some(Member::Share));
        members.extend(self.has_bucket.then_some(Member::Bucket));
        members
    }

    /// In words, for whoever reads a tape.
    pub(crate) fn text(&self) -> String {
        let names = Vec::from_iter(self.members().into_iter().map(Member::name)).join(", ");
        let ([first, second], faults, episodes) = (self.nodes, self.faults, &self.episodes);
        let episodes = crate::words::plain(&format!("{episodes:?}"));
        format!(
            "clusters of {first} and {second} nodes mirror {names}\n\
             episodes, with up to {faults} faults each: {episodes}\n"
        )
    }
}

/// A member of the mirror. It has the same name in both clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Member {
    Disk(u8),
    Share,
    Bucket,
}

impl Member {
    /// Its blocks have 64 KiB. It is seldom written, and is read only when all members are.
    pub(crate) const LARGE_DISK: Self = Self::Disk(3);

    pub(crate) fn name(self) -> String {
        match self {
            Self::Disk(number) => format!("db-{number}"),
            Self::Share => "home".into(),
            Self::Bucket => "photos".into(),
        }
    }
}
