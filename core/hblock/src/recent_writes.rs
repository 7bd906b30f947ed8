//! Tells a blob that a store has just missed from one that it is to rebuild.
//!
//! A writer numbers the blobs of a container in order. A store that receives its writes therefore
//! knows that a lacking blob with a later number than the first that it saw is a gap in that stream.
//!
//! Invariant: it decides priorities only, so a wrong answer loses nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::{BlobName, ContainerId, Instant, Knob, Sequence, WriterId};

/// After so long without a write the store was away, and what it missed is ordinary catch-up.
const STREAM_GAP_MAX: Duration = Duration::from_secs(30);
/// Streams remembered: 64 TiB of containers in 4 MiB. Beyond it all are forgotten and begin again.
const STREAMS_MAX: usize = 64 << 10;

#[derive(Debug)]
struct Stream {
    writer: WriterId,
    first: Sequence,
    last_seen: Instant,
}

/// The write streams that one store receives.
#[derive(Debug, Default)]
pub(crate) struct RecentWrites(BTreeMap<ContainerId, Stream>);

impl RecentWrites {
    /// A client's write of `name` has arrived.
    pub(crate) fn note(&mut self, now: Instant, name: BlobName) {
        let first = self.stream_of(now, name).map(|stream| stream.first);
        if self.0.len() >= Knob::RecentStreams.of(STREAMS_MAX) {
            self.0.clear();
        }
        let stream = Stream {
            writer: name.writer,
            first: first.unwrap_or(name.sequence),
            last_seen: now,
        };
        self.0.insert(name.container, stream);
    }

    /// Whether `name` was written while this store was receiving its writer's blobs.
    pub(crate) fn contains(&self, now: Instant, name: BlobName) -> bool {
        let stream = self.stream_of(now, name);
        stream.is_some_and(|stream| stream.first <= name.sequence)
    }

    fn stream_of(&self, now: Instant, name: BlobName) -> Option<&Stream> {
        let stream = self.0.get(&name.container)?;
        let is_current = now.since(stream.last_seen) <= STREAM_GAP_MAX;
        (is_current && stream.writer == name.writer).then_some(stream)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::name;

    #[test]
    fn a_gap_in_the_stream_is_recent_and_what_an_absence_left_is_not() {
        let at = |seconds: u64| Instant::from_nanoseconds(seconds * 1_000_000_000);
        let mut recent = RecentWrites::default();
        recent.note(at(0), name(10));
        recent.note(at(1), name(12));
        assert!(recent.contains(at(1), name(11)));
        assert!(!recent.contains(at(1), name(9)));
        recent.note(at(100), name(500));
        assert!(!recent.contains(at(100), name(13)));
    }
}
