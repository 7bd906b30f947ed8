//! Operators' requests on a disk's paths and reservations.

use hedgerow_env::VirtualDiskId;
use serde::{Deserialize, Serialize};

use crate::DiskPort;

/// A request of an operator or a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PathRequest {
    /// Was `Ports`.
    Removed0(crate::Removed),
    /// The reservations of the disk of this name.
    Reservations(String),
    /// Remove all registrations and the reservation, unless they have changed since the requester
    /// read them.
    ClearReservations {
        /// The disk's name.
        name: String,
        /// The id that the requester saw.
        disk: VirtualDiskId,
        /// The version that the requester saw.
        version: u64,
        /// Drawn by the requester; makes a retry idempotent.
        nonce: u64,
    },
    /// The ports of the disk of this name, and which of them are optimized.
    RankedPorts(String),
}

impl PathRequest {
    /// Whether it certainly changes nothing.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        !matches!(self, Self::ClearReservations { .. })
    }
}

/// The answer to a [`PathRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PathReply {
    /// Was `Ports`.
    Removed0(crate::Removed),
    /// To `Reservations` and `ClearReservations`.
    Reservations(ReservationReport),
    /// To `RankedPorts`. Each active port of a clustered disk comes with whether it is optimized.
    RankedPorts(Vec<(PortReport, Option<bool>)>),
}

/// One port of a disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortReport {
    /// The port.
    pub port: DiskPort,
    /// The names of its nodes.
    pub node_names: Vec<String>,
    /// Whether one of them has the disk attached.
    pub is_attached: bool,
    /// The clients that those of them that are up have reported.
    pub clients: Vec<String>,
}

/// A disk's persistent reservations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReservationReport {
    /// The disk.
    pub disk: VirtualDiskId,
    /// The version of the stored record.
    pub version: u64,
    /// PRgeneration.
    pub generation: u32,
    /// The type of the reservation, as SPC-4 numbers it; `None` without one.
    pub kind: Option<u8>,
    /// The registrations.
    pub registrations: Vec<RegistrationReport>,
    /// The initiator port that holds a RESERVE (6) or (10) of a clustered disk.
    pub reserved_by: Option<String>,
}

/// One registered I_T nexus.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistrationReport {
    /// Its reservation key.
    pub key: u64,
    /// The initiator port: `NAME,i,0xISID`.
    pub initiator: String,
    /// The target port; `None` for all.
    pub port: Option<u16>,
    /// Whether it holds the reservation.
    pub is_holder: bool,
}
