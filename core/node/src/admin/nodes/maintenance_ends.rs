//! The planned end of each maintenance, for reports. Feature level 25.
//!
//! The root's leader times a maintenance with a stopwatch, so the root has no date for it.
//!
//! Invariants: an end is shown only for the maintenance that it was recorded for; a record that
//! cannot be read or written fails no request.
//! Does not: end a maintenance.

use hedgerow_admin::set_maintenance_end;
use hedgerow_env::{BoxFuture, NodeId, WallTime};
use hedgerow_protocol::{ClusterState, Envelope, LEVEL_SAFE_DEFAULTS, NodeStatus};
use serde::{Deserialize, Serialize};

use super::Nodes;
use super::last_known::TABLE;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::AdminError;

const KEY: &[u8] = b"m";
/// An end takes at most 27 bytes, so this many fit into a record.
const ENDS_MAX: usize = 512;

/// A node, the log index at which its maintenance began, and the planned end.
type PlannedEnd = (NodeId, u64, WallTime);

/// Newest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct PlannedEnds(Vec<PlannedEnd>);

impl Envelope for PlannedEnds {
    const KIND: u16 = 630;
    const VERSION: u16 = 1;
}

fn is_for((node, began, _): &PlannedEnd, status: &NodeStatus) -> bool {
    *node == status.node && (status.maintenance.as_ref()).is_some_and(|it| it.began == *began)
}

impl PlannedEnds {
    /// These with `new`, and without the maintenances that are over in `state`.
    fn with(mut self, new: PlannedEnd, state: &ClusterState) -> Self {
        let lasts = |end: &PlannedEnd| {
            end.1 > state.index || state.node(end.0).is_some_and(|status| is_for(end, status))
        };
        self.0.retain(|end| *end != new && lasts(end));
        self.0.insert(0, new);
        self.0.truncate(ENDS_MAX);
        self
    }
}

impl Nodes {
    /// Records the end of the maintenance in `status`, if it has one, and adds the end to it.
    #[inline(never)]
    pub(super) fn record_maintenance_end<'a>(
        &'a self,
        status: &'a mut NodeStatus,
        began_at: WallTime,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(maintenance) = &status.maintenance else {
                return;
            };
            let time = WallTime(began_at.0.saturating_add(maintenance.duration_ms));
            let end = (status.node, maintenance.began, time);
            if self.store_maintenance_end(end).await.is_ok() {
                set_maintenance_end(status, time);
            }
        })
    }

    async fn store_maintenance_end(&self, end: PlannedEnd) -> Result<(), AdminError> {
        self.cluster.check_level(LEVEL_SAFE_DEFAULTS).await?;
        let state = self.groups.cluster_view(GROUP_TIMEOUT).await?.state;
        let add = |ends: Option<PlannedEnds>| Ok(Some(ends.unwrap_or_default().with(end, &state)));
        self.cluster.update_record(TABLE, KEY, add).await.map(drop)
    }

    /// Adds the recorded end to each of `all` that is in maintenance.
    #[inline(never)]
    pub(in crate::admin) fn add_maintenance_ends<'a>(
        &'a self,
        all: &'a mut [NodeStatus],
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if all.iter().all(|status| status.maintenance.is_none()) {
                return;
            }
            let Ok((Some(ends), _)) = self.cluster.record::<PlannedEnds>(TABLE, KEY).await else {
                return;
            };
            for status in all {
                if let Some((_, _, time)) = ends.0.iter().find(|end| is_for(end, status)) {
                    set_maintenance_end(status, *time);
                }
            }
        })
    }
}
