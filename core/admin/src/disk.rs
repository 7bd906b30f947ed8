//! Virtual disks: their JSON forms, and the requests that create, show and change them.
//!
//! Invariant: a change names the disk by its id, never by its name. A retry therefore cannot hit
//! another disk that has taken the name meanwhile.

use hedgerow_env::{Generation, VirtualDiskId};
use hedgerow_protocol::{
    AdminReply, AdminRequest, DiskEdit, DiskReport, DiskState, DiskView, Policy, PolicyChange,
    SetPolicy, TenancyRequest,
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{
    AccessNotice, AdminClient, AdminError, BucketTotals, DiskAccess, DiskKind, DiskParent,
    FlatteningState, Qos, ShareDetails, SnapshotSchedule,
};

/// A disk to be created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewDisk {
    /// Its name.
    pub name: String,
    /// Its size: a multiple of the policy's block size.
    pub size_bytes: u64,
    /// Its policy.
    pub policy: Policy,
    /// Free text for people.
    pub description: String,
    /// Whether it refuses deletion and shrinking.
    pub protected: bool,
}

/// A virtual disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Disk {
    /// Its name.
    pub name: String,
    /// Its id, which is never used again.
    pub id: u64,
    /// Its size.
    pub size_bytes: u64,
    /// As in `policy`.
    pub replication_factor: u8,
    /// Its whole policy.
    #[schema(value_type = crate::schema::Policy)]
    pub policy: Policy,
    /// As in `policy`.
    pub block_size: u32,
    /// Whether it can be attached.
    #[schema(value_type = crate::schema::DiskState)]
    pub state: DiskState,
    /// Where nodes export it.
    pub urls: Vec<String>,
    /// Free text for people.
    pub description: String,
    /// A resize or a revert is conditional on this.
    #[serde(skip)]
    pub(crate) generation: Generation,
}

impl Disk {
    /// Whether it has the size of every bucket's disk. [`DiskDetails::kind`] says if it is one.
    #[must_use]
    pub const fn may_be_bucket(&self) -> bool {
        self.size_bytes == hedgerow_protocol::BUCKET_ADDRESS_BYTES
    }
}

impl From<DiskView> for Disk {
    fn from(DiskView { record, urls }: DiskView) -> Self {
        Self {
            name: record.name,
            id: record.disk.0,
            size_bytes: record.size_bytes,
            replication_factor: record.policy.replication_factor,
            block_size: record.policy.block_size,
            policy: record.policy,
            state: record.state,
            urls,
            description: record.description,
            generation: record.generation,
        }
    }
}

/// A client with an open session to a disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct ConnectedClient {
    /// Its name, such as an iSCSI initiator name or an NVMe host NQN.
    pub name: String,
    /// The node that it is connected to.
    pub node: String,
}

/// A disk with its options, its usage and its users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct DiskDetails {
    /// The disk.
    #[serde(flatten)]
    pub disk: Disk,
    /// What it holds.
    pub kind: DiskKind,
    /// A bucket's totals, which may be a few seconds old; `None` for other kinds, or if unknown.
    pub bucket: Option<BucketTotals>,
    /// `None` unless it is a share.
    pub share: Option<ShareDetails>,
    /// Whether it refuses deletion and shrinking.
    pub protected: bool,
    /// Whether its tenant has set the protection, and so may lift it.
    pub protected_by_tenant: bool,
    /// Only in the answer to a revert: the name of the snapshot that undoes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undo_snapshot: Option<String>,
    /// The codec of new writes, if `policy` compresses them.
    #[schema(value_type = crate::schema::Codec)]
    pub codec: hedgerow_protocol::Codec,
    /// The scheme of erasure coding; `null` if that is off.
    #[schema(value_type = Option<crate::schema::ErasureScheme>)]
    pub erasure: Option<hedgerow_env::Scheme>,
    /// Copies are coded once they are this old; `null` without a scheme.
    pub erasure_after_seconds: Option<u32>,
    /// Whether it is a Cluster Shared Volume of a Windows failover cluster.
    pub csv: bool,
    /// Whether it is for raw device mapping: masked to named hosts, and never shrunk.
    pub rdm: bool,
    /// iSCSI hosts are warned when this share of its size is mapped.
    pub space_threshold_percent: Option<u8>,
    /// The data centres that its copies stay within; empty for any.
    pub data_centres: Vec<String>,
    /// The tenant that owns it.
    pub tenant: Option<String>,
    /// The class of service that its settings were taken from.
    pub class: Option<String>,
    /// Who may use it.
    pub access: DiskAccess,
    /// Whether no host may use it, since it was closed and `access` has named none yet.
    pub closed: bool,
    /// Set if every host may write it, or if it is closed.
    pub access_notice: Option<AccessNotice>,
    /// A node that exports it with `iscsi.chap_secret`, if it has no login of its own. Only the
    /// iSCSI portals that have such a secret then serve it.
    pub chap_node: Option<String>,
    /// How fast it may be used.
    pub qos: Qos,
    /// The number of its snapshots.
    pub snapshots: u64,
    /// When snapshots are taken and deleted.
    pub schedule: Option<SnapshotSchedule>,
    /// When the schedule takes its next snapshot (RFC 3339).
    pub next_snapshot_at: Option<String>,
    /// The snapshot that it was cloned from, while it or one of its snapshots needs that.
    pub parent: Option<DiskParent>,
    /// Whether it is being flattened.
    pub flattening: FlatteningState,
    /// Whether a revert is under way, during which it cannot be attached.
    pub reverting: bool,
    /// Whether it refuses writes.
    pub read_only: bool,
    /// Its mirror; left out if it has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirror: Option<crate::DiskMirror>,
    /// Bytes that are mapped: written, and not trimmed since.
    pub used_bytes: Option<u64>,
    /// Bytes that one copy takes, after compression. Erasure-coded data counts without its parity.
    pub stored_bytes: Option<u64>,
    /// Where those are. Known for the residence `auto`, and in a cluster with both kinds of pool.
    pub tiers: Option<crate::DiskTiers>,
    /// How much is erasure-coded; `null` if nothing is or is to be, or if some shard did not report it.
    pub coding: Option<crate::Coding>,
    /// Its verdict: the worse of those in `replication` and `condition`.
    pub health: Option<crate::Health>,
    /// What makes its hosts wait or fail, if anything does.
    pub condition: Option<crate::DiskCondition>,
    /// The state of its copies; `None` if some shard did not report it.
    pub replication: Option<crate::DiskHealth>,
    /// The other disks whose faults `replication` includes; the worst four.
    pub faulty_sources: Vec<crate::FaultySource>,
    /// The nodes that have it attached.
    pub attached_to: Vec<String>,
    /// How those nodes hold it; `null` while it is not attached.
    pub attachment_mode: Option<crate::AttachmentMode>,
    /// Whether another node waits for the exclusive holder of this clustered disk to share it.
    pub attachment_wanted: bool,
    /// The clients of the nodes that answered; `None` when the node that was asked cannot know.
    pub clients: Option<Vec<ConnectedClient>>,
    /// Clients that were connected when it was reverted, or when a disk of its name was deleted.
    /// They are refused until they are admitted.
    pub refused_clients: Vec<String>,
    /// What is missing from the fields above and why, and advice.
    pub warnings: Vec<String>,
    /// A change of options is conditional on this.
    #[serde(skip)]
    pub(crate) revision: u64,
    /// Its entity tag, for `If-Match`.
    pub etag: String,
}

const fn kind_of(is_bucket: bool, is_share: bool) -> DiskKind {
    match (is_bucket, is_share) {
        (true, _) => DiskKind::Bucket,
        (false, true) => DiskKind::Share,
        (false, false) => DiskKind::Block,
    }
}

impl From<DiskReport> for DiskDetails {
    fn from(report: DiskReport) -> Self {
        let (data_centres, codec) = (report.data_centres(), report.codec());
        let (copies, erasure) = (report.replication(), report.erasure());
        let coding = crate::Coding::of(copies.as_ref(), erasure);
        let faulty_sources = crate::FaultySource::all_of(copies.as_ref());
        let replication = copies.map(crate::DiskHealth::from);
        let (tenancy, ancestry) = (report.tenancy(), report.ancestry());
        let (bucket, share) = (report.bucket(), report.share());
        let kind = kind_of(bucket.is_some(), share.is_some());
        let access = DiskAccess::of(&tenancy, share.as_ref(), kind);
        let scsi = tenancy.scsi();
        let condition = crate::DiskCondition::attached_to(&report.extensions);
        let blocked = condition.as_ref().map(|condition| condition.health);
        let tiers = crate::DiskTiers::of(&report);
        let chap_node = report.chap_node();
        let (mode, attachment_wanted) = (report.mode(), report.is_wanted());
        let clients = report.clients.into_iter();
        let clients = clients.map(|(node, name)| ConnectedClient { name, node });
        let mut details = Self {
            etag: crate::etag::disk(&report.view.record, report.revision),
            kind,
            share: share
                .map(|summary| ShareDetails::new(&summary, &report.view.urls, &access.exports)),
            disk: report.view.into(),
            bucket: bucket.and_then(|summary| summary.usage).map(Into::into),
            protected: report.protected,
            protected_by_tenant: report.extensions.protected_by().is_some(),
            undo_snapshot: (report.extensions.get(hedgerow_protocol::TAG_UNDO_SNAPSHOT))
                .map(|name| String::from_utf8_lossy(name).into_owned()),
            codec,
            erasure: erasure.map(|it| it.scheme),
            erasure_after_seconds: erasure.map(|it| it.after_seconds),
            coding,
            csv: scsi.csv,
            rdm: scsi.rdm,
            space_threshold_percent: scsi.space_threshold_percent,
            data_centres,
            access,
            closed: tenancy.is_closed(),
            access_notice: None,
            chap_node,
            qos: tenancy.qos.into(),
            tenant: tenancy.labels.tenant,
            class: tenancy.labels.class,
            snapshots: ancestry.snapshots,
            schedule: SnapshotSchedule::of(&ancestry),
            next_snapshot_at: SnapshotSchedule::reported_next(&report.extensions),
            parent: ancestry.parent.map(Into::into),
            flattening: ancestry.flattening.into(),
            reverting: ancestry.is_reverting,
            read_only: ancestry.is_read_only,
            mirror: crate::DiskMirror::attached_to(&report.extensions),
            used_bytes: report.used_bytes,
            stored_bytes: report.stored_bytes,
            tiers,
            health: (replication.as_ref().map(|copies| copies.health)).max(blocked),
            condition,
            replication,
            faulty_sources,
            attached_to: report.attached_to,
            attachment_mode: mode.map(Into::into),
            attachment_wanted,
            clients: Some(clients.collect()),
            refused_clients: report.refused_clients,
            warnings: report.warnings,
            revision: report.revision,
        };
        details.access_notice = AccessNotice::of(&details);
        details
    }
}

impl DiskDetails {
    /// How often its name, policy or access rules have been changed.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    fn of(reply: AdminReply) -> Result<Self, AdminError> {
        match reply {
            AdminReply::DiskReport(report) => Ok((*report).into()),
            other => Err(AdminError::unexpected(&other)),
        }
    }
}

impl AdminClient {
    /// Creates a disk, and returns once clients can log in to it.
    ///
    /// # Errors
    /// `Exists`, `Invalid`, `NeedsUpgrade`, or no answer.
    pub async fn create_disk(&self, disk: NewDisk) -> Result<DiskDetails, AdminError> {
        self.create_disk_in(disk, Vec::new()).await
    }

    /// Sends the one request that creates a disk or a share.
    pub(crate) async fn create(
        &self,
        nonce: u64,
        name: String,
        size_bytes: u64,
        edit: DiskEdit,
    ) -> Result<DiskDetails, AdminError> {
        let request = TenancyRequest::CreateDisk {
            nonce,
            name,
            size_bytes,
            edit: Box::new(edit),
        };
        self.one_disk(request).await
    }

    /// As [`AdminClient::create_disk`], for a disk whose copies stay within `data_centres`: any
    /// number for a data-centre-aware disk, or one for a rack-aware one.
    ///
    /// # Errors
    /// As [`AdminClient::create_disk`].
    pub async fn create_disk_in(
        &self,
        disk: NewDisk,
        data_centres: Vec<String>,
    ) -> Result<DiskDetails, AdminError> {
        let (description, protected) = (disk.description, disk.protected);
        let mut edit = DiskEdit::of_new_disk(&disk.policy, description, protected, data_centres);
        edit.await_nodes();
        let nonce = self.nonce_or_drawn(None);
        self.create(nonce, disk.name, disk.size_bytes, edit).await
    }

    /// Every disk, by name. Cheaper than [`AdminClient::show_disks`]: no shard is asked.
    ///
    /// # Errors
    /// No answer.
    pub async fn list_disks(&self) -> Result<Vec<Disk>, AdminError> {
        match self.call(AdminRequest::ListDisks).await? {
            AdminReply::Disks(views) => Ok(views.into_iter().map(Into::into).collect()),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    /// Every disk, by name, with its usage and its users.
    ///
    /// # Errors
    /// No answer.
    pub async fn show_disks(&self) -> Result<Vec<DiskDetails>, AdminError> {
        match self.call(AdminRequest::ReportDisks).await? {
            AdminReply::DiskReports(reports) => Ok(reports.into_iter().map(Into::into).collect()),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    /// The disk of this name, with its usage and its users.
    ///
    /// # Errors
    /// `NotFound`, or no answer.
    pub async fn show_disk(&self, name: &str) -> Result<DiskDetails, AdminError> {
        let request = AdminRequest::ReportDisk { name: name.into() };
        let mut shown = DiskDetails::of(self.call(request).await?)?;
        Box::pin(self.note_missing_copy(name, shown.mirror.as_mut())).await;
        Ok(shown)
    }

    /// The disk of this name. Cheaper than [`AdminClient::show_disk`]: no shard is asked.
    ///
    /// # Errors
    /// `NotFound`, or no answer.
    pub async fn find_disk(&self, name: &str) -> Result<Disk, AdminError> {
        let request = AdminRequest::ShowDisk { name: name.into() };
        match self.call(request).await? {
            AdminReply::Disk(view) => Ok(view.into()),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    /// Resizes a disk that has not changed since `disk` was read. Shrinking returns once the part
    /// that is cut off has been cleared, however long that takes.
    ///
    /// # Errors
    /// `InUse` or `Protected` when shrinking, `Invalid`,
    /// `Unavailable` when the disk has changed, or no answer.
    pub async fn resize_disk(&self, disk: &Disk, size_bytes: u64) -> Result<Disk, AdminError> {
        let request = AdminRequest::ResizeSeenDisk {
            disk: VirtualDiskId(disk.id),
            from_bytes: disk.size_bytes,
            generation: disk.generation,
            size_bytes,
        };
        match self.call(request).await? {
            AdminReply::Disk(view) => Ok(view.into()),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    /// Moves an idle disk to the trash. Returns its last state, or `None` if it was already gone.
    ///
    /// # Errors
    /// As [`AdminClient::delete_disk_with`].
    pub async fn delete_disk(&self, disk: &Disk) -> Result<Option<Disk>, AdminError> {
        let deleted = self.delete_disk_with(disk, crate::DeleteOptions::default());
        Ok(deleted.await?.disk)
    }

    /// Turns a disk's protection against deletion and shrinking on or off.
    ///
    /// # Errors
    /// `NotFound`, `NeedsUpgrade`, `Unavailable` when its
    /// options have changed since `seen` was read, or no answer.
    pub async fn protect_disk(
        &self,
        seen: &DiskDetails,
        protected: bool,
    ) -> Result<DiskDetails, AdminError> {
        let request = AdminRequest::SetDiskOptions {
            disk: VirtualDiskId(seen.disk.id),
            revision: seen.revision,
            protected: Some(protected),
            extensions: Default::default(),
        };
        DiskDetails::of(self.call(request).await?)
    }

    /// Changes a disk's policy, also while it is in use. It returns once the change is committed;
    /// the data moves in the background.
    ///
    /// # Errors
    /// `Invalid` when the cluster cannot satisfy the policy, or as
    /// [`AdminClient::protect_disk`].
    pub async fn set_policy(
        &self,
        seen: &DiskDetails,
        change: PolicyChange,
    ) -> Result<DiskDetails, AdminError> {
        let request = AdminRequest::SetPolicy(SetPolicy {
            disk: VirtualDiskId(seen.disk.id),
            revision: seen.revision,
            change,
        });
        DiskDetails::of(self.call(request).await?)
    }

    /// Lets clients of a deleted disk of the same name use this one: those named, or with `None`
    /// all of them.
    ///
    /// # Errors
    /// `NotFound`, `NeedsUpgrade`, or no answer.
    pub async fn admit_clients(
        &self,
        disk: &Disk,
        clients: Option<Vec<String>>,
    ) -> Result<DiskDetails, AdminError> {
        let disk = VirtualDiskId(disk.id);
        DiskDetails::of(
            self.call(AdminRequest::AdmitClients { disk, clients })
                .await?,
        )
    }

    /// Renames a disk or share that no host uses, unless it has changed since it was `seen`.
    ///
    /// # Errors
    /// `InUse`, `Protected`, the name is invalid or taken, or no answer.
    pub async fn rename_disk(
        &self,
        seen: &DiskDetails,
        name: &str,
    ) -> Result<DiskDetails, AdminError> {
        let request = AdminRequest::RenameDisk {
            disk: VirtualDiskId(seen.disk.id),
            revision: seen.revision,
            name: name.into(),
        };
        DiskDetails::of(self.call(request).await?)
    }
}
