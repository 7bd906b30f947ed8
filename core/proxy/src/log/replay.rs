//! [`Replay`]: decides which writes of a former holder's log its successor has to drain.
//!
//! Invariant: no write at or below its container's position, or below the log's mark, is drained again.
//! The former holder may have overwritten such a write without the log.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerIndex, Sequence};

use super::overlay::Overlay;
use super::record::{Record, Write};

/// The blobs of a sealed log.
#[derive(Debug, Default)]
pub(super) struct Replay(BTreeMap<Sequence, Record>);

impl Replay {
    pub(super) fn add(&mut self, sequence: Sequence, record: Record) {
        self.0.insert(sequence, record);
    }

    /// The containers to fence, before the shard is asked for the log's mark again.
    pub(super) fn containers(&self) -> BTreeSet<ContainerIndex> {
        let writes = self.0.values().flat_map(|record| &record.writes);
        writes.map(|write| write.index).collect()
    }

    /// The sequences of its blobs, from the first to past the last.
    pub(super) fn span(&self) -> (Sequence, Sequence) {
        let first = self.0.keys().next().copied().unwrap_or_default();
        let end = self.0.keys().next_back().map_or(0, |last| last.0 + 1);
        (first, Sequence(end))
    }

    /// The drains, one for each container. `mark` is that answer: `None` if the log was closed meanwhile.
    pub(super) fn drains(self, mark: Option<Sequence>) -> Vec<Vec<Write>> {
        let mark = match mark {
            _ if active(Mutant::ClosedLogReplayed) => Sequence(0),
            Some(mark) => mark,
            None => return Vec::new(),
        };
        // A container's positions rise with their blobs, so the last one stays in the map.
        let positions = self.0.values().flat_map(|record| record.positions.clone());
        let mut drained = BTreeMap::new();
        drained.extend(positions);
        let (containers, mut overlay) = (self.containers(), Overlay::default());
        for (sequence, record) in self.0.into_iter().filter(|(it, _)| *it >= mark) {
            for write in record.writes {
                if drained.get(&write.index).is_none_or(|at| *at < sequence) {
                    overlay.insert(write, sequence);
                }
            }
        }
        let drains = containers.into_iter();
        drains.filter_map(|it| overlay.begin_drain(it)).collect()
    }
}
