//! [`BucketGuards`]: the checks before a bucket is cloned, reverted, deleted, mirrored or given to
//! another tenant.
//!
//! Does not: make those changes. The layers of disks, snapshots and mirrors do.

mod containers;
mod grants;
mod handover;
mod locks;
mod suspension;

use std::sync::Arc;

use hedgerow_env::Env;
use hedgerow_net::GroupClient;

pub(super) use self::locks::HOLDER_TIMEOUT;
use crate::admin::cluster::ClusterClient;
use crate::admin::holders::Holders;
use crate::admin::lookup::Lookup;

/// Checks a change of a bucket against its grants, locks and container name.
pub(super) struct BucketGuards {
    env: Env,
    groups: GroupClient,
    cluster: Arc<ClusterClient>,
    lookup: Arc<Lookup>,
    holders: Arc<Holders>,
}

impl BucketGuards {
    pub(super) fn new(
        cluster: &Arc<ClusterClient>,
        lookup: &Arc<Lookup>,
        holders: &Arc<Holders>,
    ) -> Arc<Self> {
        Arc::new(Self {
            env: cluster.env().clone(),
            groups: cluster.groups().clone(),
            cluster: Arc::clone(cluster),
            lookup: Arc::clone(lookup),
            holders: Arc::clone(holders),
        })
    }
}
