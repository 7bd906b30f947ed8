//! The guards that a deletion or a revert passes over: holds on snapshots, and object lock.
//!
//! Invariant: a warning reads the same before and after the change, so a prompt can show it too.
//! Does not: refuse or audit what an operator asks for. The node does.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use hedgerow_env::ByteCount;
use hedgerow_protocol::{BUCKET_ADDRESS_BYTES, is_backup_hold};

use crate::{AdminClient, AdminError, DeleteOptions, Disk, ErrorCode, Mirror, Snapshot};

/// Holds that get a warning of their own. With the next limit, all fit an HTTP header of 8 KiB.
const HOLDS_NAMED_MAX: usize = 10;
/// Snapshots that the warning of one hold names.
const SNAPSHOTS_NAMED_MAX: usize = 3;

/// One warning for each hold. `holds` has the name of a hold, and of a snapshot that has it.
fn hold_warnings<'a>(disk: &str, holds: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<String> {
    let mut by_hold: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (hold, snapshot) in holds {
        by_hold.entry(hold).or_default().push(snapshot);
    }
    let warning = |(hold, snapshots): (&&str, &Vec<&str>)| {
        let (named, rest) = snapshots.split_at(snapshots.len().min(SNAPSHOTS_NAMED_MAX));
        let which = match (named, rest.len()) {
            ([one], _) => format!("snapshot {one}"),
            (_, 0) => format!("snapshots {}", named.join(", ")),
            (_, more) => format!("snapshots {} and {more} more", named.join(", ")),
        };
        format!("deleting {disk} also deletes its {which}, held by {hold}")
    };
    let mut warnings: Vec<String> = by_hold.iter().take(HOLDS_NAMED_MAX).map(warning).collect();
    if by_hold.len() > HOLDS_NAMED_MAX {
        let holds = by_hold.len();
        warnings.push(format!("the snapshots of {disk} have {holds} holds in all"));
    }
    warnings
}

impl AdminClient {
    /// What deleting the disk or bucket of this name by force would destroy although it is guarded:
    /// locked versions, and snapshots with holds. Ask before the deletion.
    pub async fn deletion_warnings(&self, name: &str) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.lock_warning(name, "deleting").await);
        match self.held_snapshots(name).await {
            Ok(held) => warnings.extend(held),
            Err(error) => warnings.push(format!(
                "the holds on the snapshots of {name} are unknown: {error}"
            )),
        }
        warnings
    }

    /// One warning for each hold on the snapshots of a disk, except for those of backups.
    async fn held_snapshots(&self, name: &str) -> Result<Vec<String>, AdminError> {
        let snapshots = match self.list_snapshots(name, false).await {
            Err(it) if it.code == ErrorCode::NotFound => vec![],
            listed => listed?,
        };
        let holds = snapshots.iter().flat_map(|snapshot| {
            (snapshot.holds.iter()).map(|hold| (hold.as_str(), snapshot.name.as_str()))
        });
        let holds = holds.filter(|(hold, _)| !is_backup_hold(hold));
        Ok(hold_warnings(name, holds))
    }

    /// As [`AdminClient::deletion_warnings`], for deleting a mirror together with its disks.
    pub async fn mirror_deletion_warnings(&self, mirror: &Mirror) -> Vec<String> {
        let mut asking = Vec::new();
        for name in &mirror.disks {
            asking.push(Box::pin(self.deletion_warnings(name)));
        }
        join_all(asking).await.concat()
    }

    /// Fails with `Held` if a snapshot of the disk has a hold that is not a backup's.
    pub(crate) async fn refuse_held_snapshots(&self, name: &str) -> Result<(), AdminError> {
        match self.held_snapshots(name).await?.first() {
            Some(warning) => {
                let message = format!("{warning}: release the hold, or force the deletion");
                Err(AdminError::new(ErrorCode::Held, message))
            }
            None => Ok(()),
        }
    }

    /// Deletes a disk that a failed command or a drill has created, and purges it if the caller
    /// may. Nobody would confirm a warning, so a disk with a held snapshot stays, and the error is
    /// `Changed`.
    pub(crate) async fn delete_leftover(&self, disk: &Disk) -> Result<(), AdminError> {
        if let Some(warning) = self.held_snapshots(&disk.name).await?.first() {
            let message = format!("the disk {} is kept, since {warning}", disk.name);
            return Err(AdminError::new(ErrorCode::Changed, message));
        }
        let options = |purge| DeleteOptions {
            force: true,
            purge,
            revision: None,
        };
        match self.delete_disk_with(disk, options(true)).await {
            // The caller is a tenant, or the cluster is held after a recovery.
            Err(it) if matches!(it.code, ErrorCode::Forbidden | ErrorCode::Protected) => {
                self.delete_disk_with(disk, options(false)).await.map(drop)
            }
            deleted => deleted.map(drop),
        }
    }

    /// As [`AdminClient::deletion_warnings`], for a revert, which keeps all snapshots. A revert to
    /// a smaller snapshot also gets a warning.
    pub async fn revert_warnings(&self, snapshot: &Snapshot) -> Vec<String> {
        if snapshot.size_bytes == BUCKET_ADDRESS_BYTES {
            return Vec::from_iter(self.lock_warning(&snapshot.disk, "reverting").await);
        }
        match self.find_disk(&snapshot.disk).await {
            Ok(disk) if snapshot.size_bytes < disk.size_bytes => {
                let (from, to) = (ByteCount(disk.size_bytes), ByteCount(snapshot.size_bytes));
                vec![format!(
                    "reverting {} shrinks it from {from} to {to}",
                    disk.name
                )]
            }
            _ => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_hold_is_named_once_with_its_first_snapshots() {
        let audit = ["a", "b", "c", "d", "e"].map(|snapshot| ("audit", snapshot));
        let expected = [
            "deleting db also deletes its snapshots a, b, c and 2 more, held by audit",
            "deleting db also deletes its snapshot b, held by legal",
        ];
        let holds = audit.into_iter().chain([("legal", "b")]);
        assert_eq!(hold_warnings("db", holds), expected);

        let many: Vec<String> = (0..30).map(|number| format!("case-{number}")).collect();
        let warnings = hold_warnings("db", many.iter().map(|hold| (hold.as_str(), "a")));
        let last = "the snapshots of db have 30 holds in all";
        assert_eq!(warnings[HOLDS_NAMED_MAX..], [last]);
    }
}
