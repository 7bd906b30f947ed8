//! The placement rules: who holds a container, as pure functions of topology and policy.
//!
//! Invariants: one writable member a node; a decision depends on its arguments alone; the choice
//! follows a weighted rendezvous hash of (container, store), so that load spreads by capacity and a
//! change of the topology moves little.
//! Does not: know which blobs a member holds (the shard checks that when it applies PLACE).

mod choose;
mod groups;
pub(crate) mod hosts;
mod location;
mod policies;
mod protection;
mod racks;
pub(crate) mod replica_plan;
mod spread;
mod stores;
pub(crate) mod stripes;
mod tiers;
pub(crate) mod watchers;

pub use choose::{Decision, Unplaceable, place_new, substitute};
pub use groups::{choose_group_members, replicas_wanted};
pub use location::location_of_name;
pub use spread::{is_redundant, is_spread};
pub use watchers::{WATCHERS, WatchRing};

pub(crate) use choose::{
    Candidate, candidates, dependable_nodes, pick, place_among, place_on_survivors,
    substitute_among,
};
pub(crate) use policies::Policies;
pub(crate) use protection::Protection;
pub(crate) use racks::Deviation;
pub(crate) use spread::{REDUNDANT_COPIES, needs_for_spread, usable_stores};
pub(crate) use stores::{Fitness, Misfit, Rules, Store, Stores};
pub(crate) use tiers::place_tiered;

/// Most members in all states: twice the most copies, so that each may rest beside its substitute.
pub(crate) const MEMBERS_MAX: usize = 2 * hedgerow_protocol::REPLICATION_FACTOR_MAX as usize;
