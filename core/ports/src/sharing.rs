//! What all access paths to one disk share: its reservations, the state of each path, and its
//! thin-provisioning threshold.
//!
//! Does not: interpret a reservation record. Its bytes belong to the gateway.

use std::sync::Arc;

use bytes::Bytes;

/// The largest reservation record: 256 registrations with the longest names, and room to spare.
pub const RESERVATION_BYTES_MAX: usize = 128 << 10;

/// One version of a disk's reservations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReservationRecord {
    /// Rises by one with each change. Version 0 is empty.
    pub version: u64,
    /// At most [`RESERVATION_BYTES_MAX`].
    pub bytes: Bytes,
}

/// Whether a request is allowed under a record. It is called for every request, possibly under
/// the device's locks, so it must be cheap and must not call the device.
pub type ReservationGuard = Arc<dyn Fn(&ReservationRecord) -> bool + Send + Sync>;

/// What a record keeps the hosts of other protocols than SCSI from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Exclusion {
    /// Reading data, and asking which blocks are allocated.
    pub reads: bool,
    /// Writing, zeroing and discarding.
    pub writes: bool,
    /// Set if the cause is a RESERVE (6) or (10).
    pub session: Option<SessionReservation>,
}

/// A reservation that ends with its holder's session, whatever the record says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionReservation {
    /// The holder's initiator name, in lower case.
    pub initiator: String,
    /// The [`TargetPort::id`] at which it has that session.
    pub port: u16,
    /// The bytes of the record without this reservation.
    pub released: Bytes,
}

/// The result of a compare-and-set of the reservations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReservationChange {
    /// This record was stored and is in force on every path.
    Stored(ReservationRecord),
    /// Nothing was stored, because this record is there: decide again.
    Outdated(ReservationRecord),
}

/// The asymmetric access state of a target port (SPC-4 5.15.2.4).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessState {
    /// It serves the disk, or takes it at the first request.
    Active,
    /// The disk is in use through another port. This one refuses reads and writes.
    Standby,
    /// Its node is down.
    Unavailable,
}

/// A portal as a SCSI target port. Each is a target port group of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TargetPort {
    /// The relative target port identifier and the number of its group. Never 0, unique in the
    /// cluster, and the same after a restart.
    pub id: u16,
    /// The iSCSI target portal group tag: `id`, or 1 for a disk whose hosts may have stored that.
    pub group_tag: u16,
    /// `host:port`.
    pub address: String,
    /// Its state for this disk.
    pub state: AccessState,
}

/// The ports through which a disk is exported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Paths {
    /// This portal.
    pub own: TargetPort,
    /// The others, by id.
    pub others: Vec<TargetPort>,
}

/// A disk's thin-provisioning soft threshold (SBC-3 4.7.3.8).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SpaceThreshold {
    /// Hosts are warned when so many bytes are mapped.
    pub limit_bytes: u64,
    /// The bytes that were mapped at the last measurement.
    pub used_bytes: u64,
}

impl SpaceThreshold {
    /// Whether hosts are to be warned.
    #[must_use]
    pub fn is_reached(&self) -> bool {
        self.used_bytes >= self.limit_bytes
    }
}
