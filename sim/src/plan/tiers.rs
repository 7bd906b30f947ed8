//! Tiers in a seed: HDD pools with their journal and a read cache in another directory, and disks of
//! the residence `auto`, whose containers move all the time while faults strike.
//!
//! Invariant: a plan with the default [`Tiers`] keeps its trace.
//! Does not: put that directory on a device of its own. It is on the first disk, and so only the
//! first pool's journal goes there: the account of what is survivable goes by disk.

use hedgerow_env::Random;
use hedgerow_node::PoolFlash;
use hedgerow_protocol::{Residence, TierSettings};
use serde::{Deserialize, Serialize};

use super::actions::{OperatorAction, OperatorOp, PolicyEdit, SettingsEdit};
use super::classes::Class;
use super::residences::Flash;
use super::{Plan, nanoseconds};
use crate::world::{DiskIndex, NodeIndex};

/// Of so many mixed seeds one has tiers.
const ONE_SEED_OF: u64 = 4;
const DIRECTORY: &str = "flash";
/// The least that is allowed.
const READ_CACHE_BYTES: u64 = 16 << 20;

/// Where the first pool of a node has its journal, if it is on HDD.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Journals {
    /// In the pool.
    #[default]
    InPools,
    /// On flash.
    OnFlash,
    /// Each start moves it to the other place.
    Moving,
}

/// What a plan has of tiers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Tiers {
    /// Where journals are.
    pub journals: Journals,
    /// Whether HDD pools have read caches.
    pub read_caches: bool,
    /// Whether disks have the residence `auto`, and the oracle `tiers` is asked.
    pub auto: bool,
}

impl Tiers {
    /// In words, for whoever reads a tape.
    #[must_use]
    pub fn text(self) -> String {
        let lines = [
            (
                self.journals == Journals::OnFlash,
                "journals are on flash\n",
            ),
            (
                self.journals == Journals::Moving,
                "each start moves the journal\n",
            ),
            (self.read_caches, "pools have read caches\n"),
            (self.auto, "containers move between tiers\n"),
        ];
        let lines = lines.into_iter().filter(|(applies, _)| *applies);
        lines.map(|(_, line)| line).collect()
    }
}

impl Plan {
    /// What the pools of `node` keep on flash in its `incarnation`.
    pub(crate) fn pool_flash(&self, node: NodeIndex, incarnation: u32) -> Vec<PoolFlash> {
        let is_outside = match self.tiers.journals {
            Journals::InPools => false,
            Journals::OnFlash => true,
            Journals::Moving => (incarnation + u32::from(node.0)).is_multiple_of(2),
        };
        let pool = |disk| {
            let mut flash = PoolFlash::default();
            if self.residence(node, disk) == Residence::Hdd {
                let has_journal = is_outside && disk == DiskIndex(0);
                flash.journal_directory = has_journal.then(|| DIRECTORY.into());
                let cache = (DIRECTORY.to_owned(), READ_CACHE_BYTES);
                flash.read_cache = self.tiers.read_caches.then_some(cache);
            }
            flash
        };
        self.disks().map(pool).collect()
    }
}

/// Draws them. Who asks for the class gets all.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    if !Class::Tiers.is_due(random, ONE_SEED_OF, wanted) {
        return;
    }
    let is_wanted = wanted.contains(&Class::Tiers);
    let mut has = || random.chance(2, 3) || is_wanted;
    let (splits, read_caches, auto) = (has(), has(), has());
    let journals = [Journals::OnFlash, Journals::Moving][random.index(2)];
    plan.tiers = Tiers {
        journals: if splits { journals } else { Journals::InPools },
        read_caches,
        auto,
    };
    if auto {
        draw_auto(random, plan, is_wanted);
    }
}

fn draw_auto(random: &mut Random, plan: &mut Plan, is_wanted: bool) {
    // Some clusters keep one kind of pool.
    if plan.flash == Flash::Nowhere && (random.chance(5, 6) || is_wanted) {
        plan.flash = match plan.pools {
            1 => Flash::OddNodes,
            _ => Flash::DataDisks,
        };
    }
    if plan.flash == Flash::OddNodes && plan.policy.replication_factor > 2 && plan.pools > 1 {
        plan.flash = Flash::DataDisks;
    }
    for policy in plan.policies_mut() {
        policy.residence = Residence::Auto;
    }
    // Around what clients do in a window, so that their pauses and the faults change the verdict.
    let tiers = Some(TierSettings {
        window_ms: 2_000,
        hot_requests: 4 << random.below(5),
        cold_after_ms: 2_000 + random.below(3_000),
        ..TierSettings::default()
    });
    let configured = (plan.operators.iter_mut()).find_map(|action| match &mut action.deed {
        OperatorOp::Configure(edit) => Some(edit),
        _ => None,
    });
    let mut actions = Vec::new();
    match configured {
        Some(edit) => edit.tiers = tiers,
        None => actions.push((
            0,
            OperatorOp::Configure(SettingsEdit {
                tiers,
                ..SettingsEdit::default()
            }),
        )),
    }
    if random.chance(1, 3) {
        let half_ns = nanoseconds(plan.safety) / 2;
        for (from_ns, residence) in [(0, Residence::Hdd), (half_ns, Residence::Auto)] {
            let edit = PolicyEdit {
                residence: Some(residence),
                ..PolicyEdit::default()
            };
            actions.push((from_ns + random.below(half_ns), OperatorOp::SetPolicy(edit)));
        }
    }
    let actions = actions.into_iter();
    (plan.operators).extend(actions.map(|(at_ns, deed)| OperatorAction { at_ns, deed }));
    plan.operators.sort_by_key(|action| action.at_ns);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_seeds_have_each_part_and_most_have_none() {
        let drawn: Vec<Tiers> = (0..1_000)
            .map(|seed| crate::run::draw(seed).tiers)
            .collect();
        let count = |has: fn(&Tiers) -> bool| drawn.iter().filter(|tiers| has(tiers)).count();
        assert!(count(|tiers| *tiers == Tiers::default()) > 700);
        assert!(count(|tiers| tiers.auto) > 20);
        assert!(count(|tiers| tiers.read_caches) > 20);
        assert!(count(|tiers| tiers.journals == Journals::Moving) > 10);
    }
}
