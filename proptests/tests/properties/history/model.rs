//! A family of disks as full copies, and the root and the proxies that tell the shards of it.

use std::collections::BTreeMap;

use hedgerow_env::{
    FamilyId, Generation, LayerId, PlacementEpoch, Sequence, StoreId, VirtualDiskId, WriterId,
};
use hedgerow_protocol::{
    Commit, CommitExtent, CommitTarget, Digest, HistoryCommand, LayerView, Prune, Retention,
    Revert, ShardCommand, WriterGap,
};

use super::shards::Shards;

pub(crate) const FAMILY: FamilyId = FamilyId(1);

/// The model's blocks are cells between these blocks. A cell longer than a unit is always a hole;
/// such holes give history rows of every span class that a container can have.
pub(crate) const EDGES: [u32; 17] = [
    0, 1, 2, 8, 24, 100, 128, 130, 250, 1000, 1001, 1008, 30_000, 30_008, 3_000_000, 3_000_004,
    3_000_008,
];
pub(crate) const CELLS: usize = EDGES.len() - 1;
const UNIT_BLOCKS: u32 = 128;
const NEVER: WriterId = WriterId(u64::MAX);

/// What was written to a cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Data {
    /// The disk whose blob has it.
    pub(crate) disk: u64,
    /// That of its unit, and no other's.
    pub(crate) digest: u128,
    /// Where in the unit the cell begins.
    pub(crate) offset: u32,
}

/// The cells of both containers.
pub(crate) type Contents = [[Option<Data>; CELLS]; 2];

/// A disk and a watermark.
pub(crate) type SnapshotId = (u64, WriterId);

pub(crate) struct Snapshot {
    pub(crate) contents: Contents,
    is_deleted: bool,
}

#[derive(Clone, Copy)]
struct Grant {
    writer: WriterId,
    retention: Retention,
    sequence: u64,
}

/// A disk that was not dropped; its layer has its number.
#[derive(Default)]
pub(crate) struct Disk {
    pub(crate) contents: Contents,
    pub(crate) snapshots: BTreeMap<WriterId, Snapshot>,
    pub(crate) is_deleted: bool,
    parent: Option<SnapshotId>,
    generation: u64,
    revision: u64,
    grant: Option<Grant>,
}

impl Disk {
    fn retention(&self) -> Retention {
        let newest = self.snapshots.keys().next_back();
        Retention {
            revision: self.revision,
            keep_below: newest.copied().unwrap_or_default(),
            keeps_holes: self.parent.is_some(),
        }
    }

    fn detach(&mut self) {
        self.grant = None;
        self.generation += 1;
    }
}

pub(crate) struct Family {
    pub(crate) shards: Shards,
    pub(crate) disks: BTreeMap<u64, Disk>,
    /// Those that no shard has heard of yet.
    pub(crate) prunes: Vec<Prune>,
    /// The id handed out last, to a disk, a writer, a watermark or a unit.
    last_id: u64,
}

impl Family {
    pub(crate) fn new() -> Self {
        let mut family = Self {
            shards: Shards::new(),
            disks: BTreeMap::new(),
            prunes: Vec::new(),
            last_id: 0,
        };
        family.create(None);
        family
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn disk(&mut self, disk: u64) -> &mut Disk {
        self.disks.get_mut(&disk).expect("it was not dropped")
    }

    pub(crate) fn usable_disks(&self) -> Vec<u64> {
        let usable = self.disks.iter().filter(|(_, disk)| !disk.is_deleted);
        usable.map(|(id, _)| *id).collect()
    }

    pub(crate) fn usable_snapshots(&self) -> Vec<SnapshotId> {
        let mut usable = Vec::new();
        for (id, disk) in &self.disks {
            let snapshots = disk.snapshots.iter().filter(|(_, one)| !one.is_deleted);
            usable.extend(snapshots.map(|(watermark, _)| (*id, *watermark)));
        }
        usable
    }

    pub(crate) fn chain(&self, disk: u64, watermark: Option<WriterId>) -> Vec<LayerView> {
        let mut chain = vec![LayerView {
            disk: VirtualDiskId(disk),
            layer: LayerId(disk),
            watermark,
        }];
        if let Some((parent, watermark)) = self.disks[&disk].parent {
            chain.extend(self.chain(parent, Some(watermark)));
        }
        chain
    }

    fn contents_of(&self, (disk, watermark): SnapshotId) -> Contents {
        self.disks[&disk].snapshots[&watermark].contents
    }

    pub(crate) fn create(&mut self, parent: Option<SnapshotId>) {
        let disk = Disk {
            contents: parent.map(|id| self.contents_of(id)).unwrap_or_default(),
            parent,
            ..Disk::default()
        };
        let id = self.next_id();
        self.disks.insert(id, disk);
    }

    pub(crate) fn detach(&mut self, disk: u64) {
        self.disk(disk).detach();
    }

    /// Attaches the disk if need be, and takes the next sequence.
    fn grant(&mut self, id: u64) -> (Generation, Grant) {
        if self.disk(id).grant.is_none() {
            let writer = WriterId(self.next_id());
            let disk = self.disk(id);
            disk.generation += 1;
            disk.grant = Some(Grant {
                writer,
                retention: disk.retention(),
                sequence: 0,
            });
        }
        let disk = self.disk(id);
        let grant = disk.grant.as_mut().expect("it is attached");
        grant.sequence += 1;
        (Generation(disk.generation), *grant)
    }

    /// Writes the model's cells, and returns the extents that do the same.
    fn extents(
        &mut self,
        (disk, at): (u64, usize),
        (first, end): (usize, usize),
        is_unmap: bool,
    ) -> Vec<CommitExtent> {
        let mut extents: Vec<CommitExtent> = Vec::new();
        for cell in first..end {
            let blocks = EDGES[cell + 1] - EDGES[cell];
            let is_hole = is_unmap || blocks > UNIT_BLOCKS;
            let joins = extents.last().is_some_and(|last| match last.target {
                CommitTarget::Hole => is_hole,
                CommitTarget::Data { .. } => !is_hole && last.blocks + blocks <= UNIT_BLOCKS,
            });
            if !joins {
                let data = CommitTarget::Data {
                    unit: u16::try_from(extents.len()).expect("few"),
                    unit_offset_blocks: 0,
                    digest: Digest(self.next_id().into()),
                };
                extents.push(CommitExtent {
                    first_block: EDGES[cell],
                    blocks: 0,
                    target: if is_hole { CommitTarget::Hole } else { data },
                });
            }
            let last = extents.last_mut().expect("pushed or joined");
            self.disk(disk).contents[at][cell] = match last.target {
                CommitTarget::Hole => None,
                CommitTarget::Data { digest, .. } => Some(Data {
                    disk,
                    digest: digest.0,
                    offset: last.blocks,
                }),
            };
            last.blocks += blocks;
        }
        extents
    }

    pub(crate) fn write(&mut self, disk: u64, at: usize, cells: (usize, usize), is_unmap: bool) {
        let (generation, grant) = self.grant(disk);
        let extents = self.extents((disk, at), cells, is_unmap);
        let data = extents
            .iter()
            .filter(|one| one.target != CommitTarget::Hole);
        let stored_bytes = data.map(|one| one.blocks * 512).sum();
        let (container, layer) = (self.shards.container(disk, at), LayerId(disk));
        let fence = HistoryCommand::Fence {
            container,
            generation,
            writers: vec![grant.writer],
            layer,
            retention: grant.retention,
        };
        self.shards.apply(container, ShardCommand::History(fence));
        self.shards.place(container, generation);
        let commit = Commit {
            container,
            layer,
            generation,
            epoch: PlacementEpoch(1),
            writer: grant.writer,
            sequence: Sequence(grant.sequence),
            low_water: Sequence(grant.sequence),
            extents,
            acknowledged: vec![StoreId(1)],
            stored_bytes,
        };
        self.shards.apply(container, ShardCommand::Commit(commit));
    }

    pub(crate) fn snapshot(&mut self, id: u64) {
        let watermark = WriterId(self.next_id());
        let disk = self.disk(id);
        disk.detach();
        disk.revision += 1;
        let snapshot = Snapshot {
            contents: disk.contents,
            is_deleted: false,
        };
        disk.snapshots.insert(watermark, snapshot);
    }

    pub(crate) fn revert(&mut self, (id, watermark): SnapshotId) {
        let writer = WriterId(self.next_id());
        let source = self.chain(id, Some(watermark));
        let contents = self.contents_of((id, watermark));
        let disk = self.disk(id);
        disk.detach();
        disk.contents = contents;
        let (generation, retention) = (Generation(disk.generation), disk.retention());
        self.shards.steps(&|from| {
            HistoryCommand::Revert(Box::new(Revert {
                family: FAMILY,
                generation,
                writer,
                retention,
                source: source.clone(),
                from,
            }))
        });
    }

    pub(crate) fn delete_snapshot(&mut self, (disk, watermark): SnapshotId) {
        let snapshot = self.disk(disk).snapshots.get_mut(&watermark);
        snapshot.expect("it exists").is_deleted = true;
        self.release(disk);
    }

    pub(crate) fn delete_disk(&mut self, id: u64) {
        let disk = self.disk(id);
        disk.detach();
        disk.is_deleted = true;
        for snapshot in disk.snapshots.values_mut() {
            snapshot.is_deleted = true;
        }
        self.release(id);
    }

    /// Forgets the disk's deleted snapshots that have no clone, and then prunes or drops it.
    fn release(&mut self, id: u64) {
        let parents: Vec<SnapshotId> = self.disks.values().filter_map(|one| one.parent).collect();
        let unused = WriterId(self.last_id + 1);
        let disk = self.disk(id);
        let released = disk.snapshots.extract_if(.., |watermark, snapshot| {
            snapshot.is_deleted && !parents.contains(&(id, *watermark))
        });
        let mut places: Vec<WriterId> = released.map(|(watermark, _)| watermark).collect();
        if disk.is_deleted && disk.snapshots.is_empty() {
            let parent = disk.parent;
            self.disks.remove(&id);
            self.shards.drop_disk(id);
            if let Some((parent, _)) = parent {
                self.release(parent);
            }
            return;
        }
        places.extend(disk.is_deleted.then_some(NEVER));
        let end = if disk.is_deleted { NEVER } else { unused };
        let gaps = places.iter().map(|place| {
            let previous = disk.snapshots.range(..*place).next_back();
            let next = disk.snapshots.range(*place..).next();
            WriterGap {
                previous: previous.map_or(WriterId(0), |(watermark, _)| *watermark),
                next: next.map_or(end, |(watermark, _)| *watermark),
            }
        });
        let gaps = gaps.collect();
        disk.revision += 1;
        let prune = Prune {
            family: FAMILY,
            disk: VirtualDiskId(id),
            layer: LayerId(id),
            retention: disk.retention(),
            gaps,
            deleted_at: disk.is_deleted.then_some(Generation(disk.generation)),
            from: Vec::new(),
        };
        self.prunes.push(prune);
    }

    pub(crate) fn prune(&mut self, position: usize) {
        let prune = self.prunes.remove(position);
        self.shards.steps(&|from| {
            HistoryCommand::Prune(Box::new(Prune {
                from,
                ..prune.clone()
            }))
        });
    }
}
