//! What operators do to a cluster: each module draws their actions into a plan, or performs them
//! through the [`Console`](crate::cluster::console::Console) and judges the outcome.

pub(crate) mod actions;
pub(crate) mod changes;
pub(crate) mod departures;
pub(crate) mod drawing;
pub(crate) mod erasure;
mod feature_levels;
pub(crate) mod incidents;
pub(crate) mod migration;
pub(crate) mod pool_changes;
pub(crate) mod pool_retirement;
pub(crate) mod repairs;
pub(crate) mod splits;
pub(crate) mod upgrades;

pub use incidents::NO_INCIDENTS;
