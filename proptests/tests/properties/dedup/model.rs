//! The disks as full copies, and an honest root and proxy that tell the shards what they do.
//!
//! A cell is one chunk and one unit, and its content is a number that also serves as its digest.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{
    BlobName, ContainerId, FamilyId, Generation, LayerId, NodeId, PlacementEpoch, Sequence,
    StoreId, VirtualDiskId, WriterId,
};
use hedgerow_pages::shard::query;
use hedgerow_protocol::{
    CHUNK_BLOCKS, Commit, CommitExtent, CommitTarget, DedupCommand, Digest, DomainId, Fill,
    Fingerprint, HistoryAnswer, HistoryCommand, HistoryQuery, IndexBlob, InheritedHole, LayerView,
    Layout, Manifest, ManifestChunk, ManifestUnit, MapExtent, MapTarget, MemberState, Move,
    PinBlobs, PlacementMember, Prune, Reference, ReferenceCommit, Relocate, Retention, Revert,
    ShardCommand, ShardOutcome, WriterGap,
};
use proptest::sample::Index;

use super::shards::{Shards, index_of};

/// Cells of a container.
pub(crate) const CELLS: usize = 4;
const BLOCKS: u32 = 4 * CHUNK_BLOCKS;
const DOMAIN: DomainId = DomainId(1);
/// Duplicates are of so many chunks that were written last, or most would be of freed blobs.
const RECENT_CHUNKS: usize = 24;

/// What a write does to a cell.
#[derive(Debug, Clone)]
pub(crate) enum Cell {
    Untouched,
    Hole,
    New,
    Duplicate(Index),
}

type Contents = [[Option<Digest>; CELLS]; 2];
type SnapshotId = (u64, WriterId);

#[derive(Default)]
struct Disk {
    family: FamilyId,
    parent: Option<SnapshotId>,
    generation: u64,
    writer: Option<WriterId>,
    retention: Retention,
    contents: Contents,
    /// The sequence that wrote each cell last; sequences rise across writers.
    sequences: [[u64; CELLS]; 2],
    snapshots: BTreeMap<WriterId, Contents>,
}

struct Write {
    at: usize,
    command: ReferenceCommit,
    cells: Vec<(usize, Option<Digest>)>,
}

pub(crate) struct Disks {
    pub(crate) shards: Shards,
    disks: BTreeMap<u64, Disk>,
    delayed: Vec<Write>,
    /// Every chunk that was ever indexed: its blob, unit and content.
    chunks: Vec<(BlobName, u16, Digest)>,
    last_id: u64,
}

fn name_of(commit: &Commit) -> BlobName {
    BlobName {
        container: commit.container,
        writer: commit.writer,
        sequence: commit.sequence,
    }
}

fn unit(number: usize) -> u16 {
    u16::try_from(number).expect("few units")
}

impl Disks {
    pub(crate) fn new() -> Self {
        let mut disks = Self {
            shards: Shards::new(),
            disks: BTreeMap::new(),
            delayed: Vec::new(),
            chunks: Vec::new(),
            last_id: 0,
        };
        disks.create(None);
        disks.create(None);
        disks
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn disk(&mut self, id: u64) -> &mut Disk {
        self.disks.get_mut(&id).expect("it exists")
    }

    fn container(&self, id: u64, at: usize) -> ContainerId {
        let family = self.disks[&id].family;
        ContainerId {
            family,
            disk: VirtualDiskId(id),
            index: index_of(family, at),
        }
    }

    pub(crate) fn ids(&self) -> Vec<u64> {
        self.disks.keys().copied().collect()
    }

    pub(crate) fn snapshots(&self) -> Vec<SnapshotId> {
        let disks = self.disks.iter();
        let all = disks.flat_map(|(id, disk)| disk.snapshots.keys().map(move |at| (*id, *at)));
        all.collect()
    }

    fn parents(&self) -> impl Iterator<Item = SnapshotId> {
        self.disks.values().filter_map(|disk| disk.parent)
    }

    pub(crate) fn deletable(&self) -> Vec<u64> {
        let mut ids = self.ids();
        ids.retain(|id| self.parents().all(|(parent, _)| parent != *id));
        ids
    }

    /// Clones that need their parent no more once they are flattened.
    pub(crate) fn flattenable(&self) -> Vec<u64> {
        let mut ids = self.ids();
        ids.retain(|id| self.disks[id].parent.is_some() && self.disks[id].snapshots.is_empty());
        ids
    }

    fn chain(&self, id: u64, watermark: Option<WriterId>) -> Vec<LayerView> {
        let mut chain = vec![LayerView {
            disk: VirtualDiskId(id),
            layer: LayerId(id),
            watermark,
        }];
        if let Some((parent, watermark)) = self.disks[&id].parent {
            chain.extend(self.chain(parent, Some(watermark)));
        }
        chain
    }

    pub(crate) fn create(&mut self, parent: Option<SnapshotId>) {
        let id = self.next_id();
        let mut disk = Disk {
            family: FamilyId(id),
            parent,
            ..Disk::default()
        };
        if let Some((parent, watermark)) = parent {
            let parent = &self.disks[&parent];
            (disk.family, disk.contents) = (parent.family, parent.snapshots[&watermark]);
            (disk.retention.revision, disk.retention.keeps_holes) = (1, true);
        }
        self.disks.insert(id, disk);
    }

    /// Fences the writer. Its delayed writes can no longer be committed.
    pub(crate) fn detach(&mut self, id: u64) {
        let disk = self.disk(id);
        (disk.generation, disk.writer) = (disk.generation + 1, None);
        let floor = ShardCommand::Floor {
            disk: VirtualDiskId(id),
            family: disk.family,
            generation: Generation(disk.generation),
            writers: Vec::new(),
            layer: LayerId(id),
        };
        self.shards.apply_everywhere(&floor);
    }

    /// Attaches, fences and places if need be; returns a commit without extents under a new name.
    fn begin(&mut self, id: u64, at: usize) -> Commit {
        let (container, layer, sequence) = (self.container(id, at), LayerId(id), self.next_id());
        let disk = self.disk(id);
        disk.generation += u64::from(disk.writer.is_none());
        let writer = *disk.writer.get_or_insert(WriterId(sequence));
        let generation = Generation(disk.generation);
        let fence = HistoryCommand::Fence {
            container,
            generation,
            writers: vec![writer],
            layer,
            retention: disk.retention,
        };
        self.shards.apply(container, ShardCommand::History(fence));
        if query::placement(self.shards.state_of(container), container) == Ok(None) {
            let member = PlacementMember {
                store: StoreId(1),
                node: NodeId(1),
                state: MemberState::Active,
            };
            let place = ShardCommand::Place {
                container,
                generation,
                epoch: PlacementEpoch(1),
                members: vec![member],
                layout: Layout::Replicated { copies: 1 },
                write_quorum: 1,
                lost: Vec::new(),
            };
            self.shards.apply(container, place);
        }
        let delayed = self.delayed.iter().map(|write| &write.command.commit);
        let unsettled = delayed.filter(|one| (one.container, one.writer) == (container, writer));
        Commit {
            container,
            layer,
            generation,
            epoch: PlacementEpoch(1),
            writer,
            sequence: Sequence(sequence),
            low_water: unsettled.fold(Sequence(sequence), |low, one| low.min(one.sequence)),
            extents: Vec::new(),
            acknowledged: vec![StoreId(1)],
            stored_bytes: 0,
        }
    }

    /// A recent chunk, if its blob can still be pinned.
    fn pin(&mut self, by: BlobName, which: &Index) -> Option<(BlobName, u16, Digest)> {
        let recent = &self.chunks[self.chunks.len().saturating_sub(RECENT_CHUNKS)..];
        let chunk = super::pick(which, recent)?;
        let pin = DedupCommand::Pin(Box::new(PinBlobs {
            by,
            domain: DOMAIN,
            copies: 1,
            blobs: vec![chunk.0],
        }));
        match self.shards.send(pin) {
            ShardOutcome::Pinned(located) => located.missing.is_empty().then_some(chunk),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn write(&mut self, id: u64, at: usize, wanted: &[Cell], is_delayed: bool) {
        let mut commit = self.begin(id, at);
        let (mut references, mut cells, mut units) = (Vec::new(), Vec::new(), 0);
        let blocks = CHUNK_BLOCKS;
        for ((cell, wanted), first_block) in wanted.iter().enumerate().zip((0..).step_by(8)) {
            let (target, content) = match wanted {
                Cell::Untouched => continue,
                Cell::Hole => (CommitTarget::Hole, None),
                Cell::Duplicate(which) => {
                    if let Some((blob, unit, digest)) = self.pin(name_of(&commit), which) {
                        cells.push((cell, Some(digest)));
                        references.push(Reference {
                            first_block,
                            blocks,
                            blob,
                            unit,
                            unit_offset_blocks: 0,
                            digest,
                        });
                    }
                    continue;
                }
                Cell::New => {
                    let digest = Digest(self.next_id().into());
                    let data = CommitTarget::Data {
                        unit: units,
                        unit_offset_blocks: 0,
                        digest,
                    };
                    (units, commit.stored_bytes) = (units + 1, commit.stored_bytes + 4096);
                    (data, Some(digest))
                }
            };
            cells.push((cell, content));
            commit.extents.push(CommitExtent {
                first_block,
                blocks,
                target,
            });
        }
        let command = ReferenceCommit { commit, references };
        let write = Write { at, command, cells };
        match is_delayed {
            true => self.delayed.push(write),
            false => self.end(write, true),
        }
    }

    pub(crate) fn end_delayed(&mut self, which: &Index, commits: bool) {
        if !self.delayed.is_empty() {
            let write = self.delayed.remove(which.index(self.delayed.len()));
            self.end(write, commits);
        }
    }

    fn end(&mut self, write: Write, commits: bool) {
        let commit = write.command.commit.clone();
        let (container, commits) = (commit.container, commits && !write.cells.is_empty());
        let command = match commits {
            true if write.command.references.is_empty() => ShardCommand::Commit(commit.clone()),
            true => ShardCommand::Dedup(DedupCommand::Commit(Box::new(write.command))),
            false => ShardCommand::Void {
                container,
                writer: commit.writer,
                sequences: vec![commit.sequence],
                low_water: commit.low_water,
            },
        };
        let disk = self.disks.get_mut(&container.disk.0);
        let disk = disk.filter(|disk| disk.writer == Some(commit.writer));
        assert_eq!(self.shards.is_refused(container, &command), disk.is_none());
        let Some(disk) = disk.filter(|_| commits) else {
            return;
        };
        for (cell, content) in write.cells {
            if disk.sequences[write.at][cell] < commit.sequence.0 {
                disk.sequences[write.at][cell] = commit.sequence.0;
                disk.contents[write.at][cell] = content;
            }
        }
        let digests = commit.extents.iter().filter_map(|one| match one.target {
            CommitTarget::Data { digest, .. } => Some(digest),
            CommitTarget::Hole => None,
        });
        self.index(name_of(&commit), digests.collect());
    }

    fn index(&mut self, blob: BlobName, digests: Vec<Digest>) {
        let mut manifest = Manifest::default();
        for (number, digest) in digests.into_iter().enumerate() {
            let hash = hedgerow_protocol::digest(&digest.0.to_le_bytes());
            manifest.units.push(ManifestUnit { blocks: 8, digest });
            manifest.chunks.push(ManifestChunk {
                fingerprint: Fingerprint(hash.0.to_le_bytes()),
                unit: unit(number),
                unit_offset_blocks: 0,
            });
            self.chunks.push((blob, unit(number), digest));
        }
        if !manifest.chunks.is_empty() {
            self.shards.send(DedupCommand::Index(vec![IndexBlob {
                blob,
                domain: DOMAIN,
                manifest,
            }]));
        }
    }

    /// Copies the data of `extents` to a new blob, one unit for each.
    fn copy(&mut self, id: u64, at: usize, extents: &[MapExtent]) -> Relocate {
        let commit = self.begin(id, at);
        let mut moves = Vec::new();
        for extent in extents {
            if let MapTarget::Data {
                blob,
                unit: from_unit,
                digest,
                ..
            } = extent.target
            {
                moves.push(Move {
                    first_block: extent.first_block,
                    blocks: extent.blocks,
                    from: blob,
                    from_unit,
                    from_offset_blocks: 0,
                    from_digest: digest,
                    unit: unit(moves.len()),
                    unit_offset_blocks: 0,
                    digest,
                });
            }
        }
        Relocate {
            container: commit.container,
            layer: commit.layer,
            generation: commit.generation,
            epoch: commit.epoch,
            writer: commit.writer,
            sequence: commit.sequence,
            low_water: commit.low_water,
            stored_bytes: moves.iter().map(|one| one.blocks * 512).sum(),
            moves,
            acknowledged: commit.acknowledged,
        }
    }

    /// Tries to move everything in the container's own blobs, pinned or not.
    pub(crate) fn relocate(&mut self, id: u64, at: usize) {
        let container = self.container(id, at);
        let mut extents = self.look_up(id, at, None);
        extents.retain(|one| match one.target {
            MapTarget::Data { blob, .. } => blob.container == container,
            MapTarget::Hole => false,
        });
        if !extents.is_empty() {
            let relocate = self.copy(id, at, &extents);
            (self.shards).apply(container, ShardCommand::Relocate(relocate));
        }
    }

    pub(crate) fn flatten(&mut self, id: u64) {
        for at in 0..2 {
            let container = self.container(id, at);
            let inherited = self.shards.ask_history(&HistoryQuery::Inherited {
                container,
                chain: self.chain(id, None),
                first_block: 0,
                end_block: BLOCKS,
            });
            let HistoryAnswer::Inherited { view, next: None } = inherited else {
                panic!("{inherited:?}");
            };
            let mut fill = Fill {
                relocate: self.copy(id, at, &view.extents),
                versions: Vec::new(),
                holes: Vec::new(),
                retention: self.disks[&id].retention,
            };
            for extent in &view.extents {
                let version = extent.version.expect("it was written");
                match extent.target {
                    MapTarget::Data { .. } => fill.versions.push(version),
                    MapTarget::Hole => fill.holes.push(InheritedHole {
                        first_block: extent.first_block,
                        blocks: extent.blocks,
                        version,
                    }),
                }
            }
            if !view.extents.is_empty() {
                let fill = HistoryCommand::Fill(Box::new(fill));
                self.shards.apply(container, ShardCommand::History(fill));
            }
        }
        self.disk(id).parent = None;
    }

    pub(crate) fn snapshot(&mut self, id: u64) {
        self.detach(id);
        let watermark = WriterId(self.next_id());
        let disk = self.disk(id);
        disk.retention.revision += 1;
        disk.retention.keep_below = watermark;
        disk.snapshots.insert(watermark, disk.contents);
    }

    pub(crate) fn revert(&mut self, (id, watermark): SnapshotId) {
        self.detach(id);
        let (writer, source) = (WriterId(self.next_id()), self.chain(id, Some(watermark)));
        let disk = self.disk(id);
        disk.contents = disk.snapshots[&watermark];
        let revert = Revert {
            family: disk.family,
            generation: Generation(disk.generation),
            writer,
            retention: disk.retention,
            source,
            from: Vec::new(),
        };
        self.shards.steps(&|from| {
            let revert = revert.clone();
            HistoryCommand::Revert(Box::new(Revert { from, ..revert }))
        });
    }

    pub(crate) fn delete_snapshot(&mut self, (id, watermark): SnapshotId) {
        if self.parents().any(|parent| parent == (id, watermark)) {
            return;
        }
        let unused = WriterId(self.last_id + 1);
        let disk = self.disk(id);
        disk.snapshots.remove(&watermark);
        let watermarks = || disk.snapshots.keys().copied();
        let gap = WriterGap {
            previous: (watermarks().rfind(|one| *one < watermark)).unwrap_or_default(),
            next: (watermarks().find(|one| *one > watermark)).unwrap_or(unused),
        };
        let newest = watermarks().next_back().unwrap_or_default();
        disk.retention.revision += 1;
        disk.retention.keep_below = newest;
        let (family, retention) = (disk.family, disk.retention);
        self.shards.steps(&|from| {
            HistoryCommand::Prune(Box::new(Prune {
                family,
                disk: VirtualDiskId(id),
                layer: LayerId(id),
                retention,
                gaps: vec![gap],
                deleted_at: None,
                from,
            }))
        });
    }

    pub(crate) fn delete(&mut self, id: u64) {
        let disk = self.disks.remove(&id).expect("it exists");
        self.shards.apply_everywhere(&ShardCommand::Drop {
            disk: VirtualDiskId(id),
            family: disk.family,
            layers: vec![LayerId(id)],
        });
    }

    fn look_up(&self, id: u64, at: usize, watermark: Option<WriterId>) -> Vec<MapExtent> {
        let answer = self.shards.ask_history(&HistoryQuery::Lookup {
            container: self.container(id, at),
            chain: self.chain(id, watermark),
            first_block: 0,
            blocks: BLOCKS,
        });
        match answer {
            HistoryAnswer::View { view, .. } => view.extents,
            other => panic!("{other:?}"),
        }
    }

    /// Every view reads as its copy, from live blobs, which it returns; every reference has its pin.
    pub(crate) fn check(&self) -> BTreeSet<BlobName> {
        let mut named = BTreeSet::new();
        for (id, disk) in &self.disks {
            let snapshots = disk.snapshots.iter().map(|(at, copy)| (Some(*at), copy));
            for (watermark, copy) in snapshots.chain([(None, &disk.contents)]) {
                for (at, expected) in copy.iter().enumerate() {
                    let mut read = [None; CELLS];
                    for extent in self.look_up(*id, at, watermark) {
                        if let MapTarget::Data { blob, digest, .. } = extent.target {
                            read[(extent.first_block / CHUNK_BLOCKS) as usize] = Some(digest);
                            named.insert(blob);
                        }
                    }
                    assert_eq!(read, *expected, "disk {id} at {watermark:?}");
                }
            }
        }
        let (live, shared) = (self.shards.live_blobs().collect(), self.shards.shared());
        assert!(named.is_subset(&live), "{named:?}, of which live {live:?}");
        for pin in shared.references.keys() {
            assert!(shared.pins.contains(pin), "{pin:?} was removed early");
        }
        named
    }

    /// Once every writer is fenced and the queues have drained, nothing else is kept.
    pub(crate) fn check_at_rest(&mut self) {
        for id in self.ids() {
            self.detach(id);
        }
        self.shards.come_to_rest();
        let (named, shared) = (self.check(), self.shards.shared());
        assert_eq!(named, self.shards.live_blobs().collect());
        assert_eq!(shared.pins, shared.references.keys().copied().collect());
        assert!(shared.unconfirmed.is_empty() && shared.unpins.is_empty());
        assert!(shared.queued.is_empty() && shared.hooked.is_subset(&named));
    }
}
