//! [`NodeOptions`]: what a node is told beside its [`NodeConfig`](super::NodeConfig), to which no
//! field can be added.

use hedgerow_env::NodeId;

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
    /// The pair that its proxy is a member of.
    pub pair: Option<super::pair::PairConfig>,
    /// Recovery mode: it runs no replica and no role, and only takes part in a recovery.
    pub recovery: bool,
}
