//! Creates, changes, lists and locates disks with their owners, classes and rules.

use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{
    DiskEdit, DiskRange, Extensions, NodeHolding, NodeState, PolicyChange, ScsiEdit, TenancyReply,
    TenancyRequest,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{DiskAccessChange, QosChange, former_access, nullable, unexpected};
use crate::{
    AdminClient, AdminError, DiskDetails, DiskType, ErrorCode, HasPolicy as _, node_id,
    with_policy_fields,
};

/// The disks of a page, unless the caller asks for another number.
const PAGE_DISKS_DEFAULT: u32 = 50;

with_policy_fields! {
    all,
    /// A disk to be created. Settings that are given override those of its class.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub struct DiskSpec {
        /// Its name, unique in the cluster.
        #[schema(pattern = "^[a-z0-9.-]{1,128}$", example = "db-1")]
        pub name: String,
        /// `block` (the default), or `nfs` for a file share.
        #[serde(default, rename = "type")]
        pub disk_type: DiskType,
        /// Its size: a multiple of the block size, at most 1 EiB. A share has 1 MiB to 16 PiB.
        #[schema(minimum = 512, maximum = 1152921504606846976_u64)]
        #[schema(multiple_of = 512, example = 1073741824)]
        pub size_bytes: u64,
        /// Free text for people, at most 1,024 bytes.
        #[serde(default)]
        #[schema(max_length = 1024)]
        pub description: String,
        /// Its owner. A tenant's disks are always its own.
        #[schema(max_length = 63)]
        pub tenant: Option<String>,
        /// The class of service to take its policy and QoS limits from.
        #[schema(max_length = 63)]
        pub class: Option<String>,
        /// The data centres that its copies stay within; empty for any.
        #[serde(default)]
        #[schema(max_items = 12)]
        pub data_centres: Vec<String>,
        /// Whether it refuses deletion and shrinking.
        #[serde(default)]
        pub protected: bool,
        /// Whether several proxies may read and write it at once. This cannot be turned off later.
        #[serde(default)]
        pub clustered: bool,
        /// Whether it is a Cluster Shared Volume of a Windows failover cluster.
        /// Implies `clustered`.
        #[serde(default)]
        pub csv: bool,
        /// Whether it is for raw device mapping: it needs `access.initiators`, and is never shrunk.
        #[serde(default)]
        pub rdm: bool,
        /// iSCSI hosts are warned when this share of its size is mapped.
        #[schema(minimum = 1, maximum = 100)]
        pub space_threshold_percent: Option<u8>,
        /// Who may use it. By default nobody, unless the cluster's `new_disks_closed` is false.
        #[serde(default)]
        pub access: DiskAccessChange,
        /// Its limits.
        #[serde(default)]
        pub qos: QosChange,
    }
}

with_policy_fields! {
    changeable,
    /// The settings of a disk that are to change, all at once or not at all.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub struct DiskChange {
        /// Free text for people, at most 1,024 bytes.
        #[schema(max_length = 1024)]
        pub description: Option<String>,
        /// Its owner; `null` for none.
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
        /// The class to take its policy (but not the block size, deduplication or cipher) and QoS
        /// limits from. `null` removes only the name.
        #[serde(default, deserialize_with = "nullable")]
        #[schema(value_type = Option<String>, max_length = 63)]
        pub class: Option<Option<String>>,
        /// The data centres that its copies stay within; empty for any.
        #[schema(max_items = 12)]
        pub data_centres: Option<Vec<String>>,
        /// Whether it refuses deletion and shrinking.
        pub protected: Option<bool>,
        /// Whether it is for raw device mapping: it needs `access.initiators`, and is never shrunk.
        pub rdm: Option<bool>,
        /// iSCSI hosts are warned when this share of its size is mapped; `null` for never.
        #[serde(default, deserialize_with = "nullable")]
        #[schema(value_type = Option<u8>, minimum = 1, maximum = 100)]
        pub space_threshold_percent: Option<Option<u8>>,
        /// Who may use it.
        #[serde(default)]
        pub access: DiskAccessChange,
        /// Its limits.
        #[serde(default)]
        pub qos: QosChange,
    }
}

impl DiskSpec {
    /// Its settings, without its name, size and type.
    pub(crate) fn to_edit(&self) -> Result<DiskEdit, AdminError> {
        let spec = self.clone();
        let fields = spec.policy();
        fields.check()?;
        let mut edit = fields.added_to(DiskEdit {
            tenant: spec.tenant.map(Some).into(),
            class: spec.class.map(Some).into(),
            description: Some(spec.description).filter(|text| !text.is_empty()),
            data_centres: Some(spec.data_centres).filter(|names| !names.is_empty()),
            protected: spec.protected.then_some(true),
            qos: spec.qos.into(),
            ..spec.access.into_edit()?
        });
        edit.set_scsi(&ScsiEdit {
            clustered: spec.clustered,
            csv: spec.csv,
            rdm: spec.rdm.then_some(true),
            space_threshold_percent: spec.space_threshold_percent.map(Some).into(),
        });
        Ok(edit)
    }
}

impl DiskChange {
    pub(crate) fn to_edit(&self) -> Result<DiskEdit, AdminError> {
        let change = self.clone();
        let fields = change.policy();
        fields.check()?;
        let mut edit = fields.added_to(DiskEdit {
            tenant: change.tenant.into(),
            class: change.class.into(),
            description: change.description,
            data_centres: change.data_centres,
            protected: change.protected,
            qos: change.qos.into(),
            ..change.access.into_edit()?
        });
        edit.set_scsi(&ScsiEdit {
            rdm: change.rdm,
            space_threshold_percent: change.space_threshold_percent.into(),
            ..ScsiEdit::default()
        });
        edit.set_former_access(former_access(change.keep_access, change.drop_access)?);
        Ok(edit)
    }
}

/// Which disks a page shows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DiskFilter {
    /// Only names after this one: the `next` of the page before.
    pub after: Option<String>,
    /// How many, 1 to 500; 50 by default.
    pub limit: Option<u32>,
    /// Only names that contain this, whatever its case.
    pub search: Option<String>,
    /// Only the disks of this tenant.
    pub tenant: Option<String>,
}

/// One page of the disks, by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct DiskPage {
    /// The disks.
    pub disks: Vec<DiskDetails>,
    /// How many match, on all pages together.
    pub total: u64,
    /// The `after` of the next page; `null` on the last.
    pub next: Option<String>,
}

/// Where the copies of a disk are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct DiskCopies {
    /// Its containers that have been written to.
    pub containers: u64,
    /// The nodes that have copies, by data centre, rack and name.
    pub nodes: Vec<NodeCopies>,
    /// What is missing from the figures, and why.
    pub warnings: Vec<String>,
}

/// What one node holds of a disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct NodeCopies {
    /// The node's name.
    pub name: String,
    /// Its id.
    pub id: String,
    /// Its data centre.
    pub data_centre: String,
    /// Its rack.
    pub rack: String,
    /// Its state.
    #[schema(value_type = crate::schema::NodeState)]
    pub state: NodeState,
    /// The containers of which it has a copy.
    pub containers: u64,
    /// The bytes that it holds of them, after compression.
    pub stored_bytes: u64,
}

impl From<NodeHolding> for NodeCopies {
    fn from(holding: NodeHolding) -> Self {
        Self {
            name: holding.name,
            id: node_id(holding.node),
            data_centre: holding.location.data_centre,
            rack: holding.location.rack,
            state: holding.state,
            containers: holding.containers,
            stored_bytes: holding.stored_bytes,
        }
    }
}

impl AdminClient {
    /// Creates a disk with all its settings at once, and returns when clients can log in to it. A
    /// repeat with the same `nonce` returns the disk made first.
    ///
    /// # Errors
    /// `Exists`, `Invalid` (also for an unknown tenant or class), `QuotaExceeded`, `Forbidden`,
    /// `NeedsUpgrade`, or no answer.
    pub async fn provision_disk(
        &self,
        spec: DiskSpec,
        nonce: Option<u64>,
    ) -> Result<DiskDetails, AdminError> {
        self.provision(spec, nonce, false).await
    }

    /// With `awaits_restore`, a share is not served until its restore has finished.
    pub(crate) async fn provision(
        &self,
        spec: DiskSpec,
        nonce: Option<u64>,
        awaits_restore: bool,
    ) -> Result<DiskDetails, AdminError> {
        let mut edit = spec.to_edit()?;
        spec.disk_type.apply(&mut edit, awaits_restore)?;
        if nonce.is_none() && edit.is_plain() {
            edit.await_nodes();
        }
        let nonce = self.nonce_or_drawn(nonce);
        self.create(nonce, spec.name, spec.size_bytes, edit).await
    }

    /// Changes a disk whose settings have not changed since `seen` was read, also while it is in
    /// use. It returns once the change is committed; data moves in the background.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, `QuotaExceeded`, `Forbidden`, `NeedsUpgrade`, `Unavailable` when it
    /// has changed, or no answer.
    pub async fn change_disk(
        &self,
        seen: &DiskDetails,
        change: DiskChange,
    ) -> Result<DiskDetails, AdminError> {
        self.change_disk_and_clustering(seen, change, None).await
    }

    /// As [`AdminClient::change_disk`]. In the same step, `Some(true)` makes a block disk clustered.
    /// `Some(false)` only checks that the disk is not clustered.
    ///
    /// # Errors
    /// As [`AdminClient::change_disk`]. Also `InUse` while an NVMe host is connected, and `Invalid`
    /// for a member of a mirror, or for `Some(false)` on a clustered disk.
    pub async fn change_disk_and_clustering(
        &self,
        seen: &DiskDetails,
        change: DiskChange,
        clustered: Option<bool>,
    ) -> Result<DiskDetails, AdminError> {
        if clustered == Some(false) && seen.disk.policy.clustered {
            let message = format!(
                "disk {} is clustered, and that cannot be turned off: create a new disk and copy \
                 the data",
                seen.disk.name
            );
            return Err(AdminError::new(ErrorCode::Invalid, message));
        }
        if clustered == Some(seen.disk.policy.clustered) && change == DiskChange::default() {
            return Ok(seen.clone());
        }
        let mut edit = change.to_edit()?;
        let mut scsi = edit.scsi().unwrap_or_default();
        scsi.clustered = clustered == Some(true) && !seen.disk.policy.clustered;
        edit.set_scsi(&scsi);
        let filled = Box::pin(self.end_fills(seen, edit.description.as_deref())).await?;
        let seen = filled.as_ref().unwrap_or(seen);
        if edit.touches_tenancy() || edit.share().is_some() {
            let request = TenancyRequest::ChangeDisk {
                name: seen.disk.name.clone(),
                disk: VirtualDiskId(seen.disk.id),
                revision: seen.revision,
                edit: Box::new(edit),
            };
            return Ok(self.one_disk(request).await?.warned_of_closing(seen));
        }
        let policy = PolicyChange {
            replication_factor: change.replication_factor,
            placement: change.placement,
            residence: change.residence,
            compression: change.compression,
            description: edit.description,
            data_centres: edit.data_centres,
            protected: None,
            extensions: Extensions::default(),
        };
        match change.protected {
            Some(on) if policy == PolicyChange::default() => self.protect_disk(seen, on).await,
            protected => {
                let policy = PolicyChange {
                    protected,
                    ..policy
                };
                self.set_policy(seen, policy).await
            }
        }
    }

    /// One page of the disks that the caller may see, with their usage and their users.
    ///
    /// # Errors
    /// `Invalid`, `NotFound` for an unknown tenant, or no answer.
    pub async fn page_disks(&self, filter: DiskFilter) -> Result<DiskPage, AdminError> {
        let range = DiskRange {
            after: filter.after.unwrap_or_default(),
            limit: filter.limit.unwrap_or(PAGE_DISKS_DEFAULT),
            search: filter.search.unwrap_or_default().to_ascii_lowercase(),
        };
        let tenant = filter.tenant;
        let request = TenancyRequest::PageDisks { range, tenant };
        match self.call_tenancy(request).await? {
            TenancyReply::Page {
                disks,
                total,
                has_more,
            } => {
                let last = disks.last().filter(|_| has_more);
                let next = last.map(|disk| disk.view.record.name.clone());
                let disks = disks.into_iter().map(Into::into).collect();
                Ok(DiskPage { disks, total, next })
            }
            other => Err(unexpected(other)),
        }
    }

    /// Every disk that passes `filter`, from as many pages as it takes.
    ///
    /// # Errors
    /// As [`AdminClient::page_disks`].
    pub async fn all_disks(&self, mut filter: DiskFilter) -> Result<Vec<DiskDetails>, AdminError> {
        filter.limit = Some(hedgerow_protocol::DISK_PAGE_MAX);
        let mut disks = Vec::new();
        loop {
            let page = self.page_disks(filter.clone()).await?;
            disks.extend(page.disks);
            filter.after = page.next;
            if filter.after.is_none() {
                return Ok(disks);
            }
        }
    }

    /// Where the copies of the disk of this name are.
    ///
    /// # Errors
    /// `NotFound`, or no answer.
    pub async fn locate_disk(&self, name: &str) -> Result<DiskCopies, AdminError> {
        let request = TenancyRequest::LocateDisk { name: name.into() };
        match self.call_tenancy(request).await? {
            TenancyReply::Copies(report) => Ok(DiskCopies {
                containers: report.containers,
                nodes: report.nodes.into_iter().map(Into::into).collect(),
                warnings: report.warnings,
            }),
            other => Err(unexpected(other)),
        }
    }

    pub(crate) async fn one_disk(
        &self,
        request: TenancyRequest,
    ) -> Result<DiskDetails, AdminError> {
        match self.call_tenancy(request).await? {
            TenancyReply::Disk(report) => Ok((*report).into()),
            other => Err(unexpected(other)),
        }
    }
}
