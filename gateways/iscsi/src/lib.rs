//! An iSCSI target (RFC 7143) and its SCSI disks (SPC-4, SBC-3, SAM-5) for Hedgerow.
//!
//! Everything that decides is a synchronous core: `codec` turns bytes into PDUs, `session` turns
//! PDUs and completions into PDUs and operations, `scsi` turns commands into operations and sense
//! data. Only `server` and the driver of `initiator` wait for anything, and only through `Env`.
//!
//! Invariants: whatever bytes a peer sends, the process answers, rejects or ends that one session
//! with a logged reason; ABORT TASK is answered only when the aborted operation can no longer
//! change the disk; no status GOOD for a write before the port said that it is durable.
//! Does not: know how blocks are stored, or attach disks. What must outlive a restart, the
//! reservations, is stored through the block port.

mod access;
pub mod codec;
pub mod crc32c;
pub mod initiator;
mod login_limit;
pub mod memory;
pub mod port;
mod scsi;
pub mod server;
pub mod session;
mod target;

pub use port::{
    Admission, BlockDevice, BlockError, ChapAccount, ChapCredentials, Geometry, LogicalUnit,
    NameError, OperationTag, Peer, TARGET_NAME_PREFIX, TargetCatalog, TargetDescription,
    target_name,
};
pub use scsi::record::{
    RegistrationSummary, ReservationSummary, describe_reservations, exclusion_of,
};
pub use server::{IscsiServer, ServerError};
