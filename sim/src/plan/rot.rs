//! [`Rotting`]: what a seed of the class `rot` draws, and what its tape says.

use hedgerow_env::{Random, Scheme};
use serde::{Deserialize, Serialize};

use super::Plan;
use super::large_io::JOURNAL_SEGMENT_PAGES;
use super::shape::Tunables;

/// A write log of this size keeps its records for about ten seconds of the busy writer.
const LOG_BYTES: u32 = 1 << 20;
/// Longer than a run, so that the periodic scrub does not do the work of the operator's.
const RARE_SCRUBS_MS: u64 = 3_600_000;

/// Who meets the rot first. An operator's scrub follows in every case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Finder {
    Operator,
    /// Clients read everything.
    Readers,
    PeriodicScrub,
}

/// What has rotted of a busy write log when all nodes lose power.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Blackout {
    /// Each record has an intact copy left.
    SomeCopies,
    /// One record has none.
    AllCopies,
}

/// The cluster and the steps of a run. The seed draws the data, and which bits flip.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rotting {
    /// Of the coded disks. It decides the number of nodes, and how many are lost in the end.
    pub(crate) scheme: Scheme,
    /// Journals are written past the page cache, as on servers.
    has_direct_journals: bool,
    pub(crate) blackout: Option<Blackout>,
    pub(crate) finder: Finder,
    /// Raft records and sorted files rot too.
    pub(crate) strikes_pages: bool,
    /// After the first scrub, a few units rot beyond repair.
    pub(crate) destroys_units: bool,
    #[serde(default)]
    pub(crate) variety: Variety,
}

/// What users have several of. The default has one of each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Variety {
    /// Of each node.
    pub(crate) pools: u16,
    /// Of the two cold disks that are not coded.
    pub(crate) copies: u8,
    /// Each disk's data lies on both sides of a container border.
    pub(crate) spans_containers: bool,
    /// The packed disk in copies deduplicates, and repeats some of its blocks.
    pub(crate) has_duplicates: bool,
    /// One cold disk has a clone.
    pub(crate) has_clone: bool,
    /// Of each disk that rots beyond repair, at most.
    pub(crate) destroyed_rows: u8,
    /// After the first scrub, a node starts with rotten Raft logs, footers and indexes.
    pub(crate) restarts_on_rot: bool,
}

impl Default for Variety {
    fn default() -> Self {
        Self {
            pools: 1,
            copies: 3,
            spans_containers: false,
            has_duplicates: false,
            has_clone: false,
            destroyed_rows: 1,
            restarts_on_rot: false,
        }
    }
}

impl Variety {
    fn draw(scheme: Scheme, random: &mut Random) -> Self {
        Self {
            pools: [1, 1, 2][random.index(3)],
            copies: [scheme.parity() + 1, 3, 4][random.index(3)],
            spans_containers: random.chance(1, 2),
            has_duplicates: random.chance(1, 2),
            has_clone: random.chance(1, 3),
            destroyed_rows: [1, 2, 3][random.index(3)],
            restarts_on_rot: random.chance(3, 4),
        }
    }
}

impl Rotting {
    pub(crate) fn draw(random: &mut Random) -> Self {
        use Blackout::{AllCopies, SomeCopies};
        use Finder::{Operator, PeriodicScrub, Readers};
        use Scheme::{FourPlusTwo, TwoPlusOne, TwoPlusTwo};
        let scheme =
            [TwoPlusOne, TwoPlusOne, TwoPlusTwo, FourPlusTwo, FourPlusTwo][random.index(5)];
        Self {
            scheme,
            has_direct_journals: random.chance(1, 2),
            blackout: [None, None, Some(SomeCopies), Some(AllCopies)][random.index(4)],
            finder: [Operator, Operator, Readers, PeriodicScrub][random.index(4)],
            strikes_pages: random.chance(3, 4),
            destroys_units: random.chance(1, 2),
            variety: Variety::draw(scheme, random),
        }
    }

    /// How many nodes the disks and the Raft groups can do without.
    pub(crate) fn tolerated_losses(self) -> usize {
        self.scheme.parity().into()
    }

    pub(crate) fn group_replicas(self) -> usize {
        2 * self.tolerated_losses() + 1
    }

    fn nodes(self) -> u16 {
        u16::from(self.scheme.width() + 1).min(6)
    }

    /// Its plan, with the shards, limits and tuning of `usual`.
    pub(crate) fn plan(self, usual: &Plan) -> Plan {
        let mut tunables = Tunables::USUAL;
        tunables.group_replicas = self.group_replicas();
        // As on servers, so that a log's records stay in the journals.
        tunables.limits.flush_ms = 10_000;
        // So few that every group has tables in its sorted file, and has purged its log.
        (tunables.snapshot_entries, tunables.kept_entries) = (16, 4);
        tunables.journal_segments = 8;
        tunables.paces.journal_segment_pages = JOURNAL_SEGMENT_PAGES;
        if self.finder != Finder::PeriodicScrub {
            tunables.limits.scrub_ms = RARE_SCRUBS_MS;
        }
        let mut tuning = usual.tuning.unwrap_or_default();
        (tuning.parallel_commits, tuning.write_log_bytes) = (true, Some(LOG_BYTES));
        if self.has_direct_journals {
            tunables.limits.frame_alignment = 4_096;
            tuning.direct_blob_bytes.get_or_insert(256 << 10);
        }
        if self.variety.restarts_on_rot {
            // So few that a store's index has runs.
            tuning.index_entries.get_or_insert(8);
        }
        Plan {
            seed: usual.seed,
            wide_draws: usual.wide_draws,
            nodes: self.nodes(),
            racks: self.nodes(),
            pools: self.variety.pools,
            shards: usual.shards.min(2),
            tunables: Some(tunables),
            knobs: usual.knobs.clone(),
            tuning: Some(tuning),
            rot: Some(self),
            ..Plan::plain()
        }
    }

    /// Why a tape cannot have it with `plan`.
    pub(crate) fn problem(self, plan: &Plan) -> Option<&'static str> {
        let variety = self.variety;
        if !(self.scheme.parity() + 1..=4).contains(&variety.copies) {
            return Some("`copies` must be above the scheme's parity, and at most 4");
        }
        if !(1..=8).contains(&variety.destroyed_rows) {
            return Some("`destroyed_rows` must be 1 to 8");
        }
        let text = "`nodes`, `racks`, `pools`, `tunables` and the write log must fit it; beside it only \
                    `seed`, `shards` (1 or 2), `knobs` and `tuning` may be edited";
        (*plan != self.plan(plan)).then_some(text)
    }

    /// In words, for whoever reads a tape.
    pub(crate) fn text(self) -> String {
        let (nodes, scheme, losses) = (self.nodes(), self.scheme, self.tolerated_losses());
        let blackout = match self.blackout {
            None => "",
            Some(Blackout::SomeCopies) => "log records rot in some copies, and the power fails\n",
            Some(Blackout::AllCopies) => "a log record rots in all copies, and the power fails\n",
        };
        let pages = ["", ", Raft records, sorted files"][usize::from(self.strikes_pages)];
        let finder = match self.finder {
            Finder::Operator => "",
            Finder::Readers => "clients read everything\n",
            Finder::PeriodicScrub => "the periodic scrub passes\n",
        };
        let restart = match self.variety.restarts_on_rot {
            true => "Raft records, footers and indexes rot, and a node restarts\n",
            false => "",
        };
        let destruction = match self.destroys_units {
            true => "some units rot beyond repair, and the operator accepts their loss\n",
            false => "",
        };
        format!(
            "{nodes} nodes store copies, {scheme} and a busy write log\n{blackout}\
             copies, fragments{pages} and log records rot beneath the page caches\n{finder}\
             an operator scrubs\n{restart}{destruction}\
             the caches are emptied, and {losses} of the nodes fail\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::plan::classes::Class;

    #[test]
    fn seeds_draw_several_pools_containers_readers_and_lost_rows() {
        let plans = Vec::from_iter((0..200).map(|seed| crate::run::draw_with(seed, &[Class::Rot])));
        let (mut readers, mut counts) = (BTreeSet::new(), BTreeSet::new());
        for plan in plans {
            let rot = plan.rot.unwrap();
            assert_eq!(rot.problem(&plan), None);
            let it = rot.variety;
            counts.insert((plan.pools, it.copies));
            if rot.destroys_units && it.destroyed_rows > 1 {
                readers.insert((it.spans_containers, it.has_duplicates, it.has_clone));
            }
        }
        assert_eq!((counts.len(), readers.len()), (6, 8));
    }

    #[test]
    fn default_seeds_draw_the_class_and_its_tapes_are_valid() {
        let plans = Vec::from_iter(
            (0..320)
                .map(crate::run::draw)
                .filter(|plan| plan.rot.is_some()),
        );
        assert_eq!(plans.len(), 10);
        for plan in plans
            .into_iter()
            .chain([crate::run::draw_with(0, &[Class::Rot])])
        {
            let rot = plan.rot.unwrap();
            assert_eq!(rot.problem(&plan), None);
            assert!(rot.problem(&Plan { nodes: 3, ..plan }).is_some());
        }
    }
}
