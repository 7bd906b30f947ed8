//! Finding the cluster again when the seeds and the root's first members have all been replaced.
//!
//! Each node keeps the root's present members in its superblock, unless it finds them anyway. It also
//! keeps all nodes' addresses in its marker, for a start without that superblock and for a recovery.
//!
//! Invariant: what is kept only says whom to ask. Nothing's safety depends on it.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{Env, MapEpoch, NodeId};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{GroupRecord, Topology, decode, encode};

use super::kept_root;
use crate::error;
use crate::stores::Stores;

/// Where the superblock keeps the root's members as last seen.
pub(crate) const CONTACTS_KEY: &[u8] = b"cluster.contacts";
/// As often as the directory is refreshed. Replacing all members of the root takes longer.
const PERIOD: Duration = Duration::from_secs(1);

fn kept_contacts(stores: &Stores) -> Option<GroupRecord> {
    decode(&stores.value(CONTACTS_KEY)?).ok()
}

/// The newest members of the root that this node has on disk.
pub(crate) fn known_root(stores: &Stores) -> Option<GroupRecord> {
    kept_contacts(stores).or_else(|| kept_root(stores))
}

/// The addresses of all nodes but `own`, beginning with the members of `root`.
fn addresses(root: &GroupRecord, topology: &Topology, own: NodeId) -> Vec<String> {
    let mut others = Vec::from_iter(topology.nodes.iter().filter(|node| node.node != own));
    others.sort_by_key(|node| root.members.iter().all(|member| member.node != node.node));
    others.iter().map(|node| node.address.clone()).collect()
}

/// Keeps the contacts up to date. While the node `is_waiting` for the cluster, it also asks one
/// acquaintance after the other for the table: the node may have been down while the root moved.
pub(crate) async fn keep(
    env: Env,
    stores: Arc<Stores>,
    groups: GroupClient,
    seeds: Vec<String>,
    is_waiting: impl Fn() -> bool,
) {
    let directory = groups.directory();
    let mut seen = (MapEpoch(0), 0);
    let mut turn = 0_usize;
    loop {
        env.sleep(PERIOD).await;
        if is_waiting() {
            groups.refresh_in_turn(turn).await;
            turn = turn.wrapping_add(1);
        }
        let standing = (directory.epoch(), directory.topology().index);
        if standing == seen || standing.0 == MapEpoch(0) {
            continue;
        }
        seen = standing;
        let mut root = directory.table().root;
        for member in &mut root.members {
            if let Some(address) = directory.address_of(member.node) {
                member.address = address;
            }
        }
        let others = addresses(&root, &directory.topology(), stores.node);
        let noting = Arc::clone(&stores);
        env.spawn(
            "contacts",
            async move { noting.note_contacts(others).await },
        );
        let are_seeds = root.members.iter().all(|one| seeds.contains(&one.address));
        if known_root(&stores).map_or(are_seeds, |known| known == root) {
            continue;
        }
        let value = encode(&root).to_vec();
        let superblock = stores.system().superblock();
        let update = superblock.update(move |content| {
            content.values.insert(CONTACTS_KEY.to_vec(), value);
        });
        if let Err(error) = update.await {
            env.halt(error::of_superblock(&error));
            return;
        }
    }
}
