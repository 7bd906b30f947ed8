//! [`Access`]: the audit log, bearer tokens, idempotency keys, and the list of all that the cluster
//! has issued. Also the pure tables that give each request its roles and its audit entry.
//!
//! Does not: apply those tables to a request (`service/gate.rs` does).

mod audit;
mod describe;
mod idempotency;
mod issued;
mod last_uses;
mod owners;
mod roles;
mod tokens;
mod versions;

use std::sync::Arc;

use hedgerow_env::Env;
use hedgerow_net::GroupClient;

pub(super) use self::audit::PendingAudit;
pub(super) use self::describe::{Description, Target, describe, describe_changes};
pub(super) use self::owners::{Subjects, found};
pub(super) use self::roles::check_role;
use crate::admin::cluster::ClusterClient;
use crate::admin::lookup::Lookup;
use crate::admin::pki::Pki;

/// Keeps the audit log, bearer tokens and idempotency keys.
pub(super) struct Access {
    env: Env,
    groups: GroupClient,
    cluster: Arc<ClusterClient>,
    lookup: Arc<Lookup>,
    pki: Arc<Pki>,
    token_names: tokens::TokenNames,
    last_uses: last_uses::LastUses,
}

impl Access {
    pub(super) fn new(
        cluster: &Arc<ClusterClient>,
        lookup: &Arc<Lookup>,
        pki: &Arc<Pki>,
    ) -> Arc<Self> {
        Arc::new(Self {
            env: cluster.env().clone(),
            groups: cluster.groups().clone(),
            cluster: Arc::clone(cluster),
            lookup: Arc::clone(lookup),
            pki: Arc::clone(pki),
            token_names: tokens::TokenNames::default(),
            last_uses: last_uses::LastUses::default(),
        })
    }
}
