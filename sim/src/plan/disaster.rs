//! [`Disaster`]: what a seed of the class `recover` draws, and what its tape says.

use hedgerow_env::{Random, Tuning};
use serde::{Deserialize, Serialize};

use super::Plan;
use super::disaster_variety::Variety;
use super::form::Form;
use super::shape::Tunables;

/// Which nodes are destroyed, and what the operator has at hand. The seed draws the operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Disaster {
    /// Without the spares.
    pub(crate) nodes: u16,
    /// Of the three replicas of one group. With one, the cluster keeps its quorum.
    pub(crate) victims: usize,
    /// The survivors are cut off for the last operations.
    pub(crate) is_isolated: bool,
    /// The metadata is dumped halfway, and the recovery is given that dump.
    pub(crate) has_dump: bool,
    /// The victims keep their disks, and are started again.
    pub(crate) victims_return: bool,
    /// The workload may split a shard. Only tests turn this off.
    pub(crate) may_split: bool,
    /// Without it no disk is compressed, coded or clustered, and only one has large writes.
    #[serde(default)]
    pub(crate) variety: Option<Variety>,
    /// A victim overwrites a disk of this form through its write log until the disaster.
    #[serde(default)]
    pub(crate) burst: Option<Form>,
}

impl Disaster {
    pub(crate) fn draw(random: &mut Random) -> Self {
        let victims = [1, 2, 2, 2, 3, 3][random.index(6)];
        let nodes = [3, 4, 5][random.index(3)];
        let nodes = if victims == 2 { nodes } else { nodes.max(4) };
        let mut disaster = Self {
            nodes,
            victims,
            is_isolated: victims > 1 && random.chance(1, 2),
            has_dump: random.chance(1, 2),
            victims_return: victims > 1 && random.chance(1, 2),
            may_split: true,
            variety: Some(Variety::draw(nodes, random)),
            burst: None,
        };
        // The oracle cannot read an encrypted log, and survivors that are cut off have none.
        let form = Form {
            cipher: None,
            is_deduplicated: random.chance(1, 4),
            ..Form::draw(random)
        };
        disaster.burst = (!disaster.is_isolated && random.chance(3, 4)).then_some(form);
        disaster
    }

    /// Its plan, with the pools, shards, limits and tuning of `usual`.
    pub(crate) fn plan(self, usual: &Plan) -> Plan {
        let with_log = |mut tuning: Tuning| {
            if self.burst.is_some() {
                (tuning.parallel_commits, tuning.write_log_bytes) = (true, Some(LOG_BYTES));
            }
            tuning
        };
        Plan {
            seed: usual.seed,
            wide_draws: usual.wide_draws,
            nodes: self.nodes + SPARES,
            racks: self.nodes + SPARES,
            pools: usual.pools.min(2),
            shards: usual.shards.min(4),
            objects: true,
            tunables: Some(Tunables {
                group_replicas: 3,
                ..Tunables::USUAL
            }),
            knobs: usual.knobs.clone(),
            tuning: usual.tuning.map(with_log),
            disaster: Some(self),
            ..Plan::plain()
        }
    }

    /// Why a tape cannot have it with `plan`.
    pub(crate) fn problem(self, plan: &Plan) -> Option<&'static str> {
        let fewest = if self.victims == 2 { 3 } else { 4 };
        if !(1..=3).contains(&self.victims) || !(fewest..=5).contains(&self.nodes) {
            return Some("it needs 1 to 3 victims among 4 or 5 nodes, or 2 among 3");
        }
        if self.victims == 1 && (self.is_isolated || self.victims_return) {
            return Some("`is_isolated` and `victims_return` need 2 or 3 victims");
        }
        if self.variety.is_some_and(|it| !it.is_valid(self.nodes)) {
            return Some(
                "each `block_size` must be 512, 4096 or 65536, each `cell_bytes` a multiple of it \
                 up to 1 MiB, and a `scheme` needs enough nodes and no deduplication",
            );
        }
        if self.burst.is_some_and(|it| !it.fits(self.nodes)) {
            return Some("a `scheme` needs enough nodes and no deduplication");
        }
        let text =
            "beside it only `seed`, `pools` (1 or 2), `shards`, `knobs` and `tuning` may be edited";
        (*plan != self.plan(plan)).then_some(text)
    }

    pub(crate) fn summary(self) -> String {
        let is_busy = self.variety.is_some_and(|it| it.has_busy_disk);
        let circumstances = [
            (
                is_busy || self.burst.is_some(),
                ", one of them while it writes",
            ),
            (self.is_isolated, ", after the others were cut off"),
            (self.has_dump, ", with a metadata backup"),
            (self.victims_return, ", and come back later"),
        ];
        let circumstances = circumstances.iter().filter(|(holds, _)| *holds);
        let circumstances: String = circumstances.map(|(_, text)| *text).collect();
        format!(
            "{} of {} nodes are destroyed{circumstances}",
            self.victims, self.nodes
        )
    }

    /// In words, for whoever reads a tape.
    pub(crate) fn text(self) -> String {
        format!(
            "clients write to disks, a bucket and a share; then {}\n",
            self.summary()
        )
    }
}

/// Machines that take the place of lost ones. As many nodes as a group has replicas can be lost.
pub(crate) const SPARES: u16 = 3;

/// Enough for a whole burst.
pub(super) const LOG_BYTES: u32 = 4 << 20;
