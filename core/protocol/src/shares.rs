//! File shares: their shape and exports, and the messages of the root, holders and operators.
//! Feature level 9; docs/protocol/files.md has the protocol.
//!
//! Operators use the requests on disks: a [`ShareEdit`] in a [`crate::DiskEdit`] creates a share or
//! changes its exports, and a [`ShareSummary`] in a [`crate::DiskReport`] marks one.

mod admin;
mod export;
mod forward;
mod locks;
mod ports;
mod root;
mod shape;

pub use self::admin::*;
pub use self::export::*;
pub use self::forward::*;
pub use self::locks::*;
pub use self::ports::*;
pub use self::root::*;
pub use self::shape::*;
