//! What a node asks before it attaches a disk: the disk's entry, and which proxies are up.

use hedgerow_env::{Env, NodeId};
use hedgerow_net::{GroupClient, GroupError};
use hedgerow_protocol::{DedicatedProxies, DiskEntry, Liveness, Roles};

use super::ROOT_TIMEOUT;

/// What a client is told when the root does not answer.
pub(crate) fn root_failure(error: &GroupError) -> String {
    format!("{error}; is a majority of the nodes up?")
}

/// The disk that `is_wanted` as the root has it now, and who may hold it. With a `name`, only the
/// disk of that name is fetched. An error is the reason why the answer is unavailable.
pub(crate) async fn find_entry(
    groups: &GroupClient,
    name: Option<&str>,
    is_wanted: impl Fn(&DiskEntry) -> bool,
) -> Result<Option<(DiskEntry, DedicatedProxies)>, String> {
    let listed = groups.disk_entries(name, ROOT_TIMEOUT).await;
    let mut listed = listed.map_err(|error| root_failure(&error))?;
    listed.entries.retain(is_wanted);
    let Some(entry) = listed.entries.pop() else {
        return Ok(None);
    };
    entry.options.check().map_err(|error| error.to_string())?;
    let proxies = listed.dedicated_proxies();
    Ok(Some((entry, proxies.map_err(|error| error.to_string())?)))
}

/// A proxy that is up and `is_wanted`; at random, so that a retry avoids one that has just died.
pub(crate) fn any_proxy(
    env: &Env,
    groups: &GroupClient,
    is_wanted: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    let up = live_proxies(groups, is_wanted);
    (!up.is_empty()).then(|| up[env.random("bucket-proxy").index(up.len())])
}

pub(super) fn live_proxies(
    groups: &GroupClient,
    is_wanted: impl Fn(NodeId) -> bool,
) -> Vec<NodeId> {
    let view = groups.directory().view();
    let proxies = (view.topology.nodes.iter()).filter(|node| node.roles.contains(Roles::PROXY));
    let up = proxies.filter(|node| view.liveness_of(node) == Liveness::Up && is_wanted(node.node));
    up.map(|node| node.node).collect()
}
