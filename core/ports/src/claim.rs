//! [`Claim`]: the use of a disk for as long as this node holds it without interruption.
//!
//! An NVMe host resends a write on another path without aborting the first attempt. The first attempt
//! must then never take effect after the second, however late it arrives.
//!
//! Invariant: once another node can have written to the disk, no request through the claim's device
//! begins. Unlike other handles, that device never attaches the disk again.
//! Does not: order the requests of two claims at one node. Their gateway does.

use std::sync::Arc;

use crate::BlockDevice;

/// Whether a claim still serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClaimState {
    /// This node holds the disk under a valid lease.
    Held,
    /// The lease has run out. It may still be renewed, or another node may take the disk.
    Lapsed,
    /// The disk was released or lost. Requests fail with [`crate::BlockError::Unavailable`].
    Ended,
}

/// One tenure of a disk at this node. It survives snapshots.
pub trait Claim: Send + Sync {
    /// The disk, with operation tags of its own.
    fn device(&self) -> Arc<dyn BlockDevice>;

    /// The present state; cheap, and does not block.
    fn state(&self) -> ClaimState;

    /// Releases the disk in the background, and leaves it to the other nodes for a while. For a node
    /// that holds the disk but cannot serve it.
    fn resign(&self);
}
