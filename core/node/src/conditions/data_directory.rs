//! Watches the free space of the data directory, where the node renews its certificate and records
//! its pools.
//!
//! Does not: watch the pools, which report their own space.

use std::sync::Arc;

use hedgerow_env::ByteCount;
use hedgerow_protocol::{Condition, ConditionCause};

use super::{Conditions, SAMPLE_PERIOD, locked};

/// The node's own files are small, so this margin is for the other writers of the file system.
/// A file system below ten times this size is nearly full with a tenth left.
const NEARLY_FULL_BYTES: u64 = 1 << 30;
/// File systems refuse new files before their last block is taken.
const FULL_BYTES: u64 = 1 << 20;

/// The space of the data directory's file system.
#[derive(Debug, Clone, Copy)]
pub(super) struct DirectorySpace {
    free_bytes: u64,
    total_bytes: u64,
}

impl DirectorySpace {
    /// The condition of the node called `name`, if it is short of space. It is critical once full.
    pub(super) fn condition(self, name: &str) -> Option<Condition> {
        if self.free_bytes >= NEARLY_FULL_BYTES.min(self.total_bytes / 10) {
            return None;
        }
        let (free, total) = (ByteCount(self.free_bytes), ByteCount(self.total_bytes));
        let detail = format!("{free} of {total} free");
        let mut condition = Condition::new(ConditionCause::DATA_DIRECTORY, name, 0, &detail);
        condition.is_critical = self.free_bytes < FULL_BYTES;
        Some(condition)
    }
}

/// Runs for as long as the node lives, unless the file system has no size.
pub(super) async fn watch(conditions: Arc<Conditions>) {
    let env = conditions.running.env();
    while let Some(total) = env.disk().total_bytes("").await.transpose() {
        if let (Ok(total_bytes), Ok(free_bytes)) = (total, env.disk().free_bytes("").await) {
            *locked(&conditions.data_directory) = Some(DirectorySpace {
                free_bytes,
                total_bytes,
            });
        }
        env.sleep(SAMPLE_PERIOD).await;
    }
}
