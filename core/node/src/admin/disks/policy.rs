//! Changes the policy of disks, checks the data centres of new ones, and warns of disks that their
//! data centres cannot hold.
//!
//! Does not: check a policy against the cluster. The root does, as part of the command.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::FutureExt as _;
use hedgerow_env::TenantId;
use hedgerow_pages::root::check_policy_change;
use hedgerow_protocol::{
    AdminReply, DiskEntry, PlacementRule, PolicyChange, RefusalKind, RootCommand, SetPolicy,
    Topology, is_unfinished, unfinished_advice,
};

use super::reach::is_nqn;
use super::{Disks, confinement, erasure};
use crate::admin::lookup::refuse_new_mark;
use crate::admin::nodes::stop_warning;
use crate::control::AdminError;

pub(in crate::admin) const SUSPENDED_WARNING: &str =
    "its tenant is suspended, so no client reaches it (CLI: `hedgerow tenant resume`)";

impl Disks {
    pub(in crate::admin) async fn set_policy(
        &self,
        owner: Option<TenantId>,
        mut request: SetPolicy,
    ) -> Result<AdminReply, AdminError> {
        check_policy_change(&request.change)?;
        let entry = self.lookup.entry_for(owner, request.disk).await?;
        refuse_new_mark(&entry.record, request.change.description.as_deref())?;
        let confined = self.lookup.confinement(owner).await?;
        confinement::check_change(&confined, &request.change, &entry)?;
        (self.mark_protection(owner, &entry, &mut request.change)).await?;
        self.check_room_for_change(&entry, &request.change).await?;
        self.check_clustering(&entry, &request.change).await?;
        let mut options = entry.options;
        options.protected = request.change.protected.unwrap_or(options.protected);
        let record = self
            .cluster
            .disk_command(RootCommand::SetPolicy(request))
            .await?;
        Ok(self.report_changed(record, options.protected).await)
    }

    /// Refuses to make a disk clustered while an NVMe host is connected, since that host would lose it.
    pub(super) async fn check_clustering(
        &self,
        entry: &DiskEntry,
        change: &PolicyChange,
    ) -> Result<(), AdminError> {
        if !change.makes_clustered() || entry.record.policy.clustered {
            return Ok(());
        }
        let clients = self.holders.clients_of(entry.record.disk).boxed().await;
        let Some(host) = clients.iter().find(|client| is_nqn(client)) else {
            return Ok(());
        };
        let text = format!(
            "disk {} is in use by the NVMe host {host}, and clustered disks are not served over \
             NVMe/TCP: disconnect that host, or connect it over iSCSI",
            entry.record.name
        );
        Err(AdminError::Refused(RefusalKind::IN_USE, text))
    }
}

/// What an operator should know of where and whether the disk can be used.
pub(super) fn warnings(entry: &DiskEntry, topology: &Arc<Topology>) -> Vec<String> {
    let record = &entry.record;
    let sites = data_centres_warning(entry, topology).into_iter();
    sites
        .chain(stop_warning(entry, topology))
        .chain(erasure::erasure_warning(entry, topology))
        .chain(nvme_warning(entry))
        .chain(
            entry
                .owner_terms()
                .is_suspended
                .then(|| SUSPENDED_WARNING.into()),
        )
        .chain(is_unfinished(&record.description).then(|| unfinished_advice(&record.name)))
        .collect()
}

/// For a clustered disk whose initiators include an NVMe host.
fn nvme_warning(entry: &DiskEntry) -> Option<String> {
    if !entry.record.policy.clustered {
        return None;
    }
    let rules = entry.access_rules().ok()?;
    let host = rules.initiators.iter().find(|name| is_nqn(name))?;
    Some(format!(
        "its initiators include the NVMe host {host}, but clustered disks are not served over \
         NVMe/TCP: allow that host's iSCSI name instead (CLI: --allow-initiator)"
    ))
}

fn data_centres_warning(entry: &DiskEntry, topology: &Topology) -> Option<String> {
    let (policy, named) = (&entry.record.policy, entry.options.data_centres());
    let keepers = topology.nodes.iter().filter(|node| node.keeps_data());
    let sites: Vec<&String> = keepers.map(|node| &node.location.data_centre).collect();
    if named.is_empty() {
        let is_spread = sites.iter().collect::<BTreeSet<_>>().len() > 1;
        return (policy.placement == PlacementRule::RackAware && is_spread).then(|| {
            format!(
                "this rack-aware disk is not kept within one data centre; setting its placement \
                 again (CLI: `hedgerow disk set {} --placement rack-aware`) does that once one \
                 has {} nodes that keep data",
                entry.record.name, policy.replication_factor
            )
        });
    }
    // Such as after a data centre was renamed in its nodes' configuration.
    let nodes = sites.iter().filter(|site| named.contains(site)).count();
    (!sites.is_empty() && nodes < usize::from(policy.replication_factor)).then(|| {
        format!(
            "its data centres ({}) have {nodes} nodes for {} copies: add nodes there, or name \
             others (CLI: `hedgerow disk set {} --data-centres`)",
            named.join(", "),
            policy.replication_factor,
            entry.record.name
        )
    })
}
