//! Lets a node whose first pool was replaced take over the data pools of its predecessor.
//!
//! Invariants: the data pools are not written to, so the former first pool can return to them; the
//! successor belongs to their cluster before it opens one; only a data directory with a marker
//! inherits, and from no other cluster than the marker's.

use futures_util::future::join_all;
use hedgerow_disk::superblock::{SuperblockContent, SuperblockError};
use hedgerow_disk::{Store, Superblock};
use hedgerow_env::{Env, NodeId, event};
use hedgerow_protocol::{PoolChanges, encode};

use super::CHANGES_KEY;
use super::list::{self, Listed};
use super::opening::HUNG_AFTER;
use crate::bootstrap::marker::Marker;

/// The value of the first pool's superblock that holds the node id in the data pools, unless that is its own.
const OWNER_KEY: &[u8] = b"node.pool-owner";

/// The node id that the superblocks of the node's data pools have.
pub(super) fn pool_owner(system: &Store) -> NodeId {
    let content = system.superblock().content();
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
    let is_inherited = |content: &SuperblockContent| {
        let cluster = content.cluster.map(|cluster| cluster.to_string());
        content.node != own.node
            && (marker.cluster.is_empty() || cluster.is_none_or(|it| it == marker.cluster))
    };
    let predecessor = found.into_iter().flatten().find(is_inherited);
    let predecessor = predecessor.map(|content| (content.node, content.cluster));
    let changes = (changes != PoolChanges::default()).then(|| encode(&changes).to_vec());
    if predecessor.is_none() && changes.is_none() {
        return Ok(());
    }
    let updated = system.superblock().update(move |content| {
        (content.values).extend(changes.map(|value| (CHANGES_KEY.to_vec(), value)));
        if let Some((node, cluster)) = predecessor {
            let value = node.0.to_le_bytes().to_vec();
            content.values.insert(OWNER_KEY.to_vec(), value);
            content.cluster = cluster;
        }
    });
    updated.await?;
    if let Some((node, _)) = predecessor {
        let text = format!("{} takes over the data pools of {node}", own.node);
        event!(env, Warn, "node", "the first pool is new: {text}");
    }
    Ok(())
}

/// A pool that fails or hangs is dealt with when it is opened.
async fn read(env: &Env, directory: &str) -> Option<SuperblockContent> {
    let read = env.timeout(HUNG_AFTER, Superblock::read(env, directory));
    read.await.ok()?.ok()
}
