//! The disk that an operator makes when all is quiet, so that somebody sees how its containers are placed
//! ([`placement`](crate::oracles::placement)).

use hedgerow_env::Random;
use hedgerow_protocol::{PlacementRule, Policy, Residence};
use serde::{Deserialize, Serialize};

use super::Plan;
use super::residences::Flash;

/// Of so many seeds one has a node drain afterwards.
const ONE_DRAINS_OF: u64 = 3;

/// A disk for the end of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LastDisk {
    /// Its policy. It has no more copies than there are nodes.
    pub policy: Policy,
    /// Whether a node that holds some of it drains then, where the others are enough for every disk.
    pub drains: bool,
}

/// Draws it: of several copies, with a node to spare where there are three.
pub(crate) fn draw(random: &mut Random, plan: &Plan) -> LastDisk {
    let most = u8::try_from(plan.nodes).unwrap_or(u8::MAX);
    let most = most.saturating_sub(1).max(2);
    let rules = [
        PlacementRule::Agnostic,
        PlacementRule::RackAware,
        PlacementRule::RackAware,
        PlacementRule::DataCentreAware,
        PlacementRule::DataCentreAware,
    ];
    let residences = match plan.flash {
        Flash::Nowhere => [Residence::Hdd; 2],
        Flash::Everywhere => [Residence::Flash; 2],
        Flash::OddNodes | Flash::DataDisks => [Residence::Hdd, Residence::Flash],
    };
    LastDisk {
        policy: Policy {
            replication_factor: [2, 3, 3, 3, 4, 5][random.index(6)].min(most),
            placement: rules[random.index(rules.len())],
            residence: residences[random.index(2)],
            ..Policy::default()
        },
        drains: random.chance(1, ONE_DRAINS_OF),
    }
}
