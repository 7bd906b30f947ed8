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

/// What [`Health`] is built from.
pub(super) struct Parts<'a> {
    pub(super) cluster: &'a Arc<ClusterClient>,
    pub(super) lookup: &'a Arc<Lookup>,
    pub(super) secrets: &'a Arc<Secrets>,
    pub(super) access: &'a Arc<Access>,
    pub(super) surveyor: &'a Arc<Surveyor>,
    pub(super) nodes: &'a Arc<Nodes>,
    pub(super) disks: &'a Arc<Disks>,
    pub(super) backups: &'a Arc<Backups>,
    pub(super) damage: &'a Arc<Damage>,
    pub(super) catalog: Option<Volumes>,
}

impl Health {
    pub(super) fn new(parts: Parts<'_>) -> Arc<Self> {
        Arc::new(Self {
            env: parts.cluster.env().clone(),
            rpc: parts.cluster.rpc().clone(),
            groups: parts.cluster.groups().clone(),
            cluster: Arc::clone(parts.cluster),
            lookup: Arc::clone(parts.lookup),
            secrets: Arc::clone(parts.secrets),
            access: Arc::clone(parts.access),
            surveyor: Arc::clone(parts.surveyor),
            nodes: Arc::clone(parts.nodes),
            disks: Arc::clone(parts.disks),
            backups: Arc::clone(parts.backups),
            damage: Arc::clone(parts.damage),
            catalog: parts.catalog,
        })
    }
}
