//! [`Surveyor`]: asks the nodes for their conditions, and the shards for the copies and the space
//! of disks.
//!
//! Invariant: nothing in the cluster is changed.

mod conditions;
mod copies;
mod history;
mod locate;
mod measure;
mod readers;
mod savings;
mod sources;
mod space;
mod tenants;
mod unexported;
mod usage;

use std::sync::Arc;

use hedgerow_env::Env;
use hedgerow_net::GroupClient;

pub(super) use self::copies::Copies;
pub(super) use self::history::{CONTAINERS_AT_ONCE, container_of, unexpected_shard_answer};
pub(super) use self::readers::stores;
use self::savings::SavingsCache;
pub(super) use self::sources::faults::orphan_label;
pub(super) use self::usage::Measuring;
use self::usage::RecentUsage;
use crate::admin::cluster::ClusterClient;
use crate::admin::lookup::Lookup;

/// Collects conditions, copies and space from the nodes and the shards.
pub(super) struct Surveyor {
    env: Env,
    groups: GroupClient,
    cluster: Arc<ClusterClient>,
    lookup: Arc<Lookup>,
    recent_usage: RecentUsage,
    savings: SavingsCache,
}

impl Surveyor {
    pub(super) fn new(cluster: &Arc<ClusterClient>, lookup: &Arc<Lookup>) -> Arc<Self> {
        Arc::new(Self {
            env: cluster.env().clone(),
            groups: cluster.groups().clone(),
            cluster: Arc::clone(cluster),
            lookup: Arc::clone(lookup),
            recent_usage: RecentUsage::default(),
            savings: SavingsCache::default(),
        })
    }
}
