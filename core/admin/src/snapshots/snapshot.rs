//! A snapshot's JSON form, and the requests that create, list, hold, revert to and delete one.

use std::time::Duration;

use hedgerow_env::{VirtualDiskId, WriterId};
use hedgerow_protocol::{
    AdminReply, AdminRequest, SNAPSHOT_PAGE_MAX, SnapshotId, SnapshotRef, SnapshotReply,
    SnapshotReport, SnapshotRequest,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{one_disk, unexpected};
use crate::{AdminClient, AdminError, Disk, DiskDetails, ErrorCode};

/// The lifetime of a temporary snapshot whose owner was killed: enough to copy 15 TiB at 100 MB/s.
const TEMPORARY_KEEP_SECONDS: u64 = 2 * 86_400;
/// How often a revert is tried while snapshots get in between the look-up and the request.
const REVERT_ATTEMPTS: u32 = 4;
/// Pause between two looks at a revert or a flattening.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The contents of a disk at one instant. They never change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Snapshot {
    /// The name of its disk.
    pub disk: String,
    /// The id of its disk.
    pub disk_id: u64,
    /// Its name, unique among the snapshots of its disk.
    pub name: String,
    /// Its id. Later snapshots of the disk have higher ones, and none is used again.
    pub id: u64,
    /// 16 hexadecimal digits that snapshots which were taken together have in common.
    pub group: String,
    /// The size that the disk had.
    pub size_bytes: u64,
    /// Bytes that deleting it frees, before compression and replication; `None` if not measured.
    pub exclusive_bytes: Option<u64>,
    /// When it was taken (RFC 3339).
    pub created_at: String,
    /// When it is deleted, unless it has a hold (RFC 3339); `None` for never, and while a tier keeps it.
    pub expires_at: Option<String>,
    /// The tiers of its disk's schedule that keep it, such as `daily` or `oldest monthly`.
    pub kept_by: Vec<String>,
    /// Whether the disk's schedule took it.
    pub scheduled: bool,
    /// Free text for people.
    pub description: String,
    /// Names that keep it from expiring, and from being deleted without force.
    pub holds: Vec<String>,
    /// Those of `holds` that a tenant has set. No tenant can release or force the others.
    pub tenant_holds: Vec<String>,
    /// The number of disks that were cloned from it and still need it.
    pub clones: u32,
    /// `created_at` in milliseconds since the Unix epoch.
    #[serde(skip)]
    pub created_ms: u64,
    /// `expires_at` in milliseconds since the Unix epoch.
    #[serde(skip)]
    pub expires_ms: Option<u64>,
    /// Whether its disk is a share.
    #[serde(skip)]
    pub is_share: bool,
    /// Its entity tag, for `If-Match`.
    pub etag: String,
}

impl From<SnapshotReport> for Snapshot {
    fn from(report: SnapshotReport) -> Self {
        let record = report.record;
        let mut tenant_holds = record.holds.clone();
        tenant_holds.retain(|hold| record.hold_set_by(hold).is_some());
        let expires = record.expires.filter(|_| !record.kept_by().is_kept());
        Self {
            kept_by: record.kept_by().reasons(),
            etag: crate::etag::snapshot(record.id),
            tenant_holds,
            expires_ms: expires.map(|time| time.0),
            is_share: record.share().is_some(),
            disk: report.disk,
            disk_id: record.id.disk.0,
            name: record.name,
            id: record.id.watermark.0,
            group: format!("{:016x}", record.nonce),
            size_bytes: record.size_bytes,
            exclusive_bytes: report.exclusive_bytes,
            created_at: record.created.to_string(),
            expires_at: expires.map(|time| time.to_string()),
            scheduled: record.is_scheduled,
            description: record.description,
            holds: record.holds,
            clones: record.clones,
            created_ms: record.created.0,
        }
    }
}

impl Snapshot {
    /// `DISK@SNAPSHOT`.
    #[must_use]
    pub fn label(&self) -> String {
        format!("{}@{}", self.disk, self.name)
    }

    /// How requests name it.
    #[must_use]
    pub fn reference(&self) -> SnapshotRef {
        SnapshotRef {
            id: SnapshotId {
                disk: VirtualDiskId(self.disk_id),
                watermark: WriterId(self.id),
            },
            label: self.label(),
        }
    }
}

/// A snapshot to be taken.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSnapshot {
    /// Its name, unique among the snapshots of its disk.
    #[schema(
        pattern = "^[A-Za-z0-9][A-Za-z0-9_.:-]{0,127}$",
        example = "before-upgrade"
    )]
    pub name: String,
    /// Free text for people, at most 1,024 bytes.
    #[serde(default)]
    #[schema(max_length = 1024)]
    pub description: String,
    /// It is deleted this long after it was taken; by default never.
    #[schema(minimum = 1)]
    pub keep_seconds: Option<u64>,
}

/// Which snapshots a page shows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SnapshotFilter {
    /// Only those after this id: the `next` of the page before.
    pub after: Option<u64>,
    /// How many, 1 to 1,000, which is the default.
    pub limit: Option<u32>,
    /// Also measure `exclusive_bytes`, which reads the disk's whole map.
    pub with_space: bool,
}

/// One page of a disk's snapshots, oldest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotPage {
    /// The snapshots.
    pub snapshots: Vec<Snapshot>,
    /// How many the disk has.
    pub total: u64,
    /// The `after` of the next page; `None` on the last.
    pub next: Option<u64>,
}

fn one_snapshot(reply: SnapshotReply) -> Result<Snapshot, AdminError> {
    match reply {
        SnapshotReply::Snapshots(mut reports) if reports.len() == 1 => Ok(reports.remove(0).into()),
        other => Err(unexpected(other)),
    }
}

impl AdminClient {
    fn creation(
        &self,
        disks: Vec<String>,
        new: NewSnapshot,
        nonce: Option<u64>,
    ) -> SnapshotRequest {
        SnapshotRequest::Create {
            nonce: self.nonce_or_drawn(nonce),
            disks,
            name: new.name,
            description: new.description,
            keep_ms: new.keep_seconds.map(|seconds| seconds.saturating_mul(1000)),
        }
    }

    /// Takes a snapshot, which holds every write that was acknowledged before this call. A repeat
    /// with the same `nonce` returns the snapshot taken first.
    ///
    /// # Errors
    /// `NotFound`, `Exists`, `Invalid`, `NeedsUpgrade`, or no answer.
    pub async fn create_snapshot(
        &self,
        disk: &str,
        new: NewSnapshot,
        nonce: Option<u64>,
    ) -> Result<Snapshot, AdminError> {
        let request = self.creation(vec![disk.to_owned()], new, nonce);
        one_snapshot(self.call_snapshots(request).await?)
    }

    /// Takes a snapshot of each disk at one instant, or of none.
    ///
    /// # Errors
    /// As [`AdminClient::create_snapshot`].
    pub async fn create_snapshots(
        &self,
        disks: Vec<String>,
        new: NewSnapshot,
        nonce: Option<u64>,
    ) -> Result<Vec<Snapshot>, AdminError> {
        match self
            .call_snapshots(self.creation(disks, new, nonce))
            .await?
        {
            SnapshotReply::Snapshots(reports) => Ok(reports.into_iter().map(Into::into).collect()),
            other => Err(unexpected(other)),
        }
    }

    /// Takes a snapshot called `PURPOSE-` and 16 random digits, to read a disk that is in use. The
    /// caller deletes it; failing that, it expires after two days.
    ///
    /// # Errors
    /// As [`AdminClient::create_snapshot`].
    pub async fn create_temporary_snapshot(
        &self,
        disk: &str,
        purpose: &str,
    ) -> Result<Snapshot, AdminError> {
        let nonce = self.nonce_or_drawn(None);
        let new = NewSnapshot {
            name: format!("{purpose}-{nonce:016x}"),
            description: format!("temporary, for a running {purpose}"),
            keep_seconds: Some(TEMPORARY_KEEP_SECONDS),
        };
        self.create_snapshot(disk, new, Some(nonce)).await
    }

    /// One page of a disk's snapshots.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, `NeedsUpgrade`, or no answer.
    pub async fn page_snapshots(
        &self,
        disk: &str,
        filter: SnapshotFilter,
    ) -> Result<SnapshotPage, AdminError> {
        let request = SnapshotRequest::List {
            disk: disk.to_owned(),
            after: WriterId(filter.after.unwrap_or(0)),
            limit: filter.limit.unwrap_or(SNAPSHOT_PAGE_MAX),
            with_space: filter.with_space,
        };
        match self.call_snapshots(request).await? {
            SnapshotReply::Page {
                snapshots,
                total,
                has_more,
            } => {
                let snapshots: Vec<Snapshot> = snapshots.into_iter().map(Into::into).collect();
                let next = snapshots.last().filter(|_| has_more).map(|last| last.id);
                Ok(SnapshotPage {
                    snapshots,
                    total,
                    next,
                })
            }
            other => Err(unexpected(other)),
        }
    }

    /// All snapshots of a disk, oldest first; `with_space` as in [`SnapshotFilter`].
    ///
    /// # Errors
    /// As [`AdminClient::page_snapshots`].
    pub async fn list_snapshots(
        &self,
        disk: &str,
        with_space: bool,
    ) -> Result<Vec<Snapshot>, AdminError> {
        let mut filter = SnapshotFilter {
            with_space,
            ..SnapshotFilter::default()
        };
        let mut snapshots = Vec::new();
        loop {
            let page = self.page_snapshots(disk, filter).await?;
            snapshots.extend(page.snapshots);
            filter.after = page.next;
            if filter.after.is_none() {
                return Ok(snapshots);
            }
        }
    }

    /// The snapshot of this name, without its space.
    ///
    /// # Errors
    /// `NotFound`, `NeedsUpgrade`, or no answer.
    pub async fn find_snapshot(&self, disk: &str, name: &str) -> Result<Snapshot, AdminError> {
        let (disk, name) = (disk.to_owned(), name.to_owned());
        one_snapshot(
            self.call_snapshots(SnapshotRequest::Show { disk, name })
                .await?,
        )
    }

    /// The snapshot of this name, with its space.
    ///
    /// # Errors
    /// As [`AdminClient::find_snapshot`].
    pub async fn show_snapshot(&self, disk: &str, name: &str) -> Result<Snapshot, AdminError> {
        let found = self.find_snapshot(disk, name).await?;
        let filter = SnapshotFilter {
            after: Some(found.id.saturating_sub(1)),
            limit: Some(1),
            with_space: true,
        };
        let measured = self.page_snapshots(disk, filter).await?.snapshots.pop();
        let is_same = |other: &Snapshot| (other.disk_id, other.id) == (found.disk_id, found.id);
        Ok(measured.filter(is_same).unwrap_or(found))
    }

    /// Deletes a snapshot; with `force`, also one that has holds. Succeeds if it is already gone.
    /// Its clones keep their data.
    ///
    /// # Errors
    /// A refusal because of its holds, or no answer.
    pub async fn delete_snapshot(
        &self,
        snapshot: &Snapshot,
        force: bool,
    ) -> Result<(), AdminError> {
        let snapshot = snapshot.reference();
        let request = SnapshotRequest::Delete { snapshot, force };
        self.call_snapshots(request).await.map(drop)
    }

    /// What releasing `hold` destroys, if that is the last hold of a snapshot that has expired.
    #[must_use]
    pub fn release_consequence(&self, snapshot: &Snapshot, hold: &str) -> Option<String> {
        let has_expired = snapshot.expires_ms? <= self.env.wall().0;
        (has_expired && snapshot.holds == [hold]).then(|| {
            let label = snapshot.label();
            format!("{label} has expired, so without the hold {hold} it is deleted.")
        })
    }

    /// Adds the hold of this name, or removes it. Both are idempotent.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, `Forbidden` if a tenant releases the provider's hold, a refusal of one
    /// hold too many, or no answer.
    pub async fn set_hold(
        &self,
        snapshot: &Snapshot,
        hold: &str,
        is_held: bool,
    ) -> Result<Snapshot, AdminError> {
        let request = SnapshotRequest::Hold {
            snapshot: snapshot.reference(),
            hold: hold.to_owned(),
            is_held,
        };
        one_snapshot(self.call_snapshots(request).await?)
    }

    /// Begins to revert a disk that has not been attached since `seen` was read, after taking the
    /// snapshot that undoes that. If the result is still `reverting`, the work goes on in the
    /// background: see [`AdminClient::wait_for_disk`].
    ///
    /// # Errors
    /// `InUse`, `Protected`, `NotFound`, `QuotaExceeded`, a refusal because the disk has changed,
    /// or no answer.
    pub async fn revert_disk(
        &self,
        seen: &Disk,
        snapshot: &Snapshot,
        nonce: Option<u64>,
    ) -> Result<DiskDetails, AdminError> {
        self.request_revert(seen, snapshot, nonce, true).await
    }

    async fn request_revert(
        &self,
        seen: &Disk,
        snapshot: &Snapshot,
        nonce: Option<u64>,
        takes_undo: bool,
    ) -> Result<DiskDetails, AdminError> {
        if seen.id != snapshot.disk_id {
            let message = format!("{} was replaced by another disk of that name", seen.name);
            return Err(AdminError::new(ErrorCode::Changed, message));
        }
        let (nonce, generation) = (self.nonce_or_drawn(nonce), seen.generation);
        let request = AdminRequest::Snapshots(SnapshotRequest::RevertDisk {
            nonce,
            snapshot: snapshot.reference(),
            generation,
            takes_undo,
        });
        let reply = match self.call(request).await {
            // A node of 1.0.0 takes no snapshot, so it is asked only if none is wanted.
            Err(error) if error.code == ErrorCode::NeedsUpgrade && !takes_undo => {
                let request = SnapshotRequest::Revert {
                    nonce,
                    snapshot: snapshot.reference(),
                    generation,
                };
                self.call(AdminRequest::Snapshots(request)).await
            }
            reply => reply,
        };
        match reply {
            Ok(AdminReply::Snapshots(reply)) => one_disk(*reply),
            Ok(other) => Err(AdminError::unexpected(&other)),
            Err(error) if error.code == ErrorCode::NeedsUpgrade && takes_undo => {
                let message = format!(
                    "{error}. An older node takes no snapshot that undoes a revert: take one \
                     yourself, and revert without another (CLI: --no-undo) (REST: ?undo=false)"
                );
                Err(AdminError::new(ErrorCode::NeedsUpgrade, message))
            }
            Err(error) => Err(error),
        }
    }

    /// As [`AdminClient::revert_disk`], for the snapshot's disk as it is now.
    ///
    /// # Errors
    /// As [`AdminClient::revert_disk`].
    pub async fn revert_to(
        &self,
        snapshot: &Snapshot,
        nonce: Option<u64>,
    ) -> Result<DiskDetails, AdminError> {
        self.revert_with(snapshot, nonce, true).await
    }

    /// As [`AdminClient::revert_to`]. Without `takes_undo`, what was written since the newest
    /// snapshot is lost.
    ///
    /// # Errors
    /// As [`AdminClient::revert_disk`].
    pub async fn revert_with(
        &self,
        snapshot: &Snapshot,
        nonce: Option<u64>,
        takes_undo: bool,
    ) -> Result<DiskDetails, AdminError> {
        let mut attempt = 1;
        loop {
            let seen = self.find_disk(&snapshot.disk).await?;
            match (self.request_revert(&seen, snapshot, nonce, takes_undo)).await {
                Err(error) if error.code == ErrorCode::Changed && attempt < REVERT_ATTEMPTS => {
                    attempt += 1
                }
                result => return result,
            }
        }
    }

    /// Looks at a disk until `is_done`, beginning with `details`.
    ///
    /// # Errors
    /// `NotFound` if it was deleted, or no answer for a minute. The work goes on in that case.
    pub async fn wait_for_disk(
        &self,
        mut details: DiskDetails,
        is_done: impl Fn(&DiskDetails) -> bool,
    ) -> Result<DiskDetails, AdminError> {
        let (name, id) = (details.disk.name.clone(), details.disk.id);
        while !is_done(&details) {
            self.env.sleep(POLL_INTERVAL).await;
            details = self.with_retries(|| self.show_disk(&name)).await?;
            if details.disk.id != id {
                let message = format!("{name} was deleted meanwhile");
                return Err(AdminError::new(ErrorCode::NotFound, message));
            }
        }
        Ok(details)
    }
}
