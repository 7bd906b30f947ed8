//! What a tester tells a node of a build for tests, and what the node answers: two small files in a
//! folder of their own. Each replaces the former as a whole.

use serde::{Deserialize, Serialize};

/// The file that a tester replaces.
pub const ORDERS_FILE: &str = "orders.json";
/// The file that the node replaces.
pub const REPORT_FILE: &str = "report.json";
/// What a tester wants.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Orders {
    /// Grows with every change.
    pub serial: u64,
    /// Added to the wall clock.
    pub wall_offset_ms: i64,
    /// Parts per million that the monotonic clock is too fast.
    pub rate_ppm: i32,
    /// The two are put on and taken off in turns of this length, if not zero.
    pub strobe_ms: u64,
    /// No file may grow or be written to.
    pub disk_full: bool,
    /// Lose what was not synced, then die of SIGKILL.
    pub lose_unsynced: bool,
}

/// What a node did.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Of the orders that it obeys.
    pub serial: u64,
    /// The wall clock as the node sees it.
    pub wall_ms: u64,
    /// The monotonic clock as the node sees it.
    pub now_ns: u64,
    /// How often the clock was changed.
    pub clock_changes: u64,
    /// Writes refused for want of space.
    pub refused_writes: u64,
    /// Bytes of unsynced writes at this moment.
    #[serde(default)]
    pub unsynced_bytes: u64,
    /// Bytes of unsynced writes that were lost at the end.
    pub lost_bytes: u64,
    /// Files that they belonged to.
    pub lost_files: u64,
}
