//! The fields of reports that come from the root's records of a node: what it last reported before
//! it stopped answering, and the end of its maintenance.
//!
//! Invariant: they are in extensions, so an older client never reads them as current figures.

use hedgerow_env::{StoreId, WallTime};
use hedgerow_protocol::{ClusterReport, Envelope, NodeReport, NodeStatus, decode, encode};
use serde::{Deserialize, Serialize};

/// In a [`ClusterReport`]: a [`PoolDirectories`] of the nodes that did not report their pools.
const TAG_POOL_DIRECTORIES: u16 = 260;
/// In the [`NodeReport`] of a node that is down: when it last answered, in milliseconds.
const TAG_LAST_CONTACT: u16 = 261;
/// In the [`NodeStatus`] of a report: the planned end of its maintenance, in milliseconds.
const TAG_MAINTENANCE_END: u16 = 539;

/// The directory of each of some stores.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PoolDirectories {
    /// The stores, each with its pool's directory.
    pub pools: Vec<(StoreId, String)>,
}

impl Envelope for PoolDirectories {
    const KIND: u16 = 490;
    const VERSION: u16 = 1;
}

impl PoolDirectories {
    /// Adds these last known directories to `report`.
    pub fn attach_to(&self, report: &mut ClusterReport) {
        (report.extensions).set(TAG_POOL_DIRECTORIES, encode(self).to_vec());
    }

    pub(crate) fn attached_to(report: &ClusterReport) -> Self {
        let field = report.extensions.get(TAG_POOL_DIRECTORIES);
        (field.and_then(|field| decode(field).ok())).unwrap_or_default()
    }

    pub(crate) fn get(&self, store: StoreId) -> Option<String> {
        let found = self.pools.iter().find(|(known, _)| *known == store);
        found.map(|(_, directory)| directory.clone())
    }
}

/// Adds to the report of a node that is down the time at which the node last answered.
pub fn set_last_contact(report: &mut NodeReport, time: WallTime) {
    report.extensions.set_number(TAG_LAST_CONTACT, time.0);
}

pub(crate) fn last_contact(report: &NodeReport) -> Option<WallTime> {
    report.extensions.number(TAG_LAST_CONTACT).map(WallTime)
}

/// Adds the planned end of a node's maintenance to its status in a report.
pub fn set_maintenance_end(status: &mut NodeStatus, time: WallTime) {
    status.extensions.set_number(TAG_MAINTENANCE_END, time.0);
}

/// As RFC 3339.
pub(crate) fn maintenance_end(status: &NodeStatus) -> Option<String> {
    let time = status.extensions.number(TAG_MAINTENANCE_END);
    time.map(|time| WallTime(time).to_string())
}
