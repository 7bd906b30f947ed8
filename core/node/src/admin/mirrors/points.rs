//! Takes a mirror's points through the coordinator of snapshots.

use hedgerow_env::WallTime;
use hedgerow_protocol::{MirrorRecord, PointId};

use super::Mirrors;
use crate::admin::snapshots::{Occasion, PointTarget, SnapshotSpec};
use crate::control::AdminError;

impl Mirrors {
    /// `as_of` is no later than the point's contents, and goes into its name.
    pub(super) async fn take_point(
        &self,
        mirror: &MirrorRecord,
        occasion: Occasion,
        as_of: WallTime,
    ) -> Result<(), AdminError> {
        let nonce = self.env.random("mirror-snapshot").bits();
        let time = as_of.to_string().replace(['-', ':'], "");
        let members = mirror.members.iter();
        let wanted = SnapshotSpec {
            nonce,
            disks: members.map(|it| (it.name.clone(), Some(it.disk))).collect(),
            name: format!("mirror-{time:.15}Z-{:04x}", nonce >> 48),
            owner: None,
            keep_ms: None,
            is_scheduled: false,
            description: format!("a point of mirror {}", mirror.name),
            point: Some(PointTarget {
                mirror: mirror.id,
                revision: mirror.revision,
                occasion,
                as_of,
            }),
        };
        Box::pin(self.snapshots.take_snapshots(wanted))
            .await
            .map(drop)
    }

    pub(super) async fn take_new_point(
        &self,
        mirror: &MirrorRecord,
        id: PointId,
    ) -> Result<(), AdminError> {
        let as_of = self.env.cluster_time().earliest;
        self.take_point(mirror, Occasion::New(id), as_of).await
    }
}
