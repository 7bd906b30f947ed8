//! [`Host`]: what this crate needs of the node that it runs in.

use hedgerow_admin::LocalNode;
use hedgerow_env::BoxFuture;
use hedgerow_namespace::ObjectStore;

/// The node in this process.
pub trait Host: LocalNode {
    /// Its metrics, in Prometheus's text format.
    fn metrics(&self) -> BoxFuture<'static, String>;
    /// Whether it serves, and can reach the cluster's metadata. Answers within a second or so.
    fn is_ready(&self) -> BoxFuture<'static, bool>;
    /// Whether it is the standby of a pair, whose gateways serve no client.
    fn is_standby(&self) -> bool;
    /// Its part in the root group.
    fn root_role(&self) -> RootRole;
    /// The cluster's buckets. Without them, objects can be neither uploaded nor downloaded.
    fn objects(&self) -> Option<ObjectStore> {
        None
    }
    /// The address of its web UI, without a slash at the end. Alerts link to their runbooks there.
    fn web_url(&self) -> Option<String> {
        None
    }
}

/// A node's part in the root group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RootRole {
    /// It leads.
    Leader,
    /// It has a replica that does not lead.
    Follower,
    /// It has no replica.
    None,
}
