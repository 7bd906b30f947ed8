//! Snapshots, clones, and the contents of disks.
//!
//! Invariant: a [`Snapshot`] that was looked up is named by its id from then on, so no later
//! request can hit another snapshot that has taken its name.

mod changes;
mod clones;
mod filling;
mod schedule;
mod snapshot;
mod transfer;

use hedgerow_protocol::{AdminReply, AdminRequest, SnapshotReply, SnapshotRequest};

pub use self::changes::{ChangePage, ChangedRange};
pub use self::clones::{CloneSpec, DiskParent, DiskSpace, FamilyDisk, FlatteningState};
pub use self::filling::{INCOMPLETE_PREFIX, IncompleteDisk};
pub use self::schedule::SnapshotSchedule;
pub use self::snapshot::{NewSnapshot, Snapshot, SnapshotFilter, SnapshotPage};
pub use self::transfer::Extent;
use crate::{AdminClient, AdminError, DiskDetails, ErrorCode};

fn unexpected(reply: SnapshotReply) -> AdminError {
    match reply {
        // Its debug form would put a disk's contents into the message.
        SnapshotReply::Data(data) => {
            let message = format!("unexpected answer: {} bytes of data", data.len());
            AdminError::new(ErrorCode::UnknownOutcome, message)
        }
        other => AdminError::unexpected(&AdminReply::Snapshots(Box::new(other))),
    }
}

fn one_disk(reply: SnapshotReply) -> Result<DiskDetails, AdminError> {
    match reply {
        SnapshotReply::Disk(report) => Ok((*report).into()),
        other => Err(unexpected(other)),
    }
}

impl AdminClient {
    pub(crate) async fn call_snapshots(
        &self,
        request: SnapshotRequest,
    ) -> Result<SnapshotReply, AdminError> {
        match self.call(AdminRequest::Snapshots(request)).await? {
            AdminReply::Snapshots(reply) => Ok(*reply),
            other => Err(AdminError::unexpected(&other)),
        }
    }
}
