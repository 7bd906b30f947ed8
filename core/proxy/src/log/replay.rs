//! [`Replay`]: decides which writes of a former holder's log its successor has to drain.
//!
//! Invariant: no write at or below its container's position, below the log's mark or in a released
//! container is drained again. The former holder may have overwritten such a write without the log.
//! Where the log or the map may be incomplete, the map's versions take the place of the positions.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerIndex, Sequence};
use hedgerow_protocol::LogScope;

use super::overlay::Overlay;
use super::record::{Record, Write};
use super::suspect::Suspect;

/// The blobs of a sealed log.
#[derive(Debug, Default)]
pub(super) struct Replay(BTreeMap<Sequence, Record>);

impl Replay {
    pub(super) fn add(&mut self, sequence: Sequence, record: Record) {
        self.0.insert(sequence, record);
    }

    /// Adds the writes of each missing blob that the next one names, as lost. They may have been acknowledged.
    pub(super) fn add_missing(&mut self) {
        let mut missing = Vec::new();
        for (sequence, record) in &self.0 {
            let before = Sequence(sequence.0 - 1);
            if !record.previous.is_empty()
                && !self.0.contains_key(&before)
                && !active(Mutant::LostRecordLeavesOldData)
            {
                let record = Record {
                    is_exact: true,
                    writes: record.previous.iter().map(|it| it.lost()).collect(),
                    ..Record::default()
                };
                missing.push((before, record));
            }
        }
        self.0.extend(missing);
    }

    /// Takes the writes and the positions out of the blobs. The map has to judge each write, and
    /// [`Self::restore`] puts back what is left of it.
    pub(super) fn take_suspects(&mut self) -> Vec<Suspect> {
        let records = self.0.values_mut();
        let positions = records.flat_map(|record| match active(Mutant::LostDrainNotReplayed) {
            true => record.positions.clone(),
            false => std::mem::take(&mut record.positions),
        });
        let positions = BTreeMap::from_iter(positions.map(|it| ((it.index, it.last), it)));
        // No blob is missing from the present one up to `run_end`.
        let (mut suspects, mut run_end, mut next) = (Vec::new(), Sequence(0), None);
        for (&blob, record) in self.0.iter_mut().rev() {
            if next.replace(blob) != Some(Sequence(blob.0 + 1)) {
                run_end = blob;
            }
            for write in std::mem::take(&mut record.writes).into_iter().rev() {
                let later = (write.index, blob)..=(write.index, Sequence(u64::MAX));
                let position = positions.range(later).next().map(|(_, it)| it);
                // A missing blob may have replaced the write within its drain.
                let own = position.filter(|it| it.first <= blob && it.last <= run_end);
                suspects.push(Suspect {
                    blob,
                    is_exact: record.is_exact,
                    is_drained: position.is_some(),
                    ceiling: own.map_or(Sequence(0), |it| it.ceiling),
                    write,
                });
            }
        }
        suspects.reverse();
        suspects
    }

    pub(super) fn restore(&mut self, blob: Sequence, write: Write) {
        self.0.entry(blob).or_default().writes.push(write);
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
        let positions = self.0.values().flat_map(|record| &record.positions);
        let mut drained = BTreeMap::new();
        drained.extend(positions.map(|it| (it.index, it.last)));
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

#[cfg(test)]
mod tests {
    use super::*;

    fn write(first_block: u32, blocks: usize) -> Write {
        Write {
            index: ContainerIndex(0),
            first_block,
            data: vec![7; blocks * 512].into(),
            floor: Sequence(1),
            is_lost: false,
        }
    }

    /// The drain of a log that has the blobs `surviving` of these three.
    fn drained(surviving: &[u64]) -> Vec<(std::ops::Range<u32>, bool)> {
        let (mut replay, mut previous) = (Replay::default(), Vec::new());
        for (blob, write) in (1..).zip([write(0, 4), write(2, 4), write(5, 2)]) {
            let record = Record {
                is_exact: true,
                previous: std::mem::replace(&mut previous, vec![write.address()]),
                writes: vec![write],
                positions: Vec::new(),
            };
            if surviving.contains(&blob) {
                replay.add(Sequence(blob), Record::decode(record.encode()).unwrap());
            }
        }
        replay.add_missing();
        let writes = replay.drains(Some(LogScope::default())).concat();
        writes.iter().map(|it| (it.blocks(), it.is_lost)).collect()
    }

    #[test]
    fn a_missing_record_is_known_from_its_successor() {
        let parts = |is_lost| [(0..2, false), (2..5, is_lost), (5..7, false)];
        assert_eq!(drained(&[1, 2, 3]), parts(false));
        assert_eq!(drained(&[1, 3]), parts(true));
        assert_eq!(drained(&[1]), [(0..4, false)]);
    }
}
