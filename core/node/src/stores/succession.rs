//! Lets a node whose first pool was replaced take over the data pools of its predecessor.
//!
//! Invariants: the data pools' stores are not changed, so the former first pool can return to them; the
//! successor belongs to their cluster before it opens one; only a data directory with a marker
//! inherits, and only the pools of one node.

use futures_util::future::join_all;
use hedgerow_disk::superblock::{SuperblockContent, SuperblockError};
use hedgerow_disk::{Store, Superblock};
use hedgerow_env::{Env, NodeId, event};
use hedgerow_protocol::{PoolChanges, encode};

use super::CHANGES_KEY;
use super::list::{self, Listed};
use super::opening::HUNG_AFTER;
use crate::marker::Marker;

/// The value of the first pool's superblock that holds the node id in the data pools, unless that is its own.
const OWNER_KEY: &[u8] = b"node.pool-owner";

/// The node id that the superblocks of the node's data pools have.
pub(super) fn pool_owner(system: &Store) -> NodeId {
    owner_in(&system.superblock().content())
}

/// As [`pool_owner`], from the `content` of a first pool's superblock.
pub(super) fn owner_in(content: &SuperblockContent) -> NodeId {
    let value = content.values.get(OWNER_KEY);
    let bytes = value.and_then(|value| value.as_slice().try_into().ok());
    bytes.map_or(content.node, |bytes| NodeId(u64::from_le_bytes(bytes)))
}

/// Gives a blank first pool the list of pools that `marker` remembers, and the data in them.
pub(super) async fn inherit(
    env: &Env,
    system: &Store,
    configured: &[Listed],
    marker: &Marker,
) -> Result<(), SuperblockError> {
    let own = system.superblock().content();
    if own.cluster.is_some() {
        return Ok(());
    }
    let changes = marker.changes();
    let listed = list::changed(configured, &changes);
    let found = join_all(listed[1..].iter().map(|pool| read(env, pool.directory()))).await;
    let found = Vec::from_iter(found.into_iter().flatten());
    let owner = marker.pool_owner().or_else(|| common_owner(&found, marker));
    let owner = owner.filter(|owner| *owner != own.node);
    let inherited = found.iter().filter(|pool| Some(pool.node) == owner);
    let cluster = inherited.filter_map(|pool| pool.cluster).next();
    let changes = (changes != PoolChanges::default()).then(|| encode(&changes).to_vec());
    let values = [
        changes.map(|value| (CHANGES_KEY.to_vec(), value)),
        owner.map(|node| (OWNER_KEY.to_vec(), node.0.to_le_bytes().to_vec())),
    ];
    if values == [None, None] {
        return Ok(());
    }
    let updated = system.superblock().update(move |content| {
        content.values.extend(values.into_iter().flatten());
        content.cluster = cluster;
    });
    updated.await?;
    if let Some(node) = owner.filter(|_| cluster.is_some()) {
        let text = format!("{} takes over the data pools of {node}", own.node);
        event!(env, Warn, "node", "the first pool is new: {text}");
    }
    Ok(())
}

/// For a marker that names no owner: the one that all `pools` have, if they are of its cluster.
fn common_owner(pools: &[SuperblockContent], marker: &Marker) -> Option<NodeId> {
    let owner = pools.first()?.node;
    let is_alike = |pool: &SuperblockContent| {
        let cluster = pool.cluster.map(|cluster| cluster.to_string());
        pool.node == owner
            && (marker.cluster.is_empty() || cluster.is_none_or(|it| it == marker.cluster))
    };
    pools.iter().all(is_alike).then_some(owner)
}

/// A pool that fails or hangs is dealt with when it is opened.
pub(super) async fn read(env: &Env, directory: &str) -> Option<SuperblockContent> {
    let read = env.timeout(HUNG_AFTER, Superblock::read(env, directory));
    read.await.ok()?.ok()
}
