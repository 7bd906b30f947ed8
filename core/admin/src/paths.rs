//! A disk's iSCSI paths and persistent reservations.

use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{
    AdminReply, AdminRequest, AttachMode, PathReply, PathRequest, PortReport, PortState,
    RegistrationReport, ReservationReport,
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{AdminClient, AdminError};

/// The portals through which a disk is exported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct DiskPaths {
    /// By port.
    pub paths: Vec<TargetPath>,
}

/// One portal, which is a SCSI target port and a target port group of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct TargetPath {
    /// Its relative target port identifier, and the number of its group.
    pub port: u16,
    /// Its iSCSI target portal group tag.
    pub portal_group_tag: u16,
    /// `host:port`.
    pub address: String,
    /// The nodes that serve the address: two for a pair.
    pub nodes: Vec<String>,
    /// Its asymmetric access state.
    pub state: PathState,
    /// For an active portal of a clustered disk, whether hosts should prefer it; otherwise `null`.
    pub optimized: Option<bool>,
    /// Whether one of the nodes has the disk attached.
    pub attached: bool,
    /// The clients that have a session at the nodes.
    pub clients: Vec<String>,
}

/// `active`: it serves the disk, or takes it at the first command. `standby`: the disk is in use
/// through another portal. `unavailable`: its nodes are down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum PathState {
    /// Active/optimized, or active/non-optimized.
    Active,
    /// Standby.
    Standby,
    /// Unavailable.
    Unavailable,
}

/// `exclusive`: one node holds the disk alone. `shared`: several nodes may hold it at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum AttachmentMode {
    /// The holder logs writes and caches the disk's map.
    Exclusive,
    /// Several nodes serve a clustered disk at once. I/O is slower than in exclusive mode.
    Shared,
}

impl From<AttachMode> for AttachmentMode {
    fn from(mode: AttachMode) -> Self {
        match mode {
            AttachMode::Exclusive => Self::Exclusive,
            AttachMode::Shared => Self::Shared,
        }
    }
}

/// A disk's SCSI persistent reservations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct DiskReservations {
    /// The generation that hosts see.
    pub generation: u32,
    /// The type of the reservation, such as `write-exclusive-registrants-only`; `null` without one.
    pub reservation: Option<String>,
    /// The registered hosts.
    pub registrations: Vec<Registration>,
    /// The initiator port that holds a SCSI-2 reservation of a clustered disk.
    pub reserved_by: Option<String>,
    /// The disk and the version, on which clearing is conditional.
    #[serde(skip)]
    seen: (VirtualDiskId, u64),
}

/// One registered path of a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Registration {
    /// Its reservation key, in hexadecimal.
    #[schema(example = "0x1234")]
    pub key: String,
    /// The initiator port: the iSCSI name and the ISID.
    pub initiator: String,
    /// The target port; `null` for all.
    pub port: Option<u16>,
    /// Whether it holds the reservation.
    pub holder: bool,
}

impl From<PortReport> for TargetPath {
    fn from(report: PortReport) -> Self {
        Self {
            port: report.port.port,
            portal_group_tag: report.port.group_tag,
            address: report.port.address,
            nodes: report.node_names,
            state: match report.port.state {
                PortState::Active => PathState::Active,
                PortState::Standby => PathState::Standby,
                PortState::Unavailable => PathState::Unavailable,
            },
            optimized: None,
            attached: report.is_attached,
            clients: report.clients,
        }
    }
}

/// SPC-4 table 65.
fn type_name(code: u8) -> String {
    match code {
        1 => "write-exclusive".into(),
        3 => "exclusive-access".into(),
        5 => "write-exclusive-registrants-only".into(),
        6 => "exclusive-access-registrants-only".into(),
        7 => "write-exclusive-all-registrants".into(),
        8 => "exclusive-access-all-registrants".into(),
        other => format!("type-{other}"),
    }
}

impl From<ReservationReport> for DiskReservations {
    fn from(report: ReservationReport) -> Self {
        let registration = |one: RegistrationReport| Registration {
            key: format!("{:#x}", one.key),
            initiator: one.initiator,
            port: one.port,
            holder: one.is_holder,
        };
        Self {
            generation: report.generation,
            reservation: report.kind.map(type_name),
            registrations: report.registrations.into_iter().map(registration).collect(),
            reserved_by: report.reserved_by,
            seen: (report.disk, report.version),
        }
    }
}

impl AdminClient {
    /// The paths to the block disk of this name.
    ///
    /// # Errors
    /// `NotFound`, `Invalid` for a bucket or a share, `NeedsUpgrade`, or no answer.
    pub async fn disk_paths(&self, name: &str) -> Result<DiskPaths, AdminError> {
        let request = AdminRequest::Paths(PathRequest::RankedPorts(name.into()));
        let reply = self.call(request).await?;
        let AdminReply::Paths(answer) = &reply else {
            return Err(AdminError::unexpected(&reply));
        };
        let ranked = |(report, optimized): (PortReport, Option<bool>)| TargetPath {
            optimized,
            ..TargetPath::from(report)
        };
        let PathReply::RankedPorts(ports) = &**answer else {
            return Err(AdminError::unexpected(&reply));
        };
        let paths = ports.iter().cloned().map(ranked).collect();
        Ok(DiskPaths { paths })
    }

    /// The persistent reservations of the block disk of this name.
    ///
    /// # Errors
    /// As [`AdminClient::disk_paths`].
    pub async fn disk_reservations(&self, name: &str) -> Result<DiskReservations, AdminError> {
        self.reservations(PathRequest::Reservations(name.into()))
            .await
    }

    /// Removes all registrations and the reservation of the disk `name`, unless they have changed
    /// since `seen` was read. Hosts that were fenced can then write again.
    ///
    /// # Errors
    /// As [`AdminClient::disk_paths`]; also when they have changed.
    pub async fn clear_reservations(
        &self,
        name: &str,
        seen: &DiskReservations,
    ) -> Result<DiskReservations, AdminError> {
        let request = PathRequest::ClearReservations {
            name: name.into(),
            disk: seen.seen.0,
            version: seen.seen.1,
            nonce: self.nonce_or_drawn(None),
        };
        self.reservations(request).await
    }

    async fn reservations(&self, request: PathRequest) -> Result<DiskReservations, AdminError> {
        let reply = self.call(AdminRequest::Paths(request)).await?;
        if let AdminReply::Paths(answer) = &reply
            && let PathReply::Reservations(report) = &**answer
        {
            return Ok(report.clone().into());
        }
        Err(AdminError::unexpected(&reply))
    }
}
