//! [`Lookup`]: finds disks, snapshots, buckets, shares, tenants, classes, peers and mirrors in the
//! root.
//!
//! Invariants: nothing is changed; with an `owner`, which is the tenant that asks, another's disk
//! is *not found*.

mod buckets;
mod classes;
mod disks;
mod mirrors;
mod shares;
mod snapshots;
mod tenants;
mod trash;
mod unfinished;

use std::sync::Arc;

use hedgerow_net::GroupClient;

pub(super) use self::buckets::{ACCESS_KEYS, not_for_buckets, without_hosts};
pub(super) use self::classes::{CLASSES, Confinement, no_such_class, own_class_key};
pub(super) use self::disks::{BACKUP_SCHEDULES, no_such_disk, owns, refuse_standby, schedule_keys};
pub(super) use self::shares::{not_for_shares, shown_disk_size};
pub(super) use self::snapshots::no_such_snapshot;
pub(super) use self::tenants::{as_invalid, no_such_tenant};
pub(super) use self::unfinished::{refuse_new_mark, refuse_unfinished};
use crate::admin::cluster::ClusterClient;

/// Finds what the root records, by name or id.
pub(crate) struct Lookup {
    groups: GroupClient,
    cluster: Arc<ClusterClient>,
}

impl Lookup {
    pub(super) fn new(cluster: &Arc<ClusterClient>) -> Arc<Self> {
        Arc::new(Self {
            groups: cluster.groups().clone(),
            cluster: Arc::clone(cluster),
        })
    }
}
