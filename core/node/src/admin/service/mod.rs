//! [`AdminService`]: the top layer. It builds the other layers, checks each request, and routes it
//! to one of them.
//!
//! Invariants: a refused request has changed nothing; a reply of protocol version 4 goes only to a
//! request of that version.

mod audit_details;
mod control;
mod dispatch;
mod endpoint;
mod gate;
mod metering;
mod mirrors;
mod parts;
mod peer_endpoint;
mod scheduler;
mod scope;
mod suspension;
mod transfers;

use std::sync::Arc;

use hedgerow_env::{BoxFuture, Env};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{AdminReply, AdminRequest, Expectation, Principal, decode};

pub(crate) use self::endpoint::{AdminEndpoint, AdminState};
pub(crate) use self::parts::AdminParts;
pub(crate) use self::peer_endpoint::PeerEndpoint;
pub(crate) use self::scheduler::Scheduler;
use self::transfers::AuditedTransfers;
use crate::admin::access::Access;
use crate::admin::backups::Backups;
use crate::admin::buckets::{self, Buckets};
use crate::admin::cluster::{ClusterClient, shortened};
use crate::admin::damage::Damage;
use crate::admin::disks::{self, Disks};
use crate::admin::guards::BucketGuards;
use crate::admin::health::{self, Health};
use crate::admin::holders::Holders;
use crate::admin::kms::Kms;
use crate::admin::lookup::Lookup;
use crate::admin::mirrors::Mirrors;
use crate::admin::nodes::Nodes;
use crate::admin::peers::Peers;
use crate::admin::pki::Pki;
use crate::admin::secrets::Secrets;
use crate::admin::snapshots::Snapshots;
use crate::admin::survey::Surveyor;
use crate::admin::tasks::Tasks;
use crate::admin::tenancy::Tenancy;
use crate::admin::trash::{self, Trash};
use crate::control::{AdminError, RootReplica};
use crate::mirroring::MirrorDriver;

/// Serves [`AdminRequest`].
pub(crate) struct AdminService {
    env: Env,
    groups: GroupClient,
    cluster: Arc<ClusterClient>,
    lookup: Arc<Lookup>,
    secrets: Arc<Secrets>,
    pki: Arc<Pki>,
    access: Arc<Access>,
    peers: Arc<Peers>,
    holders: Arc<Holders>,
    guards: Arc<BucketGuards>,
    surveyor: Arc<Surveyor>,
    nodes: Arc<Nodes>,
    tasks: Arc<Tasks>,
    disks: Arc<Disks>,
    snapshots: Arc<Snapshots>,
    trash: Arc<Trash>,
    kms: Arc<Kms>,
    backups: Arc<Backups>,
    buckets: Arc<Buckets>,
    tenancy: Arc<Tenancy>,
    damage: Arc<Damage>,
    health: Arc<Health>,
    mirrors: Arc<Mirrors>,
    mirror_driver: Arc<MirrorDriver>,
    audited_transfers: AuditedTransfers,
    tenants: hedgerow_proxy::Tenants,
}

impl AdminService {
    /// Builds the layers, bottom to top.
    #[rustfmt::skip] // One layer a line or two reads as a table.
    pub(crate) fn new(parts: AdminParts) -> Self {
        let (env, groups) = (parts.env, parts.groups);
        let cluster = ClusterClient::new(env.clone(), parts.rpc, groups.clone());
        let lookup = Lookup::new(&cluster);
        let secrets = Secrets::new(&cluster, &lookup, parts.secret_keys.clone());
        let pki = Pki::new(&cluster, &lookup, &secrets, parts.signer);
        let access = Access::new(&cluster, &lookup, &pki);
        let peers = Peers::new(&cluster, &lookup, &secrets, &pki, &access, parts.dialer);
        let holders = Holders::new(&cluster, &lookup, parts.proxy.clone(), parts.objects);
        let guards = BucketGuards::new(&cluster, &lookup, &holders);
        let surveyor = Surveyor::new(&cluster, &lookup);
        let nodes = Nodes::new(&cluster, &lookup, &surveyor, parts.metadata_directory);
        let tasks = Tasks::new(&cluster, &lookup, &surveyor, &nodes);
        let disks = Disks::new(disks::Parts {
            cluster: &cluster, lookup: &lookup, secrets: &secrets, access: &access,
            holders: &holders, guards: &guards, surveyor: &surveyor, tasks: &tasks,
            catalog: parts.catalog.clone(),
        });
        let snapshots = Snapshots::new(
            &cluster, &lookup, &access, &holders, &guards, &surveyor, &disks,
        );
        let trash = Trash::new(&trash::Parts {
            cluster: &cluster, lookup: &lookup, access: &access, guards: &guards,
            surveyor: &surveyor, nodes: &nodes, disks: &disks,
        });
        let kms = Kms::new(&cluster, &lookup, &secrets, &pki, &peers, &holders, &surveyor);
        let backups =
            Backups::new(&cluster, &lookup, &secrets, &holders, &tasks, &kms, parts.inspector);
        let buckets = Buckets::new(buckets::Parts {
            cluster: &cluster, lookup: &lookup, secrets: &secrets, holders: &holders,
            guards: &guards, surveyor: &surveyor, disks: &disks, snapshots: &snapshots, kms: &kms,
            webhooks: parts.webhooks,
        });
        let tenancy = Tenancy::new(&cluster, &lookup, &peers, &surveyor, &disks, &buckets);
        let damage = Damage::new(&cluster, &lookup, &holders, &surveyor);
        let health = Health::new(health::Parts {
            cluster: &cluster, lookup: &lookup, secrets: &secrets, access: &access,
            surveyor: &surveyor, nodes: &nodes, disks: &disks, backups: &backups, damage: &damage,
            catalog: parts.catalog,
        });
        let mirrors = Mirrors::new(&crate::admin::mirrors::Parts {
            cluster: &cluster, lookup: &lookup, peers: &peers, holders: &holders, guards: &guards,
            surveyor: &surveyor, disks: &disks, snapshots: &snapshots, damage: &damage,
        });
        let mirror_driver = MirrorDriver::new(
            env.clone(), groups.clone(), parts.proxy, parts.secret_keys,
            Arc::<Mirrors>::clone(&mirrors),
        );
        Self {
            env, groups, cluster, lookup, secrets, pki, access, peers, holders, surveyor, nodes,
            tasks, disks, snapshots, kms, backups, buckets, tenancy, damage, health, mirrors,
            guards, trash, mirror_driver, audited_transfers: AuditedTransfers::default(),
            tenants: parts.tenants,
        }
    }

    pub(crate) fn pki(&self) -> &Arc<Pki> {
        &self.pki
    }

    pub(crate) fn nodes(&self) -> &Arc<Nodes> {
        &self.nodes
    }

    pub(crate) fn tasks(&self) -> &Arc<Tasks> {
        &self.tasks
    }

    pub(crate) fn trash(&self) -> &Arc<Trash> {
        &self.trash
    }

    /// Samples tenants' storage for as long as the node runs, while it leads the root.
    pub(crate) fn keep_sampled(&self, root: RootReplica) -> BoxFuture<'static, ()> {
        Box::pin(Arc::clone(&self.tenancy).keep_sampled(root))
    }

    pub(crate) fn kms(&self) -> &Arc<Kms> {
        &self.kms
    }

    pub(crate) fn mirror_driver(&self) -> &Arc<MirrorDriver> {
        &self.mirror_driver
    }

    #[cfg(test)]
    pub(crate) fn cluster(&self) -> &Arc<ClusterClient> {
        &self.cluster
    }

    #[cfg(test)]
    pub(crate) fn lookup(&self) -> &Arc<Lookup> {
        &self.lookup
    }

    #[cfg(test)]
    pub(crate) fn disks(&self) -> &Arc<Disks> {
        &self.disks
    }

    /// Answers `request`, if `principal` may make it.
    #[inline(never)]
    pub(crate) fn reply<'a>(
        &'a self,
        principal: &'a Principal,
        request: AdminRequest,
    ) -> BoxFuture<'a, AdminReply> {
        Box::pin(async move {
            let (request, with_codes) = match request {
                AdminRequest::WithErrorCodes { request } => {
                    (decode(&request).map_err(AdminError::invalid), true)
                }
                request => (Ok(request), false),
            };
            let answering = async {
                let (request, expected) = without_condition(request?)?;
                self.answer_authorized(principal, request, &expected).await
            };
            match answering.await {
                Ok(reply) => reply,
                Err(AdminError::Refused(kind, text)) if with_codes => {
                    let message = shortened(text);
                    AdminReply::RefusedWithCode { kind, message }
                }
                Err(AdminError::Refused(_, text)) => AdminReply::Refused(shortened(text)),
                Err(AdminError::TryAgain(text)) => AdminReply::TryAgain(shortened(text)),
                Err(AdminError::Unknown(text)) => AdminReply::Unknown(shortened(text)),
            }
        })
    }
}

/// Takes a [`AdminRequest::Conditional`] apart. A condition that no handler checks is refused.
fn without_condition(request: AdminRequest) -> Result<(AdminRequest, Expectation), AdminError> {
    let AdminRequest::Conditional { expected, request } = request else {
        return Ok((request, Expectation::default()));
    };
    let request: AdminRequest = decode(&request).map_err(AdminError::invalid)?;
    match request.takes_expectation() {
        true => Ok((request, expected)),
        false => Err(AdminError::invalid("this request takes no condition")),
    }
}
