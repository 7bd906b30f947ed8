//! Takes a mirror's points through the coordinator of snapshots.

use std::sync::Arc;

use hedgerow_env::WallTime;
use hedgerow_protocol::{
    MirrorCommand, MirrorId, MirrorRecord, MirrorStep, NewSnapshots, PointId, RootCommand,
};

use crate::admin::snapshots::Wanted;
use crate::admin::{AdminError, AdminService};

#[derive(Debug, Clone, Copy)]
pub(super) enum Occasion {
    /// The primary takes a new point.
    New(PointId),
    /// The secondary has copied a point in this run.
    Copied(u64),
}

/// The point that some snapshots are to become.
#[derive(Debug, Clone, Copy)]
pub(in crate::admin) struct PointTarget {
    mirror: MirrorId,
    revision: u64,
    occasion: Occasion,
    as_of: WallTime,
}

impl PointTarget {
    pub(in crate::admin) fn command(self, snapshots: NewSnapshots) -> RootCommand {
        RootCommand::Mirrors(Box::new(MirrorCommand::Change {
            id: self.mirror,
            revision: self.revision,
            nonce: None,
            step: match self.occasion {
                Occasion::New(id) => MirrorStep::TakePoint(id, self.as_of, snapshots),
                Occasion::Copied(run) => MirrorStep::FinishRound(run, snapshots),
            },
        }))
    }
}

impl AdminService {
    /// `as_of` is no later than the point's contents, and goes into its name.
    pub(super) async fn take_point(
        self: &Arc<Self>,
        mirror: &MirrorRecord,
        occasion: Occasion,
        as_of: WallTime,
    ) -> Result<(), AdminError> {
        let nonce = self.env.random("mirror-snapshot").bits();
        let time = as_of.to_string().replace(['-', ':'], "");
        let members = mirror.members.iter();
        let wanted = Wanted {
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
        Box::pin(self.take_snapshots(wanted)).await.map(drop)
    }

    pub(super) async fn take_new_point(
        self: &Arc<Self>,
        mirror: &MirrorRecord,
        id: PointId,
    ) -> Result<(), AdminError> {
        let as_of = self.env.cluster_time().earliest;
        self.take_point(mirror, Occasion::New(id), as_of).await
    }
}
