//! An NVMe/TCP host for tests and the benchmark: one [`Controller`] at a time, over [`Env`].
//!
//! Invariant: it shares no encoding with the target, so a misreading of the protocol on one side
//! shows as an error.
//! Does not: retry, reconnect or choose among paths. Its user does.
//!
//! [`Env`]: hedgerow_env::Env

mod ana;
mod controller;
mod exchange;
mod pdu;
mod queue;
mod request;

use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::NetworkError;

pub use self::controller::{Controller, discover};

/// How a host connects to a subsystem.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostConfig {
    /// The host's name. Only its first 223 bytes are sent.
    pub host_nqn: String,
    /// The subsystem's name. Only its first 223 bytes are sent.
    pub subsystem_nqn: String,
    /// Whether to ask for header and data digests.
    pub digests: bool,
    /// The I/O queues to ask for. The target may grant fewer.
    pub io_queues: u16,
    /// Whether a write that fits is sent in its capsule. Otherwise it waits for an R2T.
    pub in_capsule_data: bool,
    /// The keep-alive time-out of both sides. Zero turns keep-alives off.
    pub keep_alive: Duration,
    /// The NSID of the namespace that commands go to.
    pub namespace: u32,
    /// Whether to demand what Hedgerow's target does beyond what Linux needs: multipath with one
    /// ANA group, both notices and no other event, and a response with its SQID for each command.
    pub is_strict: bool,
}

impl HostConfig {
    /// A strict host of namespace 1, with one I/O queue, in-capsule data, no digests, and Linux's
    /// keep-alive time-out.
    #[must_use]
    pub fn new(host_nqn: &str, subsystem_nqn: &str) -> Self {
        Self {
            host_nqn: host_nqn.to_owned(),
            subsystem_nqn: subsystem_nqn.to_owned(),
            digests: false,
            io_queues: 1,
            in_capsule_data: true,
            keep_alive: Duration::from_secs(5),
            namespace: 1,
            is_strict: true,
        }
    }
}

/// What a controller last reported of its namespace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Namespace {
    /// Its size; 0 once it has been removed.
    pub block_count: u64,
    /// The size of a logical block.
    pub block_bytes: u32,
    /// Whether the ANA log calls this path optimized.
    pub is_optimized: bool,
    /// Whether this path takes I/O: it is optimized or non-optimized, or the target has no ANA.
    pub is_accessible: bool,
}

/// A command to the namespace. A count is 1 to 65,536 logical blocks.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Command {
    /// Read.
    Read {
        /// The first block.
        first_block: u64,
        /// The number of blocks.
        block_count: u32,
    },
    /// Write.
    Write {
        /// The first block.
        first_block: u64,
        /// Whole blocks.
        data: Bytes,
    },
    /// Write Zeroes.
    WriteZeroes {
        /// The first block.
        first_block: u64,
        /// The number of blocks.
        block_count: u32,
    },
    /// Dataset Management, which deallocates one range.
    Deallocate {
        /// The first block.
        first_block: u64,
        /// The number of blocks.
        block_count: u32,
    },
    /// Flush.
    Flush,
}

/// Why a command or a controller has failed. After any error but a status, the outcome of a write
/// is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HostError {
    /// The target answered with an error.
    #[error("status {code:#x}{}", if *do_not_retry { ", do not retry" } else { "" })]
    Status {
        /// The status code type in bits 8 to 10, and the status code below them.
        code: u16,
        /// The DNR bit.
        do_not_retry: bool,
    },
    /// A connection could not be opened, or has broken; connect again.
    #[error(transparent)]
    Network(#[from] NetworkError),
    /// The target did not answer a keep-alive in time; connect again.
    #[error("the keep-alive timed out")]
    KeepAliveTimeout,
    /// The host has shut the controller down or abandoned it.
    #[error("the controller was closed by its host")]
    Closed,
    /// The target broke the protocol, or says that the host did.
    #[error("protocol violation: {0}")]
    Protocol(String),
}

impl HostError {
    /// Whether this is a path-related status, after which a host resends the command on any path.
    #[must_use]
    pub fn is_path_error(&self) -> bool {
        matches!(self, Self::Status { code, .. } if code >> 8 == 3)
    }
}

fn require(holds: bool, otherwise: &str) -> Result<(), HostError> {
    match holds {
        true => Ok(()),
        false => Err(HostError::Protocol(otherwise.to_owned())),
    }
}
