//! Requests to the proxy that holds a disk, or that is to attach it for the purpose.

use bytes::Bytes;
use hedgerow_env::{Generation, NodeId, VirtualDiskId};
use serde::{Deserialize, Serialize};

/// A holder ends a pause by itself after this long, so a coordinator that dies stalls nobody.
pub const PAUSE_MS_MAX: u64 = 1_000;

/// A request to a node with a proxy. A detached disk is attached for it, and released soon after.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderRequest {
    /// The disk.
    pub disk: VirtualDiskId,
    /// Its name.
    pub name: String,
    /// What to do.
    pub action: HolderAction,
}

/// What a holder is asked to do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HolderAction {
    /// Do all of a pause that stops no write: attach, and fence earlier writers.
    Prepare,
    /// Finish the writes under way and hold later ones back; answered [`HolderReply::Paused`].
    /// Nothing is ever written under that generation again: the pause ends with a new attach.
    Pause {
        /// Names this pause; a repeat is answered as the first request was.
        nonce: u64,
    },
    /// End that pause. Done if it has ended.
    Resume {
        /// The pause.
        nonce: u64,
    },
    /// Write whole blocks, durably.
    Write {
        /// Where, in bytes.
        offset: u64,
        /// At most [`crate::TRANSFER_BYTES_MAX`].
        data: Bytes,
    },
    /// Take one step of flattening a container; answered [`HolderReply::Flattened`]. A disk is never
    /// attached for this, and not kept attached by it.
    Flatten {
        /// The container.
        index: hedgerow_env::ContainerIndex,
        /// Where the step begins.
        first_block: u32,
    },
    /// Release the disk now if it is attached only for such requests. Never attaches.
    Release,
    /// Take a turn at a job of erasure coding, if the disk is attached. Sent from feature level 19 on.
    Code(crate::CodingJob, crate::CodingCursor),
    /// As `Write`, but refused unless the holder's newest grant [takes fills](crate::takes_fills).
    Fill {
        /// Where, in bytes.
        offset: u64,
        /// At most [`crate::TRANSFER_BYTES_MAX`].
        data: Bytes,
    },
}

/// A holder's reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HolderReply {
    /// Done.
    Done,
    /// Every write under this generation or an earlier one of this holder is settled.
    Paused(Generation),
    /// Ask that node: it holds the disk.
    HeldBy(NodeId),
    /// The disk was deleted.
    Gone,
    /// Nothing was done; the text says why.
    TryAgain(String),
    /// The request is wrong, or the cluster is full; the text says why.
    Refused(String),
    /// A write was begun, and its outcome is not known.
    Unknown(String),
    /// A step of flattening was taken.
    Flattened(crate::FlattenStep),
    /// The locks of a share.
    Locks(crate::ShareLocks),
    /// To `Code`.
    Coded(crate::CodingTurn),
}
