//! Shows a disk's paths and reservations, and clears the reservations.
//!
//! Invariant: with an `owner`, which is the tenant that asks, only that tenant's disks are reached.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_ports::{BlockError, ReservationChange};
use hedgerow_protocol::{
    DiskEntries, DiskEntry, DiskPort, DiskRecord, LEVEL_SAFE_DEFAULTS, PathReply, PathRequest,
    PortReport, PortState, RefusalKind, RegistrationReport, ReservationReport,
};
use hedgerow_proxy::PathClient;

use super::Disks;
use crate::admin::cluster::{GROUP_TIMEOUT, name_of};
use crate::admin::lookup::{no_such_disk, owns};
use crate::control::AdminError;

/// Longer than the lease of a dead holder, and shorter than the client's time-out of 20 s.
const CLEAR_TIMEOUT: Duration = Duration::from_secs(12);

impl Disks {
    pub(in crate::admin) async fn answer_paths(
        &self,
        owner: Option<TenantId>,
        request: PathRequest,
    ) -> Result<PathReply, AdminError> {
        let name = match &request {
            PathRequest::RankedPorts(name)
            | PathRequest::Reservations(name)
            | PathRequest::ClearReservations { name, .. } => name,
            PathRequest::Removed0(removed) => match *removed {},
        };
        let mut listed = self.groups.disk_entries(Some(name), GROUP_TIMEOUT).await?;
        let entry = listed.entries.pop().filter(|one| owns(owner, &one.record));
        let entry = entry.ok_or_else(|| no_such_disk(name))?;
        if !entry.options.is_block() {
            let text = format!("{name} is not a block disk, so it has no paths or reservations");
            return Err(AdminError::invalid(text));
        }
        let client = PathClient::new(self.env.clone(), self.groups.clone());
        match request {
            PathRequest::RankedPorts(_) => {
                let ports = self.ports(&client, &entry, &listed).await?;
                Ok(rank(ports, &entry.record))
            }
            PathRequest::Reservations(_) => {
                let stored = client.stored(entry.record.disk, GROUP_TIMEOUT).await?;
                let stored = stored.ok_or_else(|| no_such_disk(name))?;
                describe(entry.record.disk, stored.status.version, &stored.bytes)
            }
            PathRequest::ClearReservations {
                disk,
                version,
                nonce,
                ..
            } if disk == entry.record.disk => clear(&client, &entry, (version, nonce)).await,
            PathRequest::ClearReservations { .. } => Err(no_such_disk(name)),
        }
    }

    /// Whether the disk relies on a node's CHAP that would not protect a disk called `name`.
    pub(super) async fn escapes_node_chap(
        &self,
        entry: &DiskEntry,
        name: &str,
    ) -> Result<bool, AdminError> {
        if entry.chap_node().is_none() {
            return Ok(false);
        }
        let client = PathClient::new(self.env.clone(), self.groups.clone());
        let records = client.portals(GROUP_TIMEOUT).await?.with_chap().records;
        let mut portals = records.into_iter().filter_map(|record| record.portal);
        Ok(!portals.any(|portal| portal.exports_disk(name)))
    }

    async fn ports(
        &self,
        client: &PathClient,
        entry: &DiskEntry,
        listed: &DiskEntries,
    ) -> Result<Vec<PortReport>, AdminError> {
        if entry.options.standby().is_some() {
            return Ok(Vec::new());
        }
        let mut portals = client.portals(GROUP_TIMEOUT).await?;
        if entry.chap_node().is_some() && listed.feature_level >= LEVEL_SAFE_DEFAULTS {
            portals = portals.with_chap();
        }
        let dedicated = listed.dedicated_proxies().map_err(AdminError::invalid)?;
        let (topology, cluster) = (
            self.cluster.known_topology().await,
            self.groups.directory().view(),
        );
        let report = |port: DiskPort| {
            let is_up = port.state != PortState::Unavailable;
            let clients = entry.clients.iter();
            let clients = clients.filter(|(node, _)| is_up && port.nodes.contains(node));
            let mut clients = Vec::from_iter(clients.map(|(_, client)| client.clone()));
            clients.sort();
            clients.dedup();
            let mut holders = entry.record.attachments.iter();
            PortReport {
                node_names: Vec::from_iter(port.nodes.iter().map(|id| name_of(&topology, *id))),
                is_attached: holders.any(|held| port.nodes.contains(&held.session.node)),
                clients,
                port,
            }
        };
        let ports = portals.ports_of(&entry.record, entry.user(&cluster), &dedicated, &cluster);
        Ok(ports.into_iter().map(report).collect())
    }
}

/// Adds to each active port of a clustered disk whether it is optimized.
fn rank(reports: Vec<PortReport>, disk: &DiskRecord) -> PathReply {
    let ports = Vec::from_iter(reports.iter().map(|report| report.port.clone()));
    let optimized = disk.optimized_port(&ports);
    let ranked = |report: PortReport| {
        let is_ranked = disk.policy.clustered && report.port.state == PortState::Active;
        let is_optimized = optimized.is_none_or(|port| port == report.port.port);
        (report, is_ranked.then_some(is_optimized))
    };
    PathReply::RankedPorts(reports.into_iter().map(ranked).collect())
}

async fn clear(
    client: &PathClient,
    entry: &DiskEntry,
    seen: (u64, u64),
) -> Result<PathReply, AdminError> {
    let (disk, name) = (entry.record.disk, &entry.record.name);
    let clearing = client.change((disk, name), seen, Bytes::new(), CLEAR_TIMEOUT);
    match clearing.await {
        Ok(ReservationChange::Stored(record)) => describe(disk, record.version, &record.bytes),
        Ok(ReservationChange::Outdated(_)) => Err(AdminError::Refused(
            RefusalKind::CHANGED,
            format!("a host has changed the reservations of disk {name} meanwhile: look again"),
        )),
        Err(BlockError::Gone) => Err(no_such_disk(name)),
        Err(_) => Err(AdminError::Unknown(format!(
            "the root, or a proxy that holds disk {name}, has not confirmed the change"
        ))),
    }
}

fn describe(disk: VirtualDiskId, version: u64, bytes: &[u8]) -> Result<PathReply, AdminError> {
    let Some(summary) = hedgerow_iscsi::describe_reservations(bytes) else {
        let text = "this node cannot read the disk's reservations: upgrade it";
        return Err(AdminError::Refused(RefusalKind::NEEDS_UPGRADE, text.into()));
    };
    let registrations = summary.registrations.into_iter();
    let registrations = registrations.map(|one| RegistrationReport {
        key: one.key,
        initiator: one.initiator,
        port: one.target_port,
        is_holder: one.is_holder,
    });
    Ok(PathReply::Reservations(ReservationReport {
        disk,
        version,
        generation: summary.generation,
        kind: summary.kind,
        registrations: registrations.collect(),
        reserved_by: summary.reserved_by,
    }))
}
