//! [`AdminParts`]: the parts of a node from which the layers of its admin service are built.

use hedgerow_env::Env;
use hedgerow_namespace::ObjectStore;
use hedgerow_net::{GroupClient, Rpc};
use hedgerow_proxy::{Proxy, SecretKeys, Tenants, Volumes};

use crate::admin::peers::DialerSlot;
use crate::admin::pki::SignerSlot;
use crate::inspector::InspectorSlot;
use crate::objects::events::Webhooks;

/// What a node gives its admin service. The node fills it in while its roles start.
pub(crate) struct AdminParts {
    pub(super) env: Env,
    pub(super) rpc: Rpc,
    pub(super) groups: GroupClient,
    /// This node's proxy, if it has one.
    pub(crate) proxy: Option<Proxy>,
    /// Shared with its proxy, if it has one.
    pub(crate) secret_keys: SecretKeys,
    /// Likewise.
    pub(crate) tenants: Tenants,
    /// What its gateways serve, if it has any.
    pub(crate) catalog: Option<Volumes>,
    /// The buckets, once the node serves.
    pub(crate) objects: Option<ObjectStore>,
    /// Set on a node that has a certificate.
    pub(crate) signer: SignerSlot,
    /// Set on a node that can have peers.
    pub(crate) dialer: DialerSlot,
    pub(crate) inspector: InspectorSlot,
    pub(crate) webhooks: Webhooks,
    /// Where the node keeps the report of a recovery.
    pub(crate) metadata_directory: String,
}

impl AdminParts {
    /// The parts of a node without a proxy or a signer.
    pub(crate) fn new(env: Env, rpc: Rpc, groups: GroupClient) -> Self {
        Self {
            secret_keys: SecretKeys::new(env.clone(), groups.clone()),
            tenants: Tenants::new(env.clone(), groups.directory().clone()),
            env,
            rpc,
            groups,
            proxy: None,
            catalog: None,
            objects: None,
            signer: SignerSlot::default(),
            dialer: DialerSlot::default(),
            inspector: InspectorSlot::default(),
            webhooks: Webhooks::default(),
            metadata_directory: String::new(),
        }
    }
}
