//! [`Health`]: the cluster's status, its live rates and their history, and alerts.

mod alert_log;
mod alerts;
mod metrics;
mod monitoring;
mod silences;
mod status;

use std::sync::Arc;

use hedgerow_env::Env;
use hedgerow_net::{GroupClient, Rpc};
use hedgerow_proxy::Volumes;

use crate::admin::access::Access;
use crate::admin::backups::Backups;
use crate::admin::cluster::ClusterClient;
use crate::admin::damage::Damage;
use crate::admin::disks::Disks;
use crate::admin::lookup::Lookup;
use crate::admin::nodes::Nodes;
use crate::admin::secrets::Secrets;
use crate::admin::survey::Surveyor;

/// Reports the cluster's status, load and alerts.
pub(super) struct Health {
    env: Env,
    rpc: Rpc,
    groups: GroupClient,
    cluster: Arc<ClusterClient>,
    lookup: Arc<Lookup>,
    secrets: Arc<Secrets>,
    access: Arc<Access>,
    surveyor: Arc<Surveyor>,
    nodes: Arc<Nodes>,
    disks: Arc<Disks>,
    backups: Arc<Backups>,
    damage: Arc<Damage>,
    /// What this node's gateways serve, if it has any.
    catalog: Option<Volumes>,
}

impl Health {
    pub(super) fn new(
        (cluster, lookup): (&Arc<ClusterClient>, &Arc<Lookup>),
        (secrets, access): (&Arc<Secrets>, &Arc<Access>),
        surveyor: &Arc<Surveyor>,
        (nodes, disks): (&Arc<Nodes>, &Arc<Disks>),
        backups: &Arc<Backups>,
        damage: &Arc<Damage>,
        catalog: Option<Volumes>,
    ) -> Arc<Self> {
        Arc::new(Self {
            env: cluster.env().clone(),
            rpc: cluster.rpc().clone(),
            groups: cluster.groups().clone(),
            cluster: Arc::clone(cluster),
            lookup: Arc::clone(lookup),
            secrets: Arc::clone(secrets),
            access: Arc::clone(access),
            surveyor: Arc::clone(surveyor),
            nodes: Arc::clone(nodes),
            disks: Arc::clone(disks),
            backups: Arc::clone(backups),
            damage: Arc::clone(damage),
            catalog,
        })
    }
}
