//! [`FullRebuild`]: what a seed of the class `full-rebuild` draws, and what its tape says.

use hedgerow_env::Random;
use serde::{Deserialize, Serialize};

use super::Plan;
use super::large_io::JOURNAL_SEGMENT_PAGES;
use super::shape::Tunables;

/// The nodes that hold data at first. One more is a spare.
pub(crate) const NODES: u16 = 4;

/// Why the cluster needs more copies than fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Cause {
    LostNode,
    DrainedNode,
    FourthCopy,
}

/// What makes room for them in the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Remedy {
    NewNode,
    Discard,
}

/// The steps of a run. The seed draws the data, and which node leaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FullRebuild {
    /// How full the pools are at first, on average.
    pub(crate) used_percent: u8,
    pub(crate) cause: Cause,
    /// An operator raises `rebuild-fill-limit` once the copies wait.
    pub(crate) raises_limit: bool,
    pub(crate) remedy: Remedy,
}

impl FullRebuild {
    /// A container is about a hundredth of a pool.
    pub(crate) const POOL_BYTES: u64 = 112 << 20;

    pub(crate) fn draw(random: &mut Random) -> Self {
        use Cause::{DrainedNode, FourthCopy, LostNode};
        Self {
            used_percent: [81, 82, 84][random.index(3)],
            cause: [LostNode, LostNode, LostNode, DrainedNode, FourthCopy][random.index(5)],
            raises_limit: random.chance(1, 2),
            remedy: [Remedy::NewNode, Remedy::Discard][random.index(2)],
        }
    }

    /// Its plan, with the seed and the shards of `usual`.
    pub(crate) fn plan(self, usual: &Plan) -> Plan {
        let mut tunables = Tunables::USUAL;
        tunables.group_replicas = 3;
        tunables.limits.extent_bytes = 1 << 20;
        tunables.paces.journal_segment_pages = JOURNAL_SEGMENT_PAGES;
        Plan {
            seed: usual.seed,
            nodes: NODES + 1,
            racks: NODES + 1,
            shards: usual.shards,
            tunables: Some(tunables),
            full_rebuild: Some(self),
            ..Plan::plain()
        }
    }

    /// Why a tape cannot have it with `plan`.
    pub(crate) fn problem(self, plan: &Plan) -> Option<&'static str> {
        if !(80..=85).contains(&self.used_percent) {
            return Some("`used_percent` must be 80 to 85");
        }
        (*plan != self.plan(plan)).then_some("beside it only `seed` and `shards` may be edited")
    }

    /// In words, for whoever reads a tape.
    pub(crate) fn text(self) -> String {
        let cause = match self.cause {
            Cause::LostNode => "a node is lost",
            Cause::DrainedNode => "an operator drains a node",
            Cause::FourthCopy => "an operator asks for a fourth copy",
        };
        let raise = ["", "an operator raises rebuild-fill-limit\n"][usize::from(self.raises_limit)];
        let remedy = match self.remedy {
            Remedy::NewNode => "a new node joins",
            Remedy::Discard => "the host discards half of its data",
        };
        let percent = self.used_percent;
        format!(
            "{NODES} nodes are {percent} % full of three copies\n{cause}\n\
             a host overwrites its data\n{raise}{remedy}\n"
        )
    }
}
