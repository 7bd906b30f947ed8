//! The root's commands and queries on portals and reservations, and the calls between portals.
//!
//! Does not: interpret a reservation record. Its bytes belong to the iSCSI target.

use bytes::Bytes;
use hedgerow_env::{NodeId, VirtualDiskId};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{DiskEntries, DiskEntry, Portal, PortalTable, ProxySession, decode, encode};

/// The field of a [`DiskEntry`] that holds the envelope [`ReservationStatus`].
pub const TAG_RESERVATIONS: u16 = 80;
/// The field of [`DiskEntries`] that holds [`PortalTable::revision`], as 8 bytes in little-endian
/// order.
pub const TAG_PORTALS_REVISION: u16 = 81;

/// The largest reservation record: 256 registrations with the longest names, and room to spare.
pub const RESERVATION_RECORD_BYTES_MAX: usize = 128 << 10;

/// A command of the root's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PathCommand {
    /// Records a node's portal, and gives it a port. Idempotent.
    SetPortal {
        /// The node.
        node: NodeId,
        /// `None`: it has none any more.
        portal: Option<Portal>,
    },
    /// Replaces a disk's reservations, if they still have `version`.
    SetReservations {
        /// The disk.
        disk: VirtualDiskId,
        /// The version that the requester saw.
        version: u64,
        /// Drawn by the requester; makes a retry idempotent.
        nonce: u64,
        /// The next version's record.
        bytes: Bytes,
    },
    /// A holder enforces this version, and none of its writes that the version rejects is left.
    Enforced {
        /// The disk.
        disk: VirtualDiskId,
        /// The holder.
        session: ProxySession,
        /// The version.
        version: u64,
    },
    /// Ends one attachment as the end of its lease would, so every shard gets a floor. For a holder
    /// that cannot finish its writes, and has stopped using the disk. Idempotent. Level 21.
    Abandon {
        /// The disk.
        disk: VirtualDiskId,
        /// The attachment's writer id.
        writer: hedgerow_env::WriterId,
    },
    /// Replaces an attachment of a clustered disk by one of `mode`, and is answered as an attach. It is
    /// refused if `writer` is no holder, or asks for an exclusive one and is not alone. Level 24.
    AttachAs {
        /// The disk.
        disk: VirtualDiskId,
        /// The holder.
        session: ProxySession,
        /// The writer id of the attachment that ends. Its write log must be closed.
        writer: hedgerow_env::WriterId,
        /// From the same sequence as the session's attaches; makes a retry idempotent.
        nonce: u64,
        /// The mode of the new attachment.
        mode: crate::AttachMode,
    },
}

/// A question to the root.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PathQuery {
    /// The portals.
    Portals,
    /// A disk's reservations.
    Reservations(VirtualDiskId),
}

/// The answer to a [`PathQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PathAnswer {
    /// The portals.
    Portals(PortalTable),
    /// `None` if there is no such disk.
    Reservations(Option<StoredReservations>),
}

/// A disk's reservations, as the root has them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredReservations {
    /// The version of `bytes`, and the holders that lag.
    pub status: ReservationStatus,
    /// The record.
    pub bytes: Bytes,
    /// Some shard may still accept the writes of a holder whose lease has ended.
    pub is_floor_pending: bool,
    /// The nodes that have reported clients of the disk.
    pub nodes_with_clients: Vec<NodeId>,
}

impl StoredReservations {
    /// Whether no write can take effect any more that was admitted before `version` was stored,
    /// and that it and the later versions reject.
    #[must_use]
    pub fn is_enforced(&self, version: u64) -> bool {
        let mut lagging = self.status.lagging.iter();
        !self.is_floor_pending && lagging.all(|(_, since)| *since > version)
    }
}

/// The part of a disk's reservations that is sent with the list of disks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReservationStatus {
    /// Counts the changes.
    pub version: u64,
    /// The holders that have not confirmed `version`, each with the first version that it has not.
    pub lagging: Vec<(ProxySession, u64)>,
}

/// A disk's reservation record, as the root stores it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReservationRow {
    /// The record.
    pub bytes: Bytes,
    /// The nonces of the latest changes, the newest last.
    pub nonces: Vec<u64>,
}

/// A request of one node to the portal of another; answered [`crate::NodeReply::Path`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathCall {
    /// The disk.
    pub disk: VirtualDiskId,
    /// Its name.
    pub name: String,
    /// What to do.
    pub action: PathAction,
}

/// What a portal is asked to do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PathAction {
    /// Only say whether the disk is in use.
    Probe,
    /// Fetch the disk's reservations now, and confirm them to the root.
    Refresh,
    /// Release the disk, if each of its clients also has a session at the caller.
    HandOver {
        /// The caller.
        to: NodeId,
        /// The caller's clients of the disk.
        clients: Vec<String>,
    },
    /// Answer [`PathUse::Idle`] if the disk's clients are idle, and none is a SCSI host.
    Offer,
    /// Release the disk, if it has not been used since that answer.
    Yield(crate::IdleHolder),
    /// Answer [`PathUse::InUse`] if this client has a session there.
    HasSession(String),
    /// Answer [`PathUse::Ended`] with the node's last attachment of the disk that has ended.
    LastAttachment,
}

/// The answer to a [`PathCall`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PathUse {
    /// The node holds the disk under a valid lease, for clients that have a session there.
    InUse,
    /// It does not, so the disk is free or will be soon.
    Unused,
    /// To [`PathAction::Offer`].
    Idle(crate::IdleHolder),
    /// To [`PathAction::LastAttachment`].
    Ended {
        /// The generation of the attachment's first grant.
        first: hedgerow_env::Generation,
        /// That of its last grant. Each snapshot renews the grant.
        last: hedgerow_env::Generation,
        /// Whether a write was attempted under it.
        is_written: bool,
    },
}

impl DiskEntry {
    /// The status of the disk's reservations.
    #[must_use]
    pub fn reservations(&self) -> ReservationStatus {
        let field = self.extensions.get(TAG_RESERVATIONS);
        field
            .and_then(|bytes| decode(bytes).ok())
            .unwrap_or_default()
    }

    /// Sets [`DiskEntry::reservations`].
    pub fn set_reservations(&mut self, status: &ReservationStatus) {
        (self.extensions).set(TAG_RESERVATIONS, encode(status).to_vec());
    }
}

impl DiskEntries {
    /// The revision of the portals; 0 until one is recorded.
    #[must_use]
    pub fn portals_revision(&self) -> u64 {
        let field = self.extensions.get(TAG_PORTALS_REVISION);
        let bytes = field.and_then(|field| field.try_into().ok());
        bytes.map_or(0, u64::from_le_bytes)
    }

    /// Sets [`DiskEntries::portals_revision`].
    pub fn set_portals_revision(&mut self, revision: u64) {
        (self.extensions).set(TAG_PORTALS_REVISION, revision.to_le_bytes().to_vec());
    }
}

envelope! { ReservationStatus = 250 v 1, ReservationRow = 251 v 1 }
