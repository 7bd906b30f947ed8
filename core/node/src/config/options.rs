//! [`NodeOptions`]: what a node is told beside its [`NodeConfig`], to which no
//! field can be added.

use std::sync::Arc;

use hedgerow_env::{BoxFuture, NodeId};

use super::NodeConfig;
use super::check::ConfigError;
use super::flash::PoolFlash;

/// The optional parts of a node's configuration.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct NodeOptions {
    /// The node that the process's certificate names. The pools must be that node's.
    pub certified: Option<NodeId>,
    /// What each pool keeps on flash, by its position; nothing where the list has ended.
    pub pool_flash: Vec<PoolFlash>,
    /// The proxy's cache on local flash.
    pub client_cache: Option<hedgerow_proxy::ClientCacheConfig>,
    /// The NFS server, which needs the proxy role.
    pub nfs: Option<super::nfs::NfsConfig>,
    /// The NVMe/TCP gateway, which needs an iSCSI portal.
    pub nvme: Option<super::nvme::NvmeConfig>,
    /// The pair that its proxy is a member of.
    pub pair: Option<super::pair::PairConfig>,
    /// How that pair's address is routed to this node, where ARP does not move it.
    pub route: Option<super::route::RouteConfig>,
    /// Recovery mode: it runs no replica and no role, and only takes part in a recovery.
    pub recovery: bool,
    /// When the node puts a new first pool on another of its drives.
    pub takeover: Takeover,
    /// Gets the node a certificate if `certified` is an id that it had with an earlier first pool.
    pub enrolment: Option<Arc<dyn Enrolment>>,
    /// For tests of the migration: the node reports this as the highest feature level that it knows.
    /// A cluster with such a seed forms at this level. Below level 24 it then waits at the gate
    /// until the node is started without the option.
    pub feature_level: Option<u16>,
}

impl NodeOptions {
    /// Checks each part as one of the node `config`.
    pub(crate) fn check(&self, config: &NodeConfig) -> Result<(), ConfigError> {
        self.nfs.iter().try_for_each(|nfs| nfs.check(config))?;
        self.nvme.iter().try_for_each(|nvme| nvme.check(config))?;
        self.pair.iter().try_for_each(|pair| pair.check(config))?;
        (self.route.iter()).try_for_each(super::route::RouteConfig::check)
    }
}

/// When a starting node replaces its first pool with a new one on another of its drives. It does so
/// only while the cluster's metadata has a majority without the node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Takeover {
    /// The node does not start without its first pool.
    #[default]
    Never,
    /// If the first pool is missing, has failed, hangs or belongs to another node.
    IfLost,
    /// Also if the first pool opens: it has been failing soon after each start.
    Now,
}

/// Replaces the certificate of a node whose id has changed with its first pool.
pub trait Enrolment: std::fmt::Debug + Send + Sync {
    /// Asks the nodes at `addresses` for a certificate that names `node`, and uses it from then on.
    /// The error is for the operator.
    fn enrol(&self, node: NodeId, addresses: Vec<String>) -> BoxFuture<'_, Result<(), String>>;
}
