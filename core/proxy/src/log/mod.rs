//! [`DiskLog`]: a busy disk's small writes are acknowledged from one replicated log, and drained
//! into ordinary blobs later. docs/protocol/write-log.md has the protocol and its invariants.
//!
//! | file | job |
//! | --- | --- |
//! | `disk_log` | what reads, writes, pauses and the attach call |
//! | `write_log`, `overlay` | decide when to open, append, answer, drain, trim and close |
//! | `replay` | decides which writes of a former holder's log are drained |
//! | `suspect`, `sifting` | decide that by the map after a loss, and look the map up |
//! | `budget` | divides the proxy's memory among its logs |
//! | `record` | the bytes of a log blob |
//! | `counters` | its metrics |
//! | `driver` | one task for each open log, which performs the effects |
//! | `appender`, `drain`, `takeover` | those effects, at stores and shards |

mod appender;
mod budget;
mod counters;
mod disk_log;
mod drain;
mod driver;
#[cfg(test)]
mod floor_tests;
#[cfg(test)]
mod model_tests;
mod overlay;
mod record;
mod replay;
mod sifting;
mod suspect;
mod takeover;
mod write_log;

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};

use hedgerow_env::Env;
use hedgerow_net::GroupClient;
use hedgerow_protocol::UNIT_BYTES_MAX;
use tokio::sync::Notify;

pub(crate) use self::budget::LogBudget;
use self::disk_log::LogWaiter;

use self::write_log::WriteLog;
use crate::cipher::Keys;
use crate::container::Containers;
use crate::fence::Fences;
use crate::lease::DiskLease;
use crate::operation::InflightOperations;
use crate::pacing::Pacing;
use crate::placement::Placer;
use crate::read::MapReader;
use crate::recovery::Recovery;
use crate::stack::Stack;
use crate::transport::Transport;
use crate::write::BlobWriter;

/// The largest write that is logged. Stores write a larger blob only once, past their journals.
const WRITE_BYTES_MAX: u32 = 252 << 10;

/// The log of one attachment.
pub(crate) struct DiskLog {
    env: Env,
    groups: GroupClient,
    transport: Arc<Transport>,
    lease: Arc<DiskLease>,
    containers: Arc<Containers>,
    placer: Arc<Placer>,
    recovery: Arc<Recovery>,
    fences: Arc<Fences>,
    pacing: Arc<Pacing>,
    reader: Arc<MapReader>,
    writer: Arc<BlobWriter>,
    keys: Arc<Keys>,
    inflight: Arc<InflightOperations>,
    budget: Arc<LogBudget>,
    is_enabled: bool,
    write_bytes_max: usize,
    is_replayed: AtomicBool,
    /// The number of its last range.
    ranges: AtomicU64,
    core: Mutex<WriteLog<LogWaiter>>,
    /// Wakes the driver.
    work: Notify,
    /// Rung after the replay, and after each step of the driver.
    changed: Notify,
}

impl DiskLog {
    pub(crate) fn new(stack: &Stack, budget: Arc<LogBudget>) -> Self {
        let log_bytes = stack.transport.env().tuning().write_log_bytes;
        // Another holder's reads would not see the overlay.
        let is_enabled = log_bytes.is_some() && !stack.lease.is_shared();
        let half_bytes = log_bytes.unwrap_or(0) / 2;
        Self {
            env: stack.transport.env().clone(),
            groups: stack.transport.groups().clone(),
            transport: Arc::clone(&stack.transport),
            lease: Arc::clone(&stack.lease),
            containers: Arc::clone(&stack.containers),
            placer: Arc::clone(&stack.placer),
            recovery: Arc::clone(&stack.recovery),
            fences: Arc::clone(&stack.fences),
            pacing: Arc::clone(&stack.pacing),
            reader: Arc::clone(&stack.reader),
            writer: Arc::clone(&stack.writer),
            keys: Arc::clone(&stack.keys),
            inflight: Arc::clone(&stack.inflight),
            budget,
            is_enabled,
            write_bytes_max: half_bytes.clamp(UNIT_BYTES_MAX, WRITE_BYTES_MAX) as usize,
            is_replayed: AtomicBool::new(!is_enabled),
            ranges: AtomicU64::new(0),
            core: Mutex::default(),
            work: Notify::new(),
            changed: Notify::new(),
        }
    }
}
