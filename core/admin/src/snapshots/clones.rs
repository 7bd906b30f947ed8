//! Clones, their families, and the space that disks share.

use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{
    DiskEdit, Extensions, FamilyMember, Flattening, NewClone, ParentLink, SnapshotReply,
    SnapshotRequest,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{one_disk, unexpected};
use crate::tenancy::{former_access, nullable};
use crate::{
    AdminClient, AdminError, Disk, DiskAccessChange, DiskDetails, HasPolicy as _, QosChange,
    with_policy_fields,
};

with_policy_fields! {
    changeable,
    /// A clone to be created. It takes from its parent the policy, owner, class, access rules and
    /// limits that are not given, and always the block size, the deduplication and the cipher.
    /// Its number of copies applies to what is written to it.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub struct CloneSpec {
        /// Its name, unique in the cluster.
        #[schema(pattern = "^[a-z0-9.-]{1,128}$", example = "db-1-test")]
        pub name: String,
        /// The snapshot to clone; by default the disk as it is now.
        #[schema(pattern = "^[A-Za-z0-9][A-Za-z0-9_.:-]{0,127}$")]
        pub snapshot: Option<String>,
        /// Its size, if it is to be larger than the snapshot: a multiple of the block size.
        #[schema(minimum = 512, maximum = 1152921504606846976_u64, multiple_of = 512)]
        pub size_bytes: Option<u64>,
        /// Whether it refuses writes. This cannot be changed later.
        #[serde(default)]
        pub read_only: bool,
        /// Free text for people, at most 1,024 bytes.
        #[schema(max_length = 1024)]
        pub description: Option<String>,
        /// Its owner; `null` for none. A tenant's disks are always its own.
        #[serde(default, deserialize_with = "nullable")]
        #[schema(value_type = Option<String>, max_length = 63)]
        pub tenant: Option<Option<String>>,
        /// Keeps the access rules, or a bucket's grants, although the tenant changes. Without this,
        /// `drop_access` or new rules in `access`, another tenant is refused unless the disk is
        /// closed or the bucket private. Without this, new rules replace all former ones.
        #[serde(default)]
        pub keep_access: bool,
        /// Removes all former access rules, or a bucket's grants and notification rules.
        #[serde(default)]
        pub drop_access: bool,
        /// The class to take its policy and QoS limits from; `null` for none.
        #[serde(default, deserialize_with = "nullable")]
        #[schema(value_type = Option<String>, max_length = 63)]
        pub class: Option<Option<String>>,
        /// The data centres that its copies stay within; empty for any.
        #[schema(max_items = 12)]
        pub data_centres: Option<Vec<String>>,
        /// Whether it refuses deletion and shrinking.
        #[serde(default)]
        pub protected: bool,
        /// Who may use it.
        #[serde(default)]
        pub access: DiskAccessChange,
        /// Its limits.
        #[serde(default)]
        pub qos: QosChange,
    }
}

/// The snapshot that a disk was cloned from. Either may have been deleted since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct DiskParent {
    /// The name of its disk.
    pub disk: String,
    /// The id of its disk.
    pub disk_id: u64,
    /// Its name.
    pub snapshot: String,
    /// Its id.
    pub snapshot_id: u64,
}

impl From<ParentLink> for DiskParent {
    fn from(link: ParentLink) -> Self {
        Self {
            disk: link.disk_name,
            disk_id: link.id.disk.0,
            snapshot: link.snapshot_name,
            snapshot_id: link.id.watermark.0,
        }
    }
}

/// How far a clone is from holding all of its data itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum FlatteningState {
    /// It was not asked for, or a revert has undone it.
    #[default]
    None,
    /// Inherited data is being copied.
    Running,
    /// The disk has all its data. Its earlier snapshots may still need the parent.
    Done,
}

impl From<Flattening> for FlatteningState {
    fn from(flattening: Flattening) -> Self {
        match flattening {
            Flattening::NotAsked => Self::None,
            Flattening::Running => Self::Running,
            Flattening::Done => Self::Done,
        }
    }
}

/// The space of a disk, before compression and replication.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct DiskSpace {
    /// Bytes that the disk reads as data, inherited ones included.
    pub mapped_bytes: u64,
    /// Of those, bytes that no snapshot or other disk shares.
    pub exclusive_bytes: u64,
    /// Of those, bytes that are stored under the policy of an ancestor, and not its own.
    pub inherited_bytes: u64,
    /// Bytes that only its snapshots, and their clones, still hold.
    pub snapshot_bytes: u64,
}

/// One of the disks that descend from the same disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct FamilyDisk {
    /// Its name, which another disk may have taken if it is deleted.
    pub name: String,
    /// Its id.
    pub id: u64,
    /// Whether it is deleted, and kept only for its clones.
    pub deleted: bool,
    /// Its size.
    pub size_bytes: u64,
    /// The number of its snapshots.
    pub snapshots: u64,
    /// The snapshot that it was cloned from and still needs.
    pub parent: Option<DiskParent>,
    /// Whether it is being flattened.
    pub flattening: FlatteningState,
    /// Whether it refuses writes.
    pub read_only: bool,
}

impl From<FamilyMember> for FamilyDisk {
    fn from(member: FamilyMember) -> Self {
        Self {
            name: member.name,
            id: member.disk.0,
            deleted: member.is_deleted,
            size_bytes: member.size_bytes,
            snapshots: member.ancestry.snapshots,
            parent: member.ancestry.parent.map(Into::into),
            flattening: member.ancestry.flattening.into(),
            read_only: member.ancestry.is_read_only,
        }
    }
}

impl AdminClient {
    /// Clones `disk` without copying, and returns when clients can log in to the clone. A repeat
    /// with the same `nonce` returns the clone made first.
    ///
    /// # Errors
    /// `NotFound`, `Exists`, `Invalid`, `QuotaExceeded`, `NeedsUpgrade`, or no answer.
    pub async fn clone_disk(
        &self,
        disk: &str,
        spec: CloneSpec,
        nonce: Option<u64>,
    ) -> Result<DiskDetails, AdminError> {
        let policy = spec.policy();
        policy.check()?;
        let mut edit = policy.added_to(DiskEdit {
            tenant: spec.tenant.into(),
            class: spec.class.into(),
            description: spec.description,
            data_centres: spec.data_centres,
            protected: spec.protected.then_some(true),
            qos: spec.qos.into(),
            ..spec.access.into_edit()?
        });
        edit.set_former_access(former_access(spec.keep_access, spec.drop_access)?);
        let request = SnapshotRequest::Clone(Box::new(NewClone {
            nonce: self.nonce_or_drawn(nonce),
            disk: disk.to_owned(),
            snapshot: spec.snapshot,
            name: spec.name,
            size_bytes: spec.size_bytes,
            is_read_only: spec.read_only,
            edit,
            extensions: Extensions::default(),
        }));
        one_disk(self.call_snapshots(request).await?)
    }

    /// Begins to copy what a clone inherits into the clone, in the background.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, `NeedsUpgrade`, or no answer.
    pub async fn flatten_disk(&self, disk: &Disk) -> Result<DiskDetails, AdminError> {
        let (name, disk) = (disk.name.clone(), VirtualDiskId(disk.id));
        one_disk(
            self.call_snapshots(SnapshotRequest::Flatten { name, disk })
                .await?,
        )
    }

    /// Measures a disk's space, which reads its whole map.
    ///
    /// # Errors
    /// `NotFound`, `NeedsUpgrade`, or no answer.
    pub async fn disk_space(&self, disk: &str) -> Result<DiskSpace, AdminError> {
        let disk = disk.to_owned();
        match self.call_snapshots(SnapshotRequest::Space { disk }).await? {
            SnapshotReply::Space(report) => Ok(DiskSpace {
                mapped_bytes: report.mapped_bytes,
                exclusive_bytes: report.exclusive_bytes,
                inherited_bytes: report.inherited_bytes,
                snapshot_bytes: report.snapshot_bytes,
            }),
            other => Err(unexpected(other)),
        }
    }

    /// The disks that share data with `disk`, and itself, oldest first.
    ///
    /// # Errors
    /// `NotFound`, `NeedsUpgrade`, or no answer.
    pub async fn disk_family(&self, disk: &str) -> Result<Vec<FamilyDisk>, AdminError> {
        let disk = disk.to_owned();
        match self
            .call_snapshots(SnapshotRequest::Family { disk })
            .await?
        {
            SnapshotReply::Family(members) => Ok(members.into_iter().map(Into::into).collect()),
            other => Err(unexpected(other)),
        }
    }
}
