//! [`Replay`]: decides which writes of a former holder's log its successor has to drain.
//!
//! Invariant: no write at or below its container's position, below the log's mark or in a released
//! container is drained again. The former holder may have overwritten such a write without the log.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerIndex, Sequence, WriterId};
use hedgerow_protocol::{LogScope, Version};

use super::overlay::Overlay;
use super::record::{Record, Write};
use crate::container::KnownExtent;

/// The blobs of a sealed log.
#[derive(Debug, Default)]
pub(super) struct Replay(BTreeMap<Sequence, Record>);

impl Replay {
    pub(super) fn add(&mut self, sequence: Sequence, record: Record) {
        self.0.insert(sequence, record);
    }

    /// Forgets the writes to the containers that the log has released.
    fn narrow(&mut self, scope: &LogScope) {
        let keeps = scope.keeps.as_ref();
        if let Some(keeps) = keeps.filter(|_| !active(Mutant::ReleasedContainerReplayed)) {
            for record in self.0.values_mut() {
                (record.writes).retain(|write| keeps.binary_search(&write.index).is_ok());
            }
        }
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

    /// The drains, one for each container. `scope` is that answer: `None` if the log was closed meanwhile.
    pub(super) fn drains(mut self, scope: Option<LogScope>) -> Vec<Vec<Write>> {
        let scope = match scope {
            _ if active(Mutant::ClosedLogReplayed) => LogScope::default(),
            Some(scope) => scope,
            None => return Vec::new(),
        };
        self.narrow(&scope);
        let mark = scope.low_water;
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

/// The parts of `write`, from a log of `writer` that may be stale, which no later write has replaced.
/// `extents` are the map of its blocks.
pub(super) fn unreplaced(write: &Write, writer: WriterId, extents: &[KnownExtent]) -> Vec<Write> {
    let (all, sequence) = (write.blocks(), write.floor);
    let is_older = |extent: &&KnownExtent| {
        extent.version < Some(Version { writer, sequence }) || active(Mutant::StaleLogReplayed)
    };
    let blocks =
        |it: &KnownExtent| it.first_block.max(all.start)..(it.first_block + it.blocks).min(all.end);
    let older = extents.iter().filter(is_older).map(blocks);
    let older = older.filter(|blocks| !blocks.is_empty());
    older.map(|blocks| write.part(&blocks)).collect()
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::MapTarget;

    use super::*;

    #[test]
    fn a_doubtful_write_loses_the_blocks_that_were_written_after_it() {
        let write = Write {
            index: ContainerIndex(0),
            first_block: 10,
            data: Vec::from_iter((0..5).flat_map(|block| [block; 512])).into(),
            floor: Sequence(7),
        };
        let versions = [None, Some((4, 7)), Some((4, 6)), Some((5, 1)), Some((3, 9))];
        let extents = (10..).zip(versions).map(|(first_block, it)| KnownExtent {
            first_block,
            blocks: 1,
            target: MapTarget::Hole,
            version: it.map(|(writer, sequence)| Version {
                writer: WriterId(writer),
                sequence: Sequence(sequence),
            }),
            missing: None,
        });
        let parts = unreplaced(&write, WriterId(4), &Vec::from_iter(extents));
        let parts = Vec::from_iter(parts.iter().map(|it| (it.blocks(), it.data[0])));
        assert_eq!(parts, [(10..11, 0), (12..13, 2), (14..15, 4)]);
    }
}
