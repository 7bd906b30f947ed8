//! [`Holders`]: requests to the proxy that holds a disk, a share or a bucket, and reads of rows
//! that need its keys.

mod calls;
mod clients;
mod keys;
mod objects;
mod rows;
mod shares;

use std::sync::Arc;

use hedgerow_env::Env;
use hedgerow_namespace::ObjectStore;
use hedgerow_net::{GroupClient, Rpc};
use hedgerow_proxy::Proxy;

pub(super) use self::calls::HolderRef;
pub(super) use self::clients::{after_release, in_use};
pub(super) use self::objects::unexpected_object_reply;
use crate::admin::cluster::ClusterClient;
use crate::admin::lookup::Lookup;

/// Reaches the proxies that hold disks, shares and buckets.
pub(super) struct Holders {
    env: Env,
    rpc: Rpc,
    groups: GroupClient,
    cluster: Arc<ClusterClient>,
    lookup: Arc<Lookup>,
    /// This node's proxy, if it has one.
    proxy: Option<Proxy>,
    /// The buckets, once the node serves.
    objects: Option<ObjectStore>,
}

impl Holders {
    pub(super) fn new(
        cluster: &Arc<ClusterClient>,
        lookup: &Arc<Lookup>,
        proxy: Option<Proxy>,
        objects: Option<ObjectStore>,
    ) -> Arc<Self> {
        Arc::new(Self {
            env: cluster.env().clone(),
            rpc: cluster.rpc().clone(),
            groups: cluster.groups().clone(),
            cluster: Arc::clone(cluster),
            lookup: Arc::clone(lookup),
            proxy,
            objects,
        })
    }

    /// This node's proxy, if it has one.
    pub(super) fn proxy(&self) -> Option<&Proxy> {
        self.proxy.as_ref()
    }
}
