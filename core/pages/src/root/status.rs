//! Typed reads and writes of the rows that make up the [`ClusterState`].
//!
//! Invariants: every change raises the state's index, so that nodes learn of it; a status that is
//! the default has no row; nothing is written below feature level 3.

use hedgerow_env::{NodeId, StoreId};
use hedgerow_protocol::{
    ClusterState, Envelope, Extensions, LEVEL_HEALING, NodeStatus, StoreStatus, encode,
};

use super::{keys, tables};
use crate::state::{StateError, Update, View};

/// Whether the level that brought these rows is committed. Commands of earlier levels must ask
/// before they write any.
pub(super) fn is_enabled(view: &dyn View) -> Result<bool, StateError> {
    Ok(tables::feature_level(view)? >= LEVEL_HEALING)
}

/// Records that the log entry at `index` changed the state.
pub(super) fn touch(state: &mut dyn Update, index: u64) -> Result<(), StateError> {
    tables::write_number(state, &keys::state_index(), index)
}

/// Records that the log entry at `index` changed a disk's policy.
pub(super) fn touch_policies(state: &mut dyn Update, index: u64) -> Result<(), StateError> {
    tables::write_number(state, &keys::policy_index(), index)?;
    touch(state, index)
}

fn default_node(node: NodeId) -> NodeStatus {
    NodeStatus {
        node,
        ..NodeStatus::default()
    }
}

pub(super) fn node(view: &dyn View, node: NodeId) -> Result<NodeStatus, StateError> {
    let row = tables::read(view, &keys::node_status(node))?;
    Ok(row.unwrap_or_else(|| default_node(node)))
}

/// Does nothing if `status` is what stands.
pub(super) fn write_node(
    state: &mut dyn Update,
    index: u64,
    status: &NodeStatus,
) -> Result<(), StateError> {
    if node(state, status.node)? == *status {
        return Ok(());
    }
    let key = keys::node_status(status.node);
    if *status == default_node(status.node) {
        state.delete(&key)?;
    } else {
        state.put(&key, &encode(status))?;
    }
    touch(state, index)
}

pub(super) fn store(view: &dyn View, store: StoreId) -> Result<Option<StoreStatus>, StateError> {
    tables::read(view, &keys::store_status(store))
}

/// Does nothing if `status` is what stands.
pub(super) fn write_store(
    state: &mut dyn Update,
    index: u64,
    status: &StoreStatus,
) -> Result<(), StateError> {
    if store(state, status.store)?.as_ref() == Some(status) {
        return Ok(());
    }
    state.put(&keys::store_status(status.store), &encode(status))?;
    touch(state, index)
}

fn all<T: Envelope>(view: &dyn View, kind: u8) -> Result<Vec<T>, StateError> {
    let rows = tables::rows(view, &keys::kind(kind))?;
    let values = rows.iter().map(|(_, value)| tables::read_value(value));
    values.collect()
}

/// The whole state.
pub(super) fn read(view: &dyn View) -> Result<ClusterState, StateError> {
    let mut extensions = Extensions::default();
    super::snapshots::flag_retained(view, &mut extensions)?;
    Ok(ClusterState {
        index: tables::read_number(view, &keys::state_index())?.unwrap_or(0),
        feature_level: tables::feature_level(view)?,
        policy_index: tables::read_number(view, &keys::policy_index())?.unwrap_or(0),
        settings: tables::read(view, &keys::settings())?.unwrap_or_default(),
        nodes: all(view, keys::NODE_STATUS)?,
        stores: all(view, keys::STORE_STATUS)?,
        removed: all(view, keys::REMOVED)?,
        extensions,
    })
}
