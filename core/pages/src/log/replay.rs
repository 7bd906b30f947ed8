//! Bounds the memory of a long run of committed entries, such as the replay after a start.
//!
//! openraft collects a whole committed range before it applies any of it. So it is given only the first
//! step of a range, and placeholders for the entries that are not in memory. [`Replay`] reads those
//! entries while they are applied, a step at a time.
//!
//! Invariant: no placeholder reaches the state. An entry that only looks like one is read again.

use std::sync::Weak;
use std::{io, vec};

use bytes::Bytes;
use openraft::EntryPayload;

use super::core::Found;
use super::storage::Log;
use crate::raft_types::{Batch, Entry};

/// The entries of `from..to`, with placeholders for those after the first step that are not in memory.
pub(super) async fn outline(log: &Log, from: u64, to: u64) -> io::Result<Vec<Entry>> {
    let mut entries = log.read_step(from, to).await?;
    if let Some(last) = entries.last() {
        let rest = log.core().read(last.log_id.index + 1, to, usize::MAX);
        entries.extend(rest.into_iter().map(|found| match found {
            Found::Entry(entry) => entry,
            Found::At(log_id, _) => Entry {
                log_id,
                payload: EntryPayload::Normal(Batch(Bytes::new())),
            },
        }));
    }
    Ok(entries)
}

/// Replaces the placeholders of one [`outline`] with their entries.
pub(super) struct Replay {
    log: Weak<Log>,
    /// The rest of the step that was read last.
    ahead: vec::IntoIter<Entry>,
}

impl Replay {
    pub(super) fn new(log: Weak<Log>) -> Self {
        let ahead = vec::IntoIter::default();
        Self { log, ahead }
    }

    /// `entry`, or the entry that it stands for. Call it in the order of the log.
    pub(super) async fn resolve(&mut self, entry: Entry) -> io::Result<Entry> {
        if !matches!(&entry.payload, EntryPayload::Normal(batch) if batch.0.is_empty()) {
            return Ok(entry);
        }
        let log_id = entry.log_id;
        let is_wanted = |read: &Entry| read.log_id == log_id;
        if let Some(read) = self.ahead.find(is_wanted) {
            return Ok(read);
        }
        if let Some(log) = self.log.upgrade() {
            self.ahead = log.read_step(log_id.index, u64::MAX).await?.into_iter();
        }
        let missing =
            || io::Error::other(format!("the committed entry {log_id} is not in the log"));
        self.ahead.find(is_wanted).ok_or_else(missing)
    }
}
