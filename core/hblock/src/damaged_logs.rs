//! [`DamagedLogs`]: keeps the names of damaged blobs of write logs over a restart.
//!
//! No shard knows these blobs, and the journal forgets a damaged record when it frees the segment. A store
//! that forgot one would tell a replay that it had never acknowledged it.
//!
//! Invariant: those that a start has found are durable before the store serves.

use hedgerow_env::BlobName;
use hedgerow_protocol::{Envelope, LOG_INDEX, encode};
use serde::{Deserialize, Serialize};

use crate::local::LocalStore;
use crate::ports::ControlKey;

/// Keeps the record below 40 KiB. One of them is enough to make a replay wait.
const NAMES_MAX: usize = 1024;

/// The control record, ascending.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DamagedLogs(pub(crate) Vec<BlobName>);

impl Envelope for DamagedLogs {
    const KIND: u16 = 27;
    const VERSION: u16 = 1;
}

impl DamagedLogs {
    /// Stores those of the repair queue, unless this record has them already. After a failure it stays as it was.
    pub(crate) async fn update(&mut self, local: &LocalStore) {
        let mut names = local.with_wounds(|queue| queue.names());
        names.retain(|name| name.container.index == LOG_INDEX);
        names.truncate(NAMES_MAX);
        let present = Self(names);
        if present != *self {
            let written = local
                .store()
                .put_record(ControlKey::DamagedLogs, encode(&present));
            if written.await.map_err(|fault| local.refusal(fault)).is_ok() {
                *self = present;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::name;

    #[test]
    fn the_record_has_its_golden_bytes() {
        let golden = [27, 0, 1, 0, 1, 1, 1, 0, 1, 5];
        assert_eq!(encode(&DamagedLogs(vec![name(5)])), golden[..]);
    }
}
