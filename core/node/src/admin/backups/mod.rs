//! [`Backups`]: named targets, schedules, and the leases of scheduled jobs.

mod check;
mod faults;
mod schedules;
mod setting;
mod targets;

use std::sync::Arc;

use hedgerow_env::Env;
use hedgerow_net::{GroupClient, Rpc};

use crate::admin::cluster::ClusterClient;
use crate::admin::holders::Holders;
use crate::admin::kms::Kms;
use crate::admin::lookup::Lookup;
use crate::admin::secrets::Secrets;
use crate::admin::tasks::Tasks;
use crate::inspector::InspectorSlot;

/// Keeps the targets and the schedules of backups.
pub(super) struct Backups {
    env: Env,
    rpc: Rpc,
    groups: GroupClient,
    cluster: Arc<ClusterClient>,
    lookup: Arc<Lookup>,
    secrets: Arc<Secrets>,
    holders: Arc<Holders>,
    tasks: Arc<Tasks>,
    kms: Arc<Kms>,
    inspector: InspectorSlot,
}

impl Backups {
    pub(super) fn new(
        cluster: &Arc<ClusterClient>,
        lookup: &Arc<Lookup>,
        secrets: &Arc<Secrets>,
        holders: &Arc<Holders>,
        tasks: &Arc<Tasks>,
        kms: &Arc<Kms>,
        inspector: InspectorSlot,
    ) -> Arc<Self> {
        Arc::new(Self {
            env: cluster.env().clone(),
            rpc: cluster.rpc().clone(),
            groups: cluster.groups().clone(),
            cluster: Arc::clone(cluster),
            lookup: Arc::clone(lookup),
            secrets: Arc::clone(secrets),
            holders: Arc::clone(holders),
            tasks: Arc::clone(tasks),
            kms: Arc::clone(kms),
            inspector,
        })
    }
}
