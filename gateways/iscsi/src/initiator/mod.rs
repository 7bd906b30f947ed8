//! A small iSCSI initiator, for the simulator and for tests: one session to one logical unit.
//!
//! [`core`] and [`login`] decide, without I/O; [`driver`] runs them over `Env`. It speaks as real
//! initiators do: immediate and unsolicited data, several R2Ts at once, ordered tasks, digests, CHAP.
//!
//! Invariant: when the connection ends, every command under way ends as [`CommandError::Unknown`]:
//! it may have been done, be done later, or never. Does not: retry or reconnect, for what to do
//! about an unknown outcome is the caller's business.

mod commands;
pub mod core;
pub mod driver;
mod login;
#[cfg(test)]
mod tests;

use thiserror::Error;

pub use self::core::{Initiator, Output};
pub use commands::{BlockCopy, RawCommand, ReserveAction, ReserveOut};
pub use driver::{ConnectError, InitiatorSession};

use crate::port::{ChapAccount, ChapCredentials};

/// Whom to log in to, and how.
#[derive(Debug, Clone)]
pub struct InitiatorConfig {
    /// Our iSCSI name.
    pub initiator_name: String,
    /// Our ISID; the same name and ISID replace an older session.
    pub isid: [u8; 6],
    /// The target's iSCSI name.
    pub target_name: String,
    /// Logical unit number.
    pub unit: u16,
    /// Credentials, when the target asks for CHAP; with `target` set, it must prove itself too.
    pub chap: Option<ChapCredentials>,
    /// CRC32C for headers and data.
    pub digests: bool,
    /// Sends no data unasked (InitialR2T=Yes, ImmediateData=No): the target asks for it like this.
    pub solicited: Option<Solicited>,
}

/// How a target may ask for data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Solicited {
    /// R2Ts of one command that may be outstanding (MaxOutstandingR2T).
    pub outstanding_r2t: u32,
    /// Bytes of one R2T at most (MaxBurstLength): 512 or more.
    pub max_burst_bytes: u32,
}

impl InitiatorConfig {
    /// Logs in to LUN 0 of a target without authentication or digests; data may come unasked.
    #[must_use]
    pub fn new(initiator_name: &str, target_name: &str) -> Self {
        Self {
            initiator_name: initiator_name.to_owned(),
            isid: [0x80, 0, 0, 0, 0, 1],
            target_name: target_name.to_owned(),
            unit: 0,
            chap: None,
            digests: false,
            solicited: None,
        }
    }

    fn account(&self) -> Option<&ChapAccount> {
        self.chap.as_ref().map(|chap| &chap.initiator)
    }
}

/// A command to the logical unit. Blocks are logical blocks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// READ (16).
    Read {
        /// First block.
        first_block: u64,
        /// Number of blocks.
        block_count: u32,
        /// Bytes of a block, to know how many bytes to expect.
        block_size_bytes: u32,
    },
    /// WRITE (16).
    Write {
        /// First block.
        first_block: u64,
        /// Number of blocks.
        block_count: u32,
        /// The blocks' bytes.
        data: bytes::Bytes,
    },
    /// UNMAP.
    Unmap {
        /// First block and number of blocks of each range; as many as the target's limit allows.
        ranges: Vec<(u64, u32)>,
    },
    /// WRITE SAME (16) without data: zeros.
    WriteZeroes {
        /// First block.
        first_block: u64,
        /// Number of blocks.
        block_count: u32,
    },
    /// SYNCHRONIZE CACHE (16) of everything.
    Flush,
    /// READ CAPACITY (16).
    ReadCapacity,
    /// TEST UNIT READY.
    TestUnitReady,
    /// A NOP-Out that is answered with a NOP-In.
    Ping,
}

/// How a command is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Manner {
    /// As a simple task, with all the data that may come unasked.
    Usual,
    /// As a simple task whose data waits until the target asks for it.
    Solicited,
    /// As an ordered task: it begins when all older ones have ended (SAM-5 8).
    Ordered,
    /// A write whose CDB names so many bytes more than there is data. The target writes what there is
    /// and reports the rest (RFC 7143 11.4.5.1); another residual is [`CommandError::Length`].
    Short {
        /// Whole blocks, in bytes.
        missing_bytes: u32,
    },
}

impl Manner {
    /// The residual overflow that must be reported.
    fn missing_bytes(self) -> u32 {
        match self {
            Self::Short { missing_bytes } => missing_bytes,
            Self::Usual | Self::Solicited | Self::Ordered => 0,
        }
    }
}

/// How a command ended when it did not end well.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CommandError {
    /// The session ended first: nobody knows whether the command was done.
    #[error("the session ended; the outcome is unknown")]
    Unknown,
    /// BUSY or TASK SET FULL: nothing was done, try again.
    #[error("the unit is busy")]
    Busy,
    /// The target confirmed that it has aborted the command: it has changed what it has by then, and will
    /// change nothing more.
    #[error("aborted")]
    Aborted,
    /// RESERVATION CONFLICT: nothing was done.
    #[error("reservation conflict")]
    ReservationConflict,
    /// CHECK CONDITION.
    #[error("sense key {key:#x}, code {code:#06x}")]
    Sense {
        /// Sense key.
        key: u8,
        /// Additional sense code and qualifier.
        code: u16,
    },
    /// Another status.
    #[error("SCSI status {status:#04x}")]
    Status {
        /// As received.
        status: u8,
    },
    /// Fewer or more bytes than were asked for.
    #[error("the data has the wrong length")]
    Length,
}

/// Why a session could not begin or ended.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum SessionError {
    /// The target refused the login.
    #[error("login refused with status {status:#06x}")]
    Refused {
        /// Status-Class and Status-Detail.
        status: u16,
    },
    /// The target could not prove itself.
    #[error("the target failed to authenticate itself")]
    TargetNotAuthenticated,
    /// The target broke the protocol.
    #[error("protocol error of the target: {0}")]
    Protocol(&'static str),
    /// The target asked us to go.
    #[error("the target ended the session")]
    EndedByTarget,
    /// The target called a PDU of ours wrong.
    #[error("the target rejected a PDU, reason {reason:#04x}")]
    Rejected {
        /// As received (RFC 7143 11.17.1).
        reason: u8,
    },
}
