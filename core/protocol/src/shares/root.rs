//! The root's commands and queries on shares, and requests to a share's holder. Creation is that of
//! a disk with [`crate::TAG_SHARE`], and [`crate::RootCommand::Resize`] sets a share's size.

use bytes::Bytes;
use hedgerow_env::{Generation, VirtualDiskId};
use serde::{Deserialize, Serialize};

use crate::{RestoreStep, ShareUsage};

/// A command of the root's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShareCommand {
    /// Records a holder's report, if the share is still attached under its generation.
    Report(ShareReport),
    /// Ends a share's restore, so that it is exported. Idempotent.
    Restored {
        /// The share.
        disk: VirtualDiskId,
    },
}

/// What a holder tells the root.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareReport {
    /// The share.
    pub disk: VirtualDiskId,
    /// The holder's.
    pub generation: Generation,
    /// Rises with each report of a generation; one that was overtaken changes nothing.
    pub sequence: u64,
    /// The totals.
    pub usage: ShareUsage,
    /// Nothing is left to free, and nothing more is written under this generation.
    pub is_settled: bool,
}

/// A question to the root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShareQuery {
    /// Those of these disks that are shares.
    Of(Vec<VirtualDiskId>),
    /// The detached shares that are not settled.
    Unsettled,
    /// Every share.
    All,
}

/// One share in the answer to a [`ShareQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareStatus {
    /// Its disk.
    pub disk: VirtualDiskId,
    /// Its name.
    pub name: String,
    /// The name of its owner.
    pub tenant: Option<String>,
    /// Its size.
    pub size_bytes: u64,
    /// As its holder last reported it.
    pub usage: ShareUsage,
}

/// A request to a node with a proxy; answered with a [`crate::HolderReply`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareCall {
    /// The share.
    pub disk: VirtualDiskId,
    /// Its name.
    pub name: String,
    /// What to do.
    pub action: ShareAction,
}

/// What a share's holder is asked to do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShareAction {
    /// Release the share now, unless clients are using it. Never attaches.
    Release,
    /// Attach the share, free what earlier holders left, and report on it.
    Visit,
    /// Take one step of its restore.
    Restore {
        /// The step.
        step: RestoreStep,
        /// The bytes of a write.
        data: Bytes,
    },
    /// List its locks; answered [`crate::HolderReply::Locks`].
    Locks,
}
