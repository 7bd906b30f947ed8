//! [`Disks`]: creates, lists and deletes disks, and changes their options. Shares and buckets are
//! disks too.
//!
//! Does not: check the feature level or a disk's protection. The root does, as part of the command.

mod buckets;
mod clones;
mod closing;
mod confinement;
mod container_size;
mod create;
mod deletion;
mod erasure;
mod handover;
mod paths;
mod policy;
mod protection;
mod reach;
mod rename;
mod report;
mod resize;
pub(super) mod services;
mod settings;
mod shares;
mod tenancy;

use std::sync::Arc;

use hedgerow_env::{Env, TenantId, VirtualDiskId};
use hedgerow_net::GroupClient;
use hedgerow_pages::root::DESCRIPTION_BYTES_MAX;
use hedgerow_protocol::{
    AdminReply, DEFAULT_CONTAINER_BYTES, DiskOptions, DiskRecord, DiskReport, DiskTenancy,
    DiskView, NewDisk, NodeRecord, NodeState, Policy, RefusalKind, RootCommand, TAG_DATA_CENTRES,
    TAG_DISK_ANCESTRY, TAG_DISK_REPLICATION, TAG_DISK_SHARE, TAG_DISK_TENANCY, TenancyCommand,
    Topology, check_disk_name,
};
use hedgerow_proxy::Volumes;

pub(super) use self::buckets::{check_chosen_name, check_no_access_rules};
pub(super) use self::create::Creation;
pub(super) use self::erasure::erasure_warning;
pub(super) use self::policy::SUSPENDED_WARNING;
use self::resize::Clearing;
pub(super) use self::shares::make_share;
use crate::admin::access::Access;
use crate::admin::cluster::{ClusterClient, check_extensions, view};
use crate::admin::guards::BucketGuards;
use crate::admin::holders::Holders;
use crate::admin::lookup::Lookup;
use crate::admin::secrets::Secrets;
use crate::admin::survey::Surveyor;
use crate::admin::tasks::Tasks;
use crate::control::{AdminError, Pending};

/// Largest size of a disk: container indices have 32 bits; 1 EiB leaves room.
const DISK_BYTES_MAX: u64 = 1 << 60;
/// Limit on the estimated size of a reply that lists disks: three quarters of an RPC message.
const LIST_REPLY_BYTES_MAX: usize = 6 << 20;

/// Creates, changes, deletes and reports on disks.
pub(crate) struct Disks {
    env: Env,
    groups: GroupClient,
    cluster: Arc<ClusterClient>,
    lookup: Arc<Lookup>,
    secrets: Arc<Secrets>,
    access: Arc<Access>,
    holders: Arc<Holders>,
    guards: Arc<BucketGuards>,
    surveyor: Arc<Surveyor>,
    tasks: Arc<Tasks>,
    /// What this node's gateways serve, if it has any.
    catalog: Option<Volumes>,
    /// What is being cleared here.
    clearing: Clearing,
}

/// A disk with the default options.
pub(super) fn new_disk(
    nonce: u64,
    name: String,
    size_bytes: u64,
    policy: Policy,
    description: String,
) -> NewDisk {
    NewDisk {
        nonce,
        name,
        size_bytes,
        container_bytes: DEFAULT_CONTAINER_BYTES,
        policy,
        description,
        options: DiskOptions::default(),
    }
}

fn check_size(size_bytes: u64, block_size: u32) -> Result<(), AdminError> {
    if size_bytes == 0 || size_bytes > DISK_BYTES_MAX {
        return Err(AdminError::invalid("size: more than 0 and at most 1 EiB"));
    }
    if !size_bytes.is_multiple_of(u64::from(block_size)) {
        return Err(AdminError::invalid(format!(
            "size: {size_bytes} bytes is not a multiple of the block size, {block_size}"
        )));
    }
    Ok(())
}

/// Writes to a disk with more copies than there are nodes would stall without a visible cause.
fn check_copies(topology: &Topology, copies: u8) -> Result<(), String> {
    let keepers = topology.nodes.iter().filter(|node| node.keeps_data());
    let (draining, nodes): (Vec<&NodeRecord>, Vec<_>) =
        keepers.partition(|node| node.state == NodeState::Draining);
    if nodes.len() >= usize::from(copies) {
        return Ok(());
    }
    let mut has = nodes.len().to_string();
    if !draining.is_empty() {
        let names: Vec<&str> = draining.iter().map(|node| node.name.as_str()).collect();
        has.push_str(&format!(" beside those that drain ({})", names.join(", ")));
    }
    Err(format!(
        "replication factor {copies} needs {copies} nodes that keep data (role hblock), the \
         cluster has {has}: add nodes, or choose fewer copies (CLI: --replication-factor)"
    ))
}

/// An upper bound on the encoded size of a disk's view, or of the fixed part of its report.
fn view_bytes(view: &DiskView) -> usize {
    let urls: usize = view.urls.iter().map(|url| url.len() + 8).sum();
    384 + view.record.name.len() + view.record.description.len() + urls
}

/// An upper bound on the encoded size of a disk's report.
fn report_bytes(report: &DiskReport) -> usize {
    let clients = report.clients.iter().flat_map(|(node, name)| [node, name]);
    let texts = clients
        .chain(&report.warnings)
        .chain(&report.refused_clients);
    let fields = [
        TAG_DATA_CENTRES,
        TAG_DISK_ANCESTRY,
        TAG_DISK_REPLICATION,
        TAG_DISK_SHARE,
        TAG_DISK_TENANCY,
    ];
    let fields = fields.iter().filter_map(|tag| report.extensions.get(*tag));
    view_bytes(&report.view)
        + texts.map(|text| text.len() + 4).sum::<usize>()
        + fields.map(<[u8]>::len).sum::<usize>()
}

/// Refuses a list of about this many bytes if it might not fit one reply.
fn check_fits(bytes: usize) -> Result<(), AdminError> {
    if bytes > LIST_REPLY_BYTES_MAX {
        let text = "the list of all disks is too long for one answer: ask for pages of it";
        return Err(AdminError::Refused(
            RefusalKind::QUOTA_EXCEEDED,
            text.into(),
        ));
    }
    Ok(())
}

/// What [`Disks`] is built from.
pub(super) struct Parts<'a> {
    pub(super) cluster: &'a Arc<ClusterClient>,
    pub(super) lookup: &'a Arc<Lookup>,
    pub(super) secrets: &'a Arc<Secrets>,
    pub(super) access: &'a Arc<Access>,
    pub(super) holders: &'a Arc<Holders>,
    pub(super) guards: &'a Arc<BucketGuards>,
    pub(super) surveyor: &'a Arc<Surveyor>,
    pub(super) tasks: &'a Arc<Tasks>,
    pub(super) catalog: Option<Volumes>,
}

impl Disks {
    pub(super) fn new(parts: Parts<'_>) -> Arc<Self> {
        Arc::new(Self {
            env: parts.cluster.env().clone(),
            groups: parts.cluster.groups().clone(),
            cluster: Arc::clone(parts.cluster),
            lookup: Arc::clone(parts.lookup),
            secrets: Arc::clone(parts.secrets),
            access: Arc::clone(parts.access),
            holders: Arc::clone(parts.holders),
            guards: Arc::clone(parts.guards),
            surveyor: Arc::clone(parts.surveyor),
            tasks: Arc::clone(parts.tasks),
            catalog: parts.catalog,
            clearing: Clearing::default(),
        })
    }

    /// Checks a planned disk, share or bucket, and has the root create it.
    #[inline(never)]
    pub(super) fn commit_new_disk(
        &self,
        mut new: NewDisk,
        tenancy: DiskTenancy,
        too_few_nodes: fn(String) -> AdminError,
    ) -> Pending<'_, DiskRecord> {
        Box::pin(async move {
            self.check_new_disk(&new, too_few_nodes).await?;
            Box::pin(self.holders.check_key_service(&new.policy)).await?;
            // The first address of a bucket or share depends on the size, and their backups lack it.
            let is_default =
                new.options.is_block() && new.container_bytes == DEFAULT_CONTAINER_BYTES;
            if is_default {
                let topology = self.cluster.known_topology().await;
                new.container_bytes = container_size::of_disk(new.size_bytes, &topology);
            }
            let command = match tenancy == DiskTenancy::default() {
                false => RootCommand::Tenancy(TenancyCommand::CreateDisk {
                    disk: Box::new(new),
                    tenancy: Box::new(tenancy),
                }),
                true => RootCommand::CreateDiskWithOptions(new),
            };
            let record = self.cluster.disk_command(command).await?;
            Box::pin(self.holders.prepare_keys(&record)).await;
            Ok(record)
        })
    }

    async fn check_new_disk(
        &self,
        new: &NewDisk,
        too_few_nodes: fn(String) -> AdminError,
    ) -> Result<(), AdminError> {
        Self::check_new_settings(new)?;
        // From the root: the cached list may lack a node that has just joined.
        check_copies(
            &self.cluster.topology().await?,
            new.policy.replication_factor,
        )
        .map_err(too_few_nodes)
    }

    /// The checks of a new disk that do not depend on the number of nodes.
    fn check_new_settings(new: &NewDisk) -> Result<(), AdminError> {
        check_disk_name(&new.name).map_err(AdminError::invalid)?;
        new.policy.check().map_err(AdminError::invalid)?;
        check_size(new.size_bytes, new.policy.block_size)?;
        // The root checks this too; here it keeps oversized input out of its log.
        if new.description.len() > DESCRIPTION_BYTES_MAX {
            let text = format!("the description is longer than {DESCRIPTION_BYTES_MAX} bytes");
            return Err(AdminError::invalid(text));
        }
        Ok(())
    }

    pub(super) async fn set_options(
        &self,
        owner: Option<TenantId>,
        disk: VirtualDiskId,
        revision: u64,
        protected: Option<bool>,
        extensions: &hedgerow_protocol::Extensions,
    ) -> Result<AdminReply, AdminError> {
        check_extensions(extensions)?;
        let entry = self.lookup.entry_for(owner, disk).await?;
        let mut options = entry.options.clone();
        (self.protect(owner, Some(&entry), protected, &mut options)).await?;
        let protected = options.protected;
        let command = RootCommand::SetDiskOptions {
            disk,
            revision,
            options,
        };
        let record = self.cluster.disk_command(command).await?;
        Ok(self.report_changed(record, protected).await)
    }

    pub(super) async fn admit(
        &self,
        disk: VirtualDiskId,
        clients: Option<Vec<String>>,
    ) -> Result<AdminReply, AdminError> {
        let protected = self.lookup.entry(disk).await?.options.protected;
        let command = RootCommand::AdmitClients { disk, clients };
        let record = self.cluster.disk_command(command).await?;
        Ok(self.report_changed(record, protected).await)
    }

    pub(super) async fn show(
        &self,
        owner: Option<TenantId>,
        name: &str,
    ) -> Result<AdminReply, AdminError> {
        let record = self.lookup.find_for(owner, name).await?;
        Ok(self.shown(record).await)
    }

    /// The reply that shows one disk.
    async fn shown(&self, record: DiskRecord) -> AdminReply {
        let exports = self.cluster.exports_of(&record.name).await;
        AdminReply::Disk(view(record, &exports))
    }

    /// Lists the disks; with an `owner`, only that tenant's.
    pub(super) async fn list(&self, owner: Option<TenantId>) -> Result<AdminReply, AdminError> {
        let records = match owner {
            Some(tenant) => self.lookup.tenant_disks(tenant).await?,
            None => self.lookup.disks().await?,
        };
        let exports = self.cluster.exports().await;
        let views: Vec<_> = records.into_iter().map(|one| view(one, &exports)).collect();
        check_fits(views.iter().map(view_bytes).sum())?;
        Ok(AdminReply::Disks(views))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_refused_before_the_transport_would_refuse_it() {
        let message_bytes = hedgerow_net::RpcConfig::default().maximum_message_bytes;
        let message_bytes = usize::try_from(message_bytes).unwrap();
        assert!(check_fits(message_bytes / 2).is_ok());
        assert!(check_fits(message_bytes / 8 * 7).is_err());
    }
}
