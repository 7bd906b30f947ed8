//! Attributes a disk's blocks to the disk and its snapshots. Pure.
//!
//! A snapshot with watermark T sees a lifetime if `written < T <= overwritten`. A deleted snapshot
//! that clones keep sees as any other does.

use hedgerow_env::BLOCK_UNIT_BYTES;
use hedgerow_protocol::{Lifetime, SnapshotId, SpaceReport};

/// A snapshot that has not been pruned.
#[derive(Debug, Clone, Copy)]
pub(super) struct KeptSnapshot {
    pub(super) id: SnapshotId,
    /// Deleting it then frees nothing.
    pub(super) has_clones: bool,
}

/// The sums over the containers so far.
#[derive(Debug)]
pub(in crate::admin) struct Tally {
    /// Oldest first, each with the bytes that only it sees.
    snapshots: Vec<(KeptSnapshot, u64)>,
    pub(in crate::admin) space: SpaceReport,
    /// The disk's own blocks that its map or its history refers to, each counted once.
    pub(super) own_bytes: u64,
}

impl Tally {
    /// Without `snapshots`, only the mapped and the inherited bytes are right.
    pub(super) fn new(snapshots: Vec<KeptSnapshot>) -> Self {
        assert!(snapshots.is_sorted_by_key(|one| one.id), "oldest first");
        Self {
            snapshots: snapshots.into_iter().map(|one| (one, 0)).collect(),
            space: SpaceReport::default(),
            own_bytes: 0,
        }
    }

    pub(super) fn add_inherited(&mut self, blocks: u64) {
        self.space.inherited_bytes += blocks * BLOCK_UNIT_BYTES;
        self.space.mapped_bytes += blocks * BLOCK_UNIT_BYTES;
    }

    pub(super) fn add(&mut self, lifetime: &Lifetime) {
        let bytes = lifetime.blocks * BLOCK_UNIT_BYTES;
        self.own_bytes += bytes;
        let up_to =
            |writer| (self.snapshots).partition_point(|(one, _)| one.id.watermark <= writer);
        let first = up_to(lifetime.written);
        let end = lifetime.overwritten.map_or(self.snapshots.len(), up_to);
        match (lifetime.overwritten, end.saturating_sub(first)) {
            (None, seen_by) => {
                self.space.mapped_bytes += bytes;
                self.space.exclusive_bytes += if seen_by == 0 { bytes } else { 0 };
            }
            // A prune is about to free it.
            (Some(_), 0) => {}
            (Some(_), seen_by) => {
                self.space.snapshot_bytes += bytes;
                self.snapshots[first].1 += if seen_by == 1 { bytes } else { 0 };
            }
        }
    }

    /// The bytes that deleting a snapshot frees; `None` for one that was not counted.
    pub(in crate::admin) fn exclusive_bytes(&self, id: SnapshotId) -> Option<u64> {
        let found = self.snapshots.binary_search_by_key(&id, |(one, _)| one.id);
        let (snapshot, bytes) = self.snapshots[found.ok()?];
        Some(if snapshot.has_clones { 0 } else { bytes })
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{VirtualDiskId, WriterId};

    use super::*;

    fn id(watermark: u64) -> SnapshotId {
        SnapshotId {
            disk: VirtualDiskId(1),
            watermark: WriterId(watermark),
        }
    }

    /// For one block that lives so long, beside the snapshots 10, 20 and 30, of which 30 has a clone:
    /// the disk's mapped, exclusive and snapshot blocks, and each snapshot's exclusive ones.
    fn check(written: u64, overwritten: Option<u64>) -> ([u64; 3], [u64; 3]) {
        let kept = |watermark| KeptSnapshot {
            id: id(watermark),
            has_clones: watermark == 30,
        };
        let mut tally = Tally::new([10, 20, 30].map(kept).to_vec());
        tally.add(&Lifetime {
            written: WriterId(written),
            overwritten: overwritten.map(WriterId),
            blocks: 1,
        });
        let space = &tally.space;
        let disk = [
            space.mapped_bytes,
            space.exclusive_bytes,
            space.snapshot_bytes,
        ];
        let snapshots = [10, 20, 30].map(|one| tally.exclusive_bytes(id(one)).unwrap());
        (disk.map(|one| one / 512), snapshots.map(|one| one / 512))
    }

    #[test]
    fn a_block_is_exclusive_to_the_only_one_that_sees_it() {
        assert_eq!(check(31, None), ([1, 1, 0], [0, 0, 0]));
        assert_eq!(check(29, None), ([1, 0, 0], [0, 0, 0]));
        assert_eq!(check(1, Some(11)), ([0, 0, 1], [1, 0, 0]));
        assert_eq!(check(11, Some(29)), ([0, 0, 1], [0, 1, 0]));
        assert_eq!(check(1, Some(21)), ([0, 0, 1], [0, 0, 0]));
    }

    #[test]
    fn a_snapshot_with_a_clone_frees_nothing_and_shares_what_it_sees() {
        assert_eq!(check(21, Some(31)), ([0, 0, 1], [0, 0, 0]));
        assert_eq!(check(11, Some(31)), ([0, 0, 1], [0, 0, 0]));
    }

    #[test]
    fn what_waits_for_a_prune_is_nobodys() {
        for (written, overwritten) in [(1, 9), (11, 19), (31, 39)] {
            assert_eq!(check(written, Some(overwritten)), ([0; 3], [0; 3]));
        }
    }

    #[test]
    fn inherited_blocks_are_mapped_and_an_unknown_snapshot_has_no_figure() {
        let mut tally = Tally::new(Vec::new());
        tally.add_inherited(2);
        let expected = SpaceReport {
            mapped_bytes: 1024,
            inherited_bytes: 1024,
            ..SpaceReport::default()
        };
        assert_eq!(tally.space, expected);
        assert_eq!(tally.exclusive_bytes(id(10)), None);
    }
}
