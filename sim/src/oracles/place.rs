//! Stores by the nodes that they are on: what an oracle says is to lead to a node.

use hedgerow_env::StoreId;
use hedgerow_pages::shard::inspect::Held;
use hedgerow_protocol::{Layout, MemberState, Placement};

use crate::view::ReadOnlyCluster;
use crate::words::listed;

/// A store and its node. One that is gone is looked up where the nodes list it.
pub(super) fn placed(cluster: &ReadOnlyCluster, store: StoreId) -> String {
    let nodes = cluster.nodes();
    let mut present = nodes.iter();
    if let Some((index, _)) =
        present.find(|(_, node)| node.stores().iter().any(|one| one.id() == store))
    {
        return format!("{store} on {index}");
    }
    let known = nodes.iter().map(|(_, node)| node.groups().directory());
    let newest = known
        .map(|directory| directory.topology())
        .max_by_key(|topology| topology.index);
    let mut records = newest.iter().flat_map(|topology| &topology.nodes);
    let record = records.find(|node| node.stores.iter().any(|one| one.store == store));
    match record.and_then(|node| cluster.world().find(&node.name)) {
        Some(index) => format!("{store}, which was on {index}"),
        None => format!("{store}, which is on no node"),
    }
}

/// Several stores and their nodes.
pub(super) fn all_placed(
    cluster: &ReadOnlyCluster,
    stores: impl IntoIterator<Item = StoreId>,
) -> String {
    let stores = stores.into_iter().map(|store| placed(cluster, store));
    stores.collect::<Vec<_>>().join("; ")
}

/// What follows the name of a member that is in this state.
fn state(state: MemberState) -> &'static str {
    match state {
        MemberState::Active => "",
        MemberState::Filling => " (filling)",
        MemberState::Resting => " (being replaced)",
    }
}

/// The members of a placement, each with its fragment if it has one.
pub(crate) fn members(placement: &Placement, name: impl Fn(StoreId) -> String) -> String {
    listed(placement.members.iter().enumerate().map(|(at, member)| {
        let (name, state) = (name(member.store), state(member.state));
        match placement.layout {
            Layout::Coded(_) => {
                let position = placement.layout.position(at);
                format!("{name} with fragment {position}{state}")
            }
            Layout::Replicated { .. } => format!("{name}{state}"),
        }
    }))
}

/// A placement's epoch and members.
pub(super) fn placement(placement: &Placement) -> String {
    let members = members(placement, |store| store.to_string());
    format!(
        "placement epoch {} has the members {members}",
        placement.epoch.0
    )
}

/// Who holds a blob according to its shard, of which members.
pub(super) fn holders(held: &Held) -> String {
    let (holders, members) = (&held.holders, &held.writable);
    let (quorum, epoch) = (held.write_quorum, held.epoch.0);
    format!("held by {holders:?} of the members {members:?} (write quorum {quorum}, epoch {epoch})")
}
