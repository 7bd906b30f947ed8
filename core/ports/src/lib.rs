//! The ports between gateways and storage: what every client protocol may ask of a disk.
//!
//! Does not: know any client protocol, or anything of containers, generations and replicas.

mod block;
mod catalog;
mod claim;
pub mod memory;
mod peer;
mod sharing;

pub use block::{
    AllocationExtent, BlockDevice, BlockError, COPY_BYTES_MAX, Compared, Geometry, OperationTag,
};
pub use catalog::{BlockCatalog, BlockSession, DiskInfo, OpenError};
pub use claim::{Claim, ClaimState};
pub use peer::Peer;
pub use sharing::{
    AccessState, Exclusion, Paths, RESERVATION_BYTES_MAX, ReservationChange, ReservationGuard,
    ReservationRecord, SessionReservation, SpaceThreshold, TargetPort,
};
