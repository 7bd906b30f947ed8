//! Takes one scheduled snapshot, or expires those that are due.
//!
//! Invariant: all attempts at one disk and interval have one name and nonce, so a former leader or
//! a clock that steps back takes no duplicate.
//! Does not: decide when (`service/scheduler.rs` does).

pub(super) mod queue;

use std::sync::Arc;

use hedgerow_env::event;
use hedgerow_pages::root::scheduled_name;
use hedgerow_protocol::{Schedule, SnapshotCommand};

use self::queue::SnapshotJob;
use super::Snapshots;
use super::create::SnapshotSpec;
use crate::control::AdminError;

impl Snapshots {
    /// Returns whether the snapshot exists.
    pub(in crate::admin) async fn take_scheduled(
        self: &Arc<Self>,
        job: SnapshotJob,
        disk: String,
        schedule: Schedule,
    ) -> bool {
        let SnapshotJob::Snapshot { disk: id, interval } = job else {
            unreachable!("only a snapshot has a disk");
        };
        let name = scheduled_name(interval);
        let wanted = SnapshotSpec {
            nonce: queue::nonce_of(id, interval),
            disks: vec![(disk.clone(), Some(id))],
            name: name.clone(),
            owner: None,
            keep_ms: Some(schedule.keep_ms),
            is_scheduled: true,
            point: None,
            description: String::new(),
        };
        let taken = self.take_snapshots(wanted).await;
        match &taken {
            Ok(_) => event!(self.env, Info, "snapshots", "took {disk}@{name}"),
            Err(error) => event!(
                self.env,
                Warn,
                "snapshots",
                { disk = disk },
                "the scheduled snapshot {name} will be retried: {}",
                error.text()
            ),
        }
        taken.is_ok()
    }

    /// Returns whether the root has answered.
    pub(in crate::admin) async fn expire_snapshots(&self) -> bool {
        let now = self.env.cluster_time().earliest;
        let expired: Result<_, AdminError> =
            self.snapshot_command(SnapshotCommand::Expire { now }).await;
        for record in expired.iter().flatten() {
            let (disk, name) = (record.id.disk, &record.name);
            event!(self.env, Info, "snapshots", "{name} of {disk} has expired");
        }
        expired.is_ok()
    }
}
