//! Rebuilds a cache's index from its index files, without reading any value.
//!
//! Invariants: nothing is changed in a directory that holds another owner's cache, unless the owner
//! was recovered from that one; a segment that cannot be read is removed, so that every file counts against
//! the size.

use std::collections::BTreeSet;
use std::sync::Arc;

use hedgerow_env::{ClusterId, DiskError, File, OpenMode};

use super::format::{ENTRY_BYTES, SegmentName, parse_entry};
use super::queues::Segment;
use super::writer::{Failure, Writer};

/// Index files are read in pieces of this size, a multiple of an entry.
const READ_BYTES: usize = 256 << 10;

impl Writer {
    /// Loads every segment, the oldest first, so that a newer record of a key wins.
    pub(super) async fn load(&mut self) -> Result<(), Failure> {
        let shared = Arc::clone(&self.shared);
        let files = self.call(self.disk.list(&shared.config.directory)).await?;
        let names = files.iter().filter_map(|file| SegmentName::parse(file));
        let names: BTreeSet<SegmentName> = names.collect();
        let (names, others): (Vec<_>, Vec<_>) =
            (names.into_iter()).partition(|name| name.owner == shared.config.owner);
        let is_former = |owner| ClusterId(shared.config.owner).succeeds(ClusterId(owner));
        if let Some(other) = others.iter().find(|name| !is_former(name.owner)) {
            return Err(Failure::Foreign(other.owner));
        }
        for name in others {
            self.delete(name).await?;
        }
        for name in names {
            self.next_number = name.number.wrapping_add(1);
            match self.load_segment(name).await {
                Ok(segment) => self.queues.push(name.queue, segment),
                // A process that is killed between a segment's two files leaves one of them.
                Err(Failure::Disk(DiskError::NotFound { .. })) => self.delete(name).await?,
                Err(Failure::Disk(error @ DiskError::Device { .. })) => {
                    shared.note_problem(error.to_string());
                    self.delete(name).await?;
                }
                Err(failure) => return Err(failure),
            }
        }
        Ok(())
    }

    async fn load_segment(&self, name: SegmentName) -> Result<Segment, Failure> {
        let [data, index] = name.paths(&self.shared.config.directory);
        let data = self.call(self.disk.open(&data, OpenMode::Existing)).await?;
        let index = self.call(self.disk.open(&index, OpenMode::Existing));
        let index = index.await?;
        let data_bytes = self.call(data.length()).await?;
        let index_bytes = self.call(index.length()).await?;
        let segment = Segment {
            name,
            data,
            bytes: data_bytes.saturating_add(index_bytes),
            records: index_bytes / ENTRY_BYTES as u64,
        };
        // One that is larger than the whole cache is evicted at once.
        if segment.cost(&self.shared.geometry) <= self.shared.config.size_bytes {
            self.publish(&segment);
            self.load_entries(&segment, &*index, data_bytes).await?;
        }
        Ok(segment)
    }

    async fn load_entries(
        &self,
        segment: &Segment,
        index: &dyn File,
        data_bytes: u64,
    ) -> Result<(), Failure> {
        let mut lost = 0_u64;
        for offset in (0..segment.records * ENTRY_BYTES as u64).step_by(READ_BYTES) {
            let entries = self.call(index.read_at(offset, READ_BYTES)).await?;
            for entry in entries.as_chunks::<ENTRY_BYTES>().0 {
                match parse_entry(segment.name.number, entry) {
                    Some((key, at)) if at.offset + u64::from(at.bytes) <= data_bytes => {
                        self.shared.stripe(key).index.insert(key, at);
                    }
                    _ => lost += 1,
                }
            }
        }
        if lost > 0 {
            let problem = "it had damaged or truncated files, whose records were dropped";
            self.shared.note_problem(problem.to_owned());
        }
        Ok(())
    }
}
