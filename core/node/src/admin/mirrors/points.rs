//! Takes a mirror's points through the coordinator of snapshots.
//!
//! Invariant: a member that cannot be snapshotted is either recorded as left out, or named by the
//! error that stops the mirror.

use hedgerow_env::{WallTime, event};
use hedgerow_mirror::{SNAPSHOT_RETRY_MS, is_resting};
use hedgerow_protocol::{
    LEVEL_SAFE_DEFAULTS, LeftOut, LeftOutMember, MemberEntry, MirrorRecord, MirrorStep, PointId,
};

use super::Mirrors;
use crate::admin::snapshots::{Occasion, PointTarget, SnapshotFailure, SnapshotSpec};
use crate::control::AdminError;
use crate::mirroring::{others_wait, printable};

impl Mirrors {
    /// `as_of` is no later than the point's contents, and goes into its name.
    pub(super) async fn take_point(
        &self,
        mirror: &MirrorRecord,
        members: &[MemberEntry],
        occasion: Occasion,
        as_of: WallTime,
    ) -> Result<(), SnapshotFailure> {
        let nonce = self.env.random("mirror-snapshot").bits();
        let time = as_of.to_string().replace(['-', ':'], "");
        let members = members.iter().map(|entry| &entry.member);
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
        Box::pin(self.snapshots.take_or_blame(wanted))
            .await
            .map(drop)
    }

    /// Returns `false` if it has left members out instead, so that the next attempt can succeed.
    pub(super) async fn take_new_point(
        &self,
        mirror: &MirrorRecord,
        id: PointId,
    ) -> Result<bool, AdminError> {
        let (now, listed) = (self.env.cluster_time(), mirror.left_out());
        let rests = |entry: &MemberEntry| {
            (listed.get(entry.identity)).is_some_and(|it| is_resting(it, now.latest))
        };
        let mut members = mirror.entries();
        // A planned failover needs every member in the final point.
        if mirror.is_serving() && !members.iter().all(rests) {
            members.retain(|entry| !rests(entry));
        }
        let taken = self.take_point(mirror, &members, Occasion::New(id), now.earliest);
        match taken.await {
            Ok(()) => Ok(true),
            Err(failure) if failure.obstacles.is_empty() || !mirror.is_serving() => {
                Err(failure.error)
            }
            Err(failure) => Box::pin(self.leave_out_obstacles(mirror, failure))
                .await
                .map(|()| false),
        }
    }

    /// Fails with the name of a member that the others have to wait for, if there is one.
    async fn leave_out_obstacles(
        &self,
        mirror: &MirrorRecord,
        failure: SnapshotFailure,
    ) -> Result<(), AdminError> {
        let has_level = self.cluster.check_level(LEVEL_SAFE_DEFAULTS).await.is_ok();
        let now = self.env.cluster_time().latest;
        let (before, mut listed) = (mirror.left_out(), mirror.left_out().members().to_vec());
        for entry in mirror.entries() {
            let Some(error) = failure.obstacles.get(&entry.member.disk) else {
                continue;
            };
            listed.retain(|it| it.identity != entry.identity);
            listed.push(LeftOutMember {
                identity: entry.identity,
                name: entry.member.name.clone(),
                cause: printable(&format!("the primary cannot snapshot it: {}", error.text())),
                retry_at: WallTime(now.0.saturating_add(SNAPSHOT_RETRY_MS)),
                lacks_room: false,
            });
            if !has_level || !mirror.can_spare_all(&LeftOut::new(listed.clone())) {
                return Err(error.reworded(others_wait(mirror, &entry.member.name, error.text())));
            }
        }
        let left_out = LeftOut::new(listed);
        let news = left_out
            .causes()
            .filter(|_| !left_out.has_members_of(&before));
        self.mirror_step(mirror, None, MirrorStep::LeaveOut(left_out, None))
            .await?;
        if let Some(causes) = news {
            event!(self.env, Warn, "node", "mirror {}: {causes}", mirror.name);
        }
        Ok(())
    }
}
