//! Management records: small tables in the root that are changed by compare-and-set. Level 4.
//!
//! Invariant: a delayed change undoes no later one. A row has a revision, and so has the absence of
//! a row: that of the newest deletion in its table.
//! Does not: interpret a value. Each is an enveloped type of the feature that owns the table.

use serde::{Deserialize, Serialize};

use crate::codec::envelope;

/// Longest key of a record, in bytes.
pub const RECORD_KEY_BYTES_MAX: usize = 256;
/// Longest value of a record, in bytes.
pub const RECORD_VALUE_BYTES_MAX: usize = 16 << 10;
/// Most records of one table, which bounds the root's state.
pub const RECORDS_MAX: u64 = 16_384;
/// Most records of one answer: 4 MiB at most.
pub const RECORD_PAGE_MAX: u32 = 256;

/// A table of records. Numbers are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RecordTable(pub u8);

impl RecordTable {
    /// Bearer tokens.
    pub const TOKENS: Self = Self(1);
    /// Long operations.
    pub const TASKS: Self = Self(2);
    /// Idempotency keys of the REST API.
    pub const IDEMPOTENCY: Self = Self(3);
    /// Classes of service.
    pub const CLASSES: Self = Self(4);
    /// The certificate authority, and what it has issued.
    pub const PKI: Self = Self(5);
    /// Join tokens.
    pub const JOIN_TOKENS: Self = Self(6);
    /// The webhook and the mail server for alerts.
    pub const ALERTS: Self = Self(7);
    /// Named backup targets. Level 5.
    pub const BACKUP_TARGETS: Self = Self(8);
    /// Access keys of S3 and Swift. Level 6.
    pub const ACCESS_KEYS: Self = Self(9);
    /// Swift accounts. Level 6.
    pub const ACCOUNTS: Self = Self(10);
    /// The rotation of the master key that has not finished (level 8), and the secrets keys (11).
    pub const KMS: Self = Self(11);
    /// Schedules of backups. Level 14.
    pub const BACKUP_SCHEDULES: Self = Self(12);
    /// What has become of each scheduled backup. Level 14.
    pub const BACKUP_JOBS: Self = Self(13);
    /// The history of load and space. Level 16.
    pub const HISTORY: Self = Self(14);
    /// The paired clusters, by name. Level 20.
    pub const PEERS: Self = Self(15);
    /// The destinations of buckets' events, by name. Level 22.
    pub const DESTINATIONS: Self = Self(16);
    /// The alerts that are firing, and those that have ended. Level 23.
    pub const ALERT_LOG: Self = Self(17);
    /// The silences of alerts, by pattern. Level 23.
    pub const SILENCES: Self = Self(18);
    /// The disks that may lack acknowledged writes, by id. Level 24.
    pub const MISSING_WRITES: Self = Self(19);
    /// The suspension after a recovery from a stale root, and its confirmations.
    pub const SUSPENSION: Self = Self(24);
}

/// Writes or deletes one record, if it is still as the requester saw it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordChange {
    /// The table.
    pub table: RecordTable,
    /// The key.
    pub key: Vec<u8>,
    /// The row's revision, or [`RecordPage::absent_revision`] if there was no row.
    pub seen: u64,
    /// Drawn by the requester; makes a retry idempotent.
    pub nonce: u64,
    /// The new value; `None` deletes the record.
    pub value: Option<Vec<u8>>,
}

/// A record as the root stores it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordRow {
    /// Rises with each change to the table.
    pub revision: u64,
    /// The nonce of the change that wrote it.
    pub nonce: u64,
    /// The value.
    pub value: Vec<u8>,
}

/// Asks for the records whose keys are `from` or later, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordQuery {
    /// The table.
    pub table: RecordTable,
    /// The first key.
    pub from: Vec<u8>,
    /// How many; at most [`RECORD_PAGE_MAX`] are returned.
    pub limit: u32,
}

/// The answer to a [`RecordQuery`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordPage {
    /// Keys with their rows.
    pub rows: Vec<(Vec<u8>, RecordRow)>,
    /// The revision of every key that has no row.
    pub absent_revision: u64,
}

// Values may hold secrets, so `Debug` leaves them out.
impl std::fmt::Debug for RecordChange {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (formatter.debug_struct("RecordChange"))
            .field("table", &self.table)
            .field("seen", &self.seen)
            .finish_non_exhaustive()
    }
}

impl std::fmt::Debug for RecordRow {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (formatter.debug_struct("RecordRow"))
            .field("revision", &self.revision)
            .finish_non_exhaustive()
    }
}

envelope! { RecordRow = 90 v 1 }
