//! The paths to a block disk: portals, reservations, and the disk's SCSI options.
//! Feature level 10; docs/protocol/clustered.md has the protocol.

mod admin;
mod mode;
mod node_chap;
mod options;
mod ports;
mod root;

pub use admin::*;
pub use mode::*;
pub use options::*;
pub use ports::*;
pub use root::*;
