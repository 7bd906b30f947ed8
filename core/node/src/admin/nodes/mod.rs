//! [`Nodes`]: requests on nodes, pools, shards and pairs, and on the cluster's settings, feature
//! level and recovery.

mod drain;
mod drives;
mod last_known;
mod lifecycle;
mod maintenance_ends;
mod node_chap;
mod pairs;
mod pools;
mod recovery;
mod rejoin;
mod scrub;
mod scrub_results;
mod settings;
mod split;
mod stopping;
mod upgrade;

use std::sync::Arc;

use hedgerow_env::Env;
use hedgerow_net::GroupClient;

pub(super) use self::stopping::stop_warning;
use crate::admin::cluster::ClusterClient;
use crate::admin::lookup::Lookup;
use crate::admin::survey::Surveyor;

/// Answers the requests on nodes, pools, shards and the cluster's settings.
pub(crate) struct Nodes {
    env: Env,
    groups: GroupClient,
    cluster: Arc<ClusterClient>,
    lookup: Arc<Lookup>,
    surveyor: Arc<Surveyor>,
    /// Where the node keeps the report of a recovery.
    metadata_directory: String,
}

impl Nodes {
    pub(super) fn new(
        cluster: &Arc<ClusterClient>,
        lookup: &Arc<Lookup>,
        surveyor: &Arc<Surveyor>,
        metadata_directory: String,
    ) -> Arc<Self> {
        Arc::new(Self {
            env: cluster.env().clone(),
            groups: cluster.groups().clone(),
            cluster: Arc::clone(cluster),
            lookup: Arc::clone(lookup),
            surveyor: Arc::clone(surveyor),
            metadata_directory,
        })
    }
}
