//! What one life of a pool leaves to whoever judges it: which start it was, the blobs that it began with, and those
//! that it held, or had deleted, for good when it ended.
//!
//! A pool promises that what was durable is found by the next open. Others have copies, so a pool that breaks its
//! word seldom harms anybody; who compares two lives of one pool knows at once ([`Incarnation::broken_by`]).
//!
//! Does not: exist in production, where nobody judges.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use hedgerow_env::{BlobName, StoreId};

use crate::direct::Arriving;
use crate::index::Index;
use crate::journal::Position;
use crate::superblock::{STARTS_KEPT, SuperblockContent};

/// Deletions whose records must stay until the dead maps are durable, oldest first.
pub(crate) type Tombstones = Vec<(Position, BlobName)>;

/// One life of a pool, also when it is over. Whoever looks at it while it goes on sees the present.
#[derive(Debug)]
pub struct Incarnation {
    store: StoreId,
    /// The counts of the newest starts that the superblock knows of, this one last.
    starts: Vec<u64>,
    found: BTreeMap<BlobName, Position>,
    index: Arc<Mutex<Index>>,
    tombstones: Arc<Mutex<Tombstones>>,
    /// The journal position below which everything is durable.
    durable: Arc<AtomicU64>,
    /// How often a blob was found damaged.
    damage: Arc<AtomicU64>,
    arriving: Arriving,
}

impl Incarnation {
    /// A life that begins with what `index` holds now.
    pub(crate) fn begin(
        superblock: &SuperblockContent,
        index: &Arc<Mutex<Index>>,
        tombstones: &Arc<Mutex<Tombstones>>,
        durable: &Arc<AtomicU64>,
        damage: &Arc<AtomicU64>,
    ) -> Self {
        Self {
            store: superblock.store,
            starts: superblock.starts.keys().copied().collect(),
            found: whole(&index.lock().expect("no panic under this lock")),
            index: Arc::clone(index),
            tombstones: Arc::clone(tombstones),
            durable: Arc::clone(durable),
            damage: Arc::clone(damage),
            arriving: Arriving::default(),
        }
    }

    /// The next life may begin with the blobs that are in `arriving` when this one ends.
    pub(crate) fn with_arriving(mut self, arriving: &Arriving) -> Self {
        self.arriving = Arc::clone(arriving);
        self
    }

    /// Whose life it is.
    #[must_use]
    pub fn store(&self) -> StoreId {
        self.store
    }

    /// How often a blob was found damaged in this life, at reading or moving it. On a disk that holds what was
    /// written to it, and reads it back, it never is.
    #[must_use]
    pub fn damage(&self) -> u64 {
        self.damage.load(Ordering::Relaxed)
    }

    /// How the next life of the same pool began with a superblock from before this one. One of its two copies may
    /// have been damaged meanwhile.
    #[must_use]
    pub fn forgotten_by(&self, next: &Self) -> Option<String> {
        let start = self.starts.last()?;
        let may_be_dropped = next.starts.len() == STARTS_KEPT && next.starts.first() > Some(start);
        let is_known = next.starts.contains(start) || may_be_dropped;
        (!is_known).then(|| format!("start {start} is forgotten; known are {:?}", next.starts))
    }

    /// How the next life of the same pool began without what this one held for good, or with what this one
    /// had deleted for good. Nothing may have happened to the disk but losses of power, and to the blobs that
    /// `may_be_damaged`.
    ///
    /// # Panics
    /// If another thread panicked while it held the pool's index.
    #[must_use]
    pub fn broken_by(
        &self,
        next: &Self,
        may_be_damaged: impl Fn(BlobName) -> bool,
    ) -> Option<String> {
        let durable = Position(self.durable.load(Ordering::Relaxed));
        let index = self.index.lock().expect("no panic under this lock");
        let (held, all) = (whole(&index), index.audit());
        let lost = held.iter().filter(|(_, origin)| **origin < durable);
        for (name, origin) in lost {
            match next.found.get(name) {
                Some(found) if found == origin => {}
                _ if may_be_damaged(*name) => {}
                Some(found) => return Some(format!("{name} of {origin} was durable, has {found}")),
                None => return Some(format!("{name} of {origin} was durable and is lost")),
            }
        }
        let tombstones = self.tombstones.lock().expect("no panic under this lock");
        let arriving = self.arriving.lock().expect("no panic under this lock");
        for (name, found) in &next.found {
            // A replacement that was not durable may be lost, and what it replaced come back.
            if all.contains_key(name) || arriving.contains(name) {
                continue;
            }
            let mut deletions = tombstones.iter().filter(|(_, deleted)| deleted == name);
            if !deletions.any(|(position, _)| *position >= durable && position > found) {
                return Some(format!(
                    "{name} of {found} was deleted for good and is back"
                ));
            }
        }
        None
    }
}

/// The blobs that can be read, as far as is known, each with the position of its record.
fn whole(index: &Index) -> BTreeMap<BlobName, Position> {
    let all = index.audit().into_iter();
    all.filter_map(|(name, origin)| Some((name, origin?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::extent::Meta;
    use crate::index::Location;
    use crate::superblock::JournalGeometry;
    use hedgerow_env::{ContainerId, NodeId, Sequence, WriterId};
    use std::collections::BTreeSet;

    fn name(sequence: u64) -> BlobName {
        BlobName {
            container: ContainerId::default(),
            writer: WriterId(1),
            sequence: Sequence(sequence),
        }
    }

    fn superblock(starts: &[u64]) -> SuperblockContent {
        SuperblockContent {
            store: StoreId(1),
            node: NodeId(1),
            cluster: None,
            pool: 0,
            is_system: true,
            start_count: starts.last().copied().unwrap_or_default(),
            starts: starts.iter().map(|start| (*start, 1)).collect(),
            rolled_back: false,
            journal_born: true,
            feature_level: 0,
            journal: JournalGeometry {
                segment_bytes: 1 << 20,
                alignment: 512,
            },
            peers: BTreeMap::new(),
            retired: BTreeSet::new(),
            values: BTreeMap::new(),
        }
    }

    #[test]
    fn the_start_of_a_life_is_known_to_the_next_unless_many_have_followed() {
        let life = |starts: &[u64]| {
            let (index, tombstones, damage) = Default::default();
            let durable = Arc::default();
            Incarnation::begin(&superblock(starts), &index, &tombstones, &durable, &damage)
        };
        let before = life(&[1, 2, 3]);
        let many: Vec<u64> = (4..36).collect();
        for next in [&[1, 2, 3, 4][..], &[3, 9], &many] {
            assert_eq!(before.forgotten_by(&life(next)), None, "{next:?}");
        }
        for next in [&[4][..], &[1, 2, 4], &many[1..]] {
            assert!(before.forgotten_by(&life(next)).is_some(), "{next:?}");
        }
    }

    /// A life that began with blobs of these positions, and ended when everything below `durable` was.
    fn life(found: &[(u64, u64)], durable: u64) -> Incarnation {
        let mut index = Index::default();
        for (sequence, origin) in found {
            put(&mut index, *sequence, *origin);
        }
        let tombstones = Arc::default();
        let durable = Arc::new(AtomicU64::new(durable));
        Incarnation::begin(
            &superblock(&[1]),
            &Arc::new(Mutex::new(index)),
            &tombstones,
            &durable,
            &Arc::default(),
        )
    }

    fn put(index: &mut Index, sequence: u64, origin: u64) {
        let meta = Meta {
            name: name(sequence),
            origin: Position(origin),
            header: bytes::Bytes::new(),
            sums: Vec::new(),
            payload_bytes: 0,
            is_paged: false,
        };
        index.insert(Arc::new(meta), Location::Journal);
    }

    #[test]
    fn what_was_durable_is_found_and_what_was_not_may_be() {
        let before = life(&[(1, 10), (2, 20), (3, 90)], 90);
        for next in [&[(1, 10), (2, 20)][..], &[(1, 10), (2, 20), (3, 90)]] {
            assert_eq!(
                before.broken_by(&life(next, 0), |_| false),
                None,
                "{next:?}"
            );
        }
        for next in [&[(1, 10)][..], &[(1, 10), (2, 15)]] {
            assert!(
                before.broken_by(&life(next, 0), |_| false).is_some(),
                "{next:?}"
            );
        }
    }

    #[test]
    fn what_was_deleted_for_good_does_not_come_back() {
        for (deleted_at, may_return) in [(80, false), (95, true)] {
            let before = life(&[(1, 10)], 90);
            before.index.lock().unwrap().remove(name(1));
            before
                .tombstones
                .lock()
                .unwrap()
                .push((Position(deleted_at), name(1)));
            assert_eq!(before.broken_by(&life(&[], 0), |_| false), None);
            let broken = before.broken_by(&life(&[(1, 10)], 0), |_| false);
            assert_eq!(broken.is_none(), may_return, "{broken:?}");
        }
    }

    #[test]
    fn a_replacement_that_was_not_durable_may_be_undone() {
        for (replaced_at, may_return) in [(80, false), (95, true)] {
            let before = life(&[(1, 10)], 90);
            put(&mut before.index.lock().unwrap(), 1, replaced_at);
            let broken = before.broken_by(&life(&[(1, 10)], 0), |_| false);
            assert_eq!(broken.is_none(), may_return, "{broken:?}");
        }
    }
}
