//! Pins, references and the fingerprint index. Disk 1 writes first, and disk 2 refers to its blobs.

use hedgerow_protocol::{
    DedupAnswer, DedupCommand, DedupQuery, DomainId, Fingerprint, GarbageCount, HookChange,
    IndexBlob, Manifest, ManifestChunk, ManifestUnit, Move, NameState, OrphanUsage, Pin, PinBlobs,
    PinState, Reference, ReferenceCommit, Relocate, ShardRange, Sharing,
};

use super::*;
use crate::shard::dedup::{self, work};
use crate::shard::{garbage, inspect, usage};

const DOMAIN: DomainId = DomainId(7);

fn other() -> ContainerId {
    ContainerId {
        family: FamilyId(2),
        disk: VirtualDiskId(2),
        index: ContainerIndex(0),
    }
}

/// The pin on blob 1 of disk 1 by a write of disk 2.
fn pin_by(sequence: u64) -> Pin {
    Pin {
        blob: blob(1, 1),
        by: BlobName {
            container: other(),
            writer: WriterId(2),
            sequence: Sequence(sequence),
        },
    }
}

/// Of a blob with one unit of eight chunks.
fn manifest(sequence: u8) -> Manifest {
    let chunk = |number: u8| ManifestChunk {
        fingerprint: Fingerprint([8 * sequence + number; 16]),
        unit: 0,
        unit_offset_blocks: 8 * u16::from(number),
    };
    let digest = Digest(sequence.into());
    Manifest {
        units: vec![ManifestUnit { blocks: 64, digest }],
        chunks: (0..8).map(chunk).collect(),
    }
}

fn index(sequence: u8, manifest: Manifest) -> ShardCommand {
    ShardCommand::Dedup(DedupCommand::Index(vec![IndexBlob {
        blob: blob(1, sequence.into()),
        domain: DOMAIN,
        manifest,
    }]))
}

fn pinning(pin: Pin, domain: DomainId, copies: u8) -> ShardCommand {
    ShardCommand::Dedup(DedupCommand::Pin(Box::new(PinBlobs {
        by: pin.by,
        domain,
        copies,
        blobs: vec![pin.blob],
    })))
}

/// Disk 2 unmaps a range.
fn other_unmap(sequence: u64, first_block: u32, blocks: u32) -> Commit {
    Commit {
        container: other(),
        layer: LayerId(2),
        writer: WriterId(2),
        ..unmap(sequence, first_block, blocks)
    }
}

/// Disk 2 makes its first 16 blocks refer to blocks 8 to 23 of the blob, and has no blob of its own.
fn referring(sequence: u64) -> ReferenceCommit {
    ReferenceCommit {
        commit: Commit {
            extents: Vec::new(),
            ..other_unmap(sequence, 0, 1)
        },
        references: vec![Reference {
            first_block: 0,
            blocks: 16,
            blob: blob(1, 1),
            unit: 0,
            unit_offset_blocks: 8,
            digest: Digest(1),
        }],
    }
}

fn commit_of(write: ReferenceCommit) -> ShardCommand {
    ShardCommand::Dedup(DedupCommand::Commit(Box::new(write)))
}

fn fence_other(generation: u64, writer: u64) -> ShardCommand {
    ShardCommand::Fence {
        container: other(),
        generation: Generation(generation),
        writers: vec![WriterId(writer)],
        layer: LayerId(2),
    }
}

fn drop_first() -> ShardCommand {
    ShardCommand::Drop {
        disk: VirtualDiskId(1),
        family: FamilyId(1),
        layers: vec![LayerId(1)],
    }
}

impl Shard {
    /// Disk 1 has an indexed blob of 64 blocks, and disk 2 is fenced and not placed.
    fn indexed() -> Self {
        let mut shard = Self::ready();
        shard.committed(write(1, 0, 64));
        shard.run(index(1, manifest(1)));
        shard.run(fence_other(1, 2));
        shard
    }

    /// The same, after write 1 of disk 2 has referred to the blob.
    fn sharing() -> Self {
        let mut shard = Self::indexed();
        assert!(shard.pins(pinning(pin_by(1), DOMAIN, 3)));
        let outcome = shard.run(commit_of(referring(1)));
        assert_eq!(outcome, ShardOutcome::Committed { index: shard.index });
        shard.drive();
        shard
    }

    fn pins(&mut self, command: ShardCommand) -> bool {
        match self.run(command) {
            ShardOutcome::Pinned(located) => located.missing.is_empty(),
            other => panic!("expected pins, got {other:?}"),
        }
    }

    fn dedup(&mut self, command: DedupCommand) {
        assert_eq!(self.run(ShardCommand::Dedup(command)), ShardOutcome::Done);
    }

    fn ask_dedup(&self, query: DedupQuery) -> DedupAnswer {
        match dedup::answer(&self.state, &query) {
            Ok(ShardReply::Dedup(answer)) => answer,
            other => panic!("expected an answer, got {other:?}"),
        }
    }

    fn pin_state(&self, pin: Pin) -> PinState {
        match self.ask_dedup(DedupQuery::Pins(vec![pin])) {
            DedupAnswer::Pins(states) => states[0],
            other => panic!("expected states, got {other:?}"),
        }
    }

    /// One pass of the leader's driver.
    fn drive(&mut self) {
        let unpins = work::unpins(&self.state, &mut Vec::new()).unwrap();
        self.dedup(DedupCommand::Unpin(unpins.clone()));
        self.dedup(DedupCommand::Unpinned(unpins));
        for (pin, position) in work::unconfirmed(&self.state, &mut Vec::new()).unwrap() {
            match self.pin_state(pin) {
                PinState::Pending => {}
                PinState::Referenced => {
                    self.dedup(DedupCommand::ConfirmPins(vec![(pin, position)]));
                }
                PinState::Released => self.dedup(DedupCommand::Unpin(vec![pin])),
            }
        }
        let hooks = work::hooks(&self.state, &mut Vec::new()).unwrap();
        self.dedup(DedupCommand::Hooks(hooks.clone()));
        self.dedup(DedupCommand::Hooked(work::hooked(&hooks, |_| true)));
    }

    fn is_live(&self, name: BlobName) -> bool {
        query::names(&self.state, &[name]) == Ok(ShardReply::Names(vec![NameState::Live]))
    }

    fn shared(&self) -> inspect::Shared {
        inspect::shared(&self.state).unwrap()
    }

    /// The referenced and the lent blocks of a disk.
    fn sharing_of(&self, disk: u64) -> (u64, u64) {
        let reply = usage::page(&self.state, FamilyId(disk), VirtualDiskId(disk), None);
        let Ok(ShardReply::Usage { usage, .. }) = reply else {
            panic!("expected usage, got {reply:?}");
        };
        let Sharing {
            referenced_bytes,
            lent_bytes,
        } = usage.sharing();
        (referenced_bytes / 512, lent_bytes / 512)
    }
}

#[test]
fn a_pinned_blob_outlives_its_own_entries_and_goes_with_the_last_reference() {
    let mut shard = Shard::sharing();
    shard.committed(unmap(2, 0, 64));
    assert!(shard.is_live(blob(1, 1)));
    assert_eq!(
        (shard.sharing_of(1), shard.sharing_of(2)),
        ((0, 64), (16, 0))
    );

    shard.committed(other_unmap(2, 0, 12));
    shard.drive();
    let reply = query::look_up(&shard.state, 0, other(), &[LayerId(2)], 12, 4);
    let Ok(ShardReply::View(view)) = reply else {
        panic!("expected a view, got {reply:?}");
    };
    assert_eq!(word(&view.extents[0]), "w1:1+20x4");
    assert_eq!(view.placements, [], "the blob's shard has the placement");
    let DedupAnswer::Located(located) = shard.ask_dedup(DedupQuery::Locate(vec![blob(1, 1)]))
    else {
        panic!("expected placements");
    };
    assert_eq!(located.placements, [(home(), shard.placement())]);
    assert_eq!(located.incomplete, [(blob(1, 1), stores(&[3]))]);

    shard.committed(other_unmap(3, 12, 4));
    shard.drive();
    assert!(!shard.is_live(blob(1, 1)));
    assert_eq!(work::is_waiting(&shard.state), Ok(false));
    assert!(shard.shared().pins.is_empty() && shard.shared().hooked.is_empty());
}

#[test]
fn only_a_live_indexed_blob_of_the_domain_with_enough_copies_is_pinned() {
    let mut shard = Shard::indexed();
    shard.committed(write(2, 64, 8));
    let before = shard.state.clone();
    assert!(!shard.pins(pinning(pin_by(1), DomainId(8), 3)));
    assert!(!shard.pins(pinning(pin_by(1), DOMAIN, 4)));
    for sequence in [2, 9] {
        let blob = blob(1, sequence);
        assert!(!shard.pins(pinning(Pin { blob, ..pin_by(1) }, DOMAIN, 3)));
    }
    assert_eq!(shard.state, before);
    shard.committed(unmap(3, 0, 64));
    assert!(!shard.pins(pinning(pin_by(1), DOMAIN, 3)));
}

#[test]
fn the_sweep_removes_a_pin_only_once_its_write_cannot_be_committed() {
    let mut shard = Shard::indexed();
    for sequence in 1..=3 {
        assert!(shard.pins(pinning(pin_by(sequence), DOMAIN, 3)));
    }
    let left = |shard: &mut Shard| {
        shard.drive();
        shard.shared().pins.len()
    };
    assert_eq!(left(&mut shard), 3);
    shard.committed(other_unmap(1, 0, 8));
    assert_eq!(left(&mut shard), 2, "committed without the reference");
    shard.run(ShardCommand::Void {
        container: other(),
        writer: WriterId(2),
        sequences: vec![Sequence(2)],
        low_water: Sequence(2),
    });
    assert_eq!(left(&mut shard), 1, "void");
    shard.run(fence_other(2, 3));
    assert_eq!(left(&mut shard), 0, "fenced");
}

#[test]
fn a_pin_that_comes_again_after_its_unpin_is_swept_despite_a_late_confirmation() {
    let mut shard = Shard::indexed();
    shard.pins(pinning(pin_by(1), DOMAIN, 3));
    let confirmation = DedupCommand::ConfirmPins(vec![(pin_by(1), shard.index)]);
    shard.run(commit_of(referring(1)));
    shard.committed(other_unmap(2, 0, 16));
    shard.drive();
    assert!(shard.pins(pinning(pin_by(1), DOMAIN, 3)));
    shard.dedup(confirmation);
    shard.drive();
    assert!(shard.shared().pins.is_empty());
}

#[test]
fn a_commit_with_references_is_checked_and_applied_once() {
    let mut shard = Shard::sharing();
    let before = shard.shared();
    shard.run(commit_of(referring(1)));
    assert_eq!(shard.shared(), before);
    let changes: [fn(&mut ReferenceCommit); 5] = [
        |write| write.references.clear(),
        |write| write.references.push(write.references[0]),
        |write| write.references[0].unit_offset_blocks = 120,
        |write| write.references[0].blob = pin_by(2).by,
        |write| write.commit = other_unmap(2, 15, 4),
    ];
    for change in changes {
        let mut write = referring(2);
        change(&mut write);
        let refusal = shard.refused(commit_of(write));
        assert!(matches!(refusal, ShardRefusal::Malformed { .. }));
    }
    let mut with_data = referring(2);
    with_data.commit.extents = write(2, 16, 8).extents;
    assert_eq!(shard.refused(commit_of(with_data)), ShardRefusal::NotPlaced);
}

#[test]
fn a_deleted_disk_keeps_only_its_pinned_blobs_and_its_container_goes_with_them() {
    let mut shard = Shard::sharing();
    shard.committed(write(2, 64, 8));
    let finished = ShardOutcome::Dropped { finished: true };
    assert_eq!(shard.run(drop_first()), finished);
    assert_eq!(shard.run(drop_first()), finished);
    assert!(shard.is_live(blob(1, 1)) && !shard.is_live(blob(1, 2)));
    let collectable = crate::shard::work::collectable(&shard.state, &mut Vec::new());
    assert_eq!(collectable, Ok(vec![collect(1, &[2])]));
    let usage = OrphanUsage {
        plain_bytes: 64 * 512,
        stored_bytes: 64 * 512,
    };
    let orphans = shard.ask_dedup(DedupQuery::Orphans { after: None });
    assert_eq!(orphans, DedupAnswer::Orphans { usage, next: None });
    assert!(shard.pins(pinning(pin_by(2), DOMAIN, 3)), "still shared");

    shard.committed(other_unmap(2, 0, 16));
    shard.drive();
    assert_eq!(query::placement(&shard.state, home()), Ok(None));
    let changes = shard.pull(1, 0, 16).changes;
    assert!(matches!(changes[..], [Change::Retire { .. }]));
    let placing = place(2, writable(&[1, 2, 3]));
    assert_eq!(shard.refused(placing), ShardRefusal::Deleted);
}

#[test]
fn a_pinned_blob_is_neither_garbage_nor_relocated() {
    let mut shard = Shard::sharing();
    shard.committed(unmap(2, 8, 56));
    let garbage = |shard: &Shard| match garbage::count(&shard.state, home(), None) {
        Ok(ShardReply::Garbage {
            count: GarbageCount { garbage_bytes, .. },
            ..
        }) => garbage_bytes,
        other => panic!("expected garbage, got {other:?}"),
    };
    assert_eq!(garbage(&shard), 0);
    shard.run(ShardCommand::Relocate(Relocate {
        container: home(),
        layer: LayerId(1),
        generation: Generation(1),
        epoch: PlacementEpoch(1),
        writer: WriterId(1),
        sequence: Sequence(3),
        low_water: Sequence(3),
        moves: vec![Move {
            first_block: 0,
            blocks: 8,
            from: blob(1, 1),
            from_unit: 0,
            from_offset_blocks: 0,
            from_digest: Digest(1),
            unit: 0,
            unit_offset_blocks: 0,
            digest: Digest(3),
        }],
        acknowledged: stores(&[1, 2]),
        stored_bytes: 4096,
    }));
    assert_eq!(shard.map(8), "w1:1+0x8");
    assert!(!shard.is_live(blob(1, 3)));

    shard.committed(other_unmap(2, 0, 16));
    let since = shard.index;
    shard.drive();
    assert_eq!(garbage(&shard), 56 * 512);
    let candidates = garbage::candidates(&shard.state, shard.index, since, None);
    assert_eq!(candidates.unwrap().unwrap().found[0].container, home());
}

#[test]
fn a_hook_leads_to_a_manifest_and_its_successors_within_the_domain() {
    let mut shard = Shard::indexed();
    for sequence in 2..=4 {
        shard.committed(write(sequence.into(), 64 * u32::from(sequence), 64));
        shard.run(index(sequence, manifest(sequence)));
    }
    shard.drive();
    let hook = manifest(2).hooks()[0];
    let follow = |shard: &Shard, domain| {
        let hooks = vec![hook];
        shard.ask_dedup(DedupQuery::Hooks { domain, hooks })
    };
    let found = DedupAnswer::Hooks(vec![Some(blob(1, 2))]);
    assert_eq!(follow(&shard, DOMAIN), found);
    assert_eq!(follow(&shard, DomainId(8)), DedupAnswer::Hooks(vec![None]));
    let manifests = |domain| {
        shard.ask_dedup(DedupQuery::Manifests {
            domain,
            blobs: vec![blob(1, 2)],
            following_chunks: 8,
        })
    };
    let both = vec![(blob(1, 2), manifest(2)), (blob(1, 3), manifest(3))];
    assert_eq!(manifests(DOMAIN), DedupAnswer::Manifests(both));
    assert_eq!(manifests(DomainId(8)), DedupAnswer::Manifests(Vec::new()));

    shard.dedup(DedupCommand::Hooks(vec![HookChange {
        domain: DOMAIN,
        hook,
        blob: blob(1, 1),
        is_live: false,
    }]));
    assert_eq!(follow(&shard, DOMAIN), found, "another blob's removal");
    let mut beyond = manifest(5);
    beyond.chunks[0].unit_offset_blocks = 60;
    let refusal = shard.refused(index(5, beyond));
    assert!(matches!(refusal, ShardRefusal::Malformed { .. }));
}

#[test]
fn a_blob_that_a_split_moves_is_not_pinned_by_the_old_shard() {
    let mut shard = Shard::indexed();
    let halves = (1..=16).map(|bits| {
        let low = hedgerow_protocol::shard_hash(home().family, home().index) & ((1 << bits) - 1);
        let pattern = u32::try_from(low).unwrap();
        ShardRange { bits, pattern }
    });
    let mut moving = halves.filter(|half| half.pattern >> (half.bits - 1) == 1);
    let epoch = hedgerow_env::MapEpoch(2);
    shard.run(ShardCommand::Split {
        to: hedgerow_env::GroupId(2),
        range: moving.next().unwrap(),
        epoch,
    });
    let refusal = shard.refused(pinning(pin_by(1), DOMAIN, 3));
    assert_eq!(refusal, ShardRefusal::Moved { epoch });
    assert_eq!(work::hooks(&shard.state, &mut Vec::new()), Ok(Vec::new()));
}

#[test]
fn a_pin_keeps_only_its_grains_and_gets_no_dead_one() {
    use super::grains::of_first_unit;
    let mut shard = Shard::ready();
    shard.count_grains();
    shard.in_turn(write(1, 0, 64));
    shard.run(index(1, manifest(1)));
    shard.run(fence_other(1, 2));
    shard.in_turn(unmap(2, 0, 8));
    assert!(!shard.pins(pinning(pin_by(1), DOMAIN, 3)), "not whole");
    let mut pin = |mask| {
        let wanted = Box::new(PinBlobs {
            by: pin_by(1).by,
            domain: DOMAIN,
            copies: 3,
            blobs: vec![blob(1, 1)],
        });
        let command = DedupCommand::PinGrains(wanted, vec![of_first_unit(mask)]);
        match shard.run(ShardCommand::Dedup(command)) {
            ShardOutcome::PinnedGrains(_, mut pinned) => Some(pinned.pop()?.grains.of_unit(0).0),
            other => panic!("expected pins, got {other:?}"),
        }
    };
    let granted = [0b001, 0b011, 0b011, 0b100].map(&mut pin);
    assert_eq!(granted, [None, Some(0b010), Some(0b010), Some(0b110)]);
    shard.run(commit_of(referring(1)));
    shard.run(drop_first());
    assert_eq!((shard.told_live(1), shard.stored()), (Some(0b110), 8192));
    shard.committed(other_unmap(2, 0, 4));
    assert_eq!(
        work::shrunk_pins(&shard.state, &mut Vec::new()),
        Ok(Vec::new())
    );
    shard.committed(other_unmap(3, 4, 4));
    let left = work::shrunk_pins(&shard.state, &mut Vec::new()).unwrap();
    for _repeated in 0..2 {
        shard.dedup(DedupCommand::Narrow(left.clone()));
        assert_eq!((shard.told_live(1), shard.stored()), (Some(0b100), 4096));
    }
    shard.committed(other_unmap(4, 0, 16));
    shard.dedup(DedupCommand::Narrowed(left));
    shard.drive();
    assert!(!shard.is_live(blob(1, 1)));
}

/// Disk 2 refers to two of the eight chunks of a blob that is compressed as a whole, at `level`.
fn shared_compressed_blob(level: u16, flag: u32) -> Shard {
    let mut shard = Shard::ready();
    shard.run(ShardCommand::Finalise {
        feature_level: level,
    });
    let stored_bytes = 16_384 | flag;
    shard.in_turn(Commit {
        stored_bytes,
        ..write(1, 0, 64)
    });
    shard.run(index(1, manifest(1)));
    shard.run(fence_other(1, 2));
    let mut command = pinning(pin_by(1), DOMAIN, 3);
    if let ShardCommand::Dedup(DedupCommand::Pin(wanted)) = command.clone()
        && level >= hedgerow_protocol::LEVEL_GRAINS
    {
        let grains = vec![super::grains::of_first_unit(0b110)];
        command = ShardCommand::Dedup(DedupCommand::PinGrains(wanted, grains));
    }
    shard.run(command);
    shard.run(commit_of(referring(1)));
    let feature_level = hedgerow_protocol::LEVEL_COMPRESSED_GRAINS;
    shard.run(ShardCommand::Finalise { feature_level });
    shard
}

fn place_other() -> ShardCommand {
    let mut placing = place(1, writable(&[1, 2, 3]));
    if let ShardCommand::Place { container, .. } = &mut placing {
        *container = other();
    }
    placing
}

fn recalls(shard: &Shard, live_percent: u8) -> Vec<hedgerow_protocol::Recall> {
    let (mut search, mut all) = (dedup::recall::Search::default(), Vec::new());
    while !search.is_finished {
        all.extend(search.next_page(&shard.state, |_| live_percent).unwrap());
    }
    all
}

#[test]
fn a_blob_of_compressed_grains_shrinks_to_what_is_pinned() {
    let mut shard = shared_compressed_blob(18, hedgerow_protocol::STORED_IN_GRAINS);
    shard.in_turn(unmap(2, 0, 64));
    assert_eq!((shard.stored(), recalls(&shard, 90)), (4096, Vec::new()));
}

#[test]
fn an_older_blob_that_only_a_small_reference_keeps_is_recalled_and_freed() {
    for level in [11, 17] {
        let mut shard = shared_compressed_blob(level, 0);
        assert_eq!(recalls(&shard, 90), []);
        shard.in_turn(unmap(2, 0, 64));
        let moving = |shard: &Shard| match query::sparse(&shard.state, 0, other(), LayerId(2), 0) {
            Ok(ShardReply::Sparse { view, .. }) => view.extents.len(),
            other => panic!("expected a listing, got {other:?}"),
        };
        // A copy of a quarter does not pay at this threshold.
        shard.dedup(DedupCommand::Recall(recalls(&shard, 20)));
        assert_eq!((shard.stored(), moving(&shard)), (16_384, 0));
        shard.dedup(DedupCommand::Recall(recalls(&shard, 25)));
        let counted = garbage::count(&shard.state, other(), None);
        assert!(
            matches!(counted, Ok(ShardReply::Garbage { count, .. }) if count.garbage_bytes == 12_288)
        );
        // It has no blob of its own, and its disk may be detached.
        let page = garbage::candidates(&shard.state, shard.index, shard.index - 1, None);
        assert!(
            page.unwrap()
                .unwrap()
                .found
                .iter()
                .any(|it| it.container == other())
        );
        assert_eq!(moving(&shard), 1);
        shard.run(place_other());
        shard.run(ShardCommand::Relocate(Relocate {
            container: other(),
            layer: LayerId(2),
            generation: Generation(1),
            epoch: PlacementEpoch(1),
            writer: WriterId(2),
            sequence: Sequence(2),
            low_water: Sequence(2),
            moves: vec![Move {
                first_block: 0,
                blocks: 16,
                from: blob(1, 1),
                from_unit: 0,
                from_offset_blocks: 8,
                from_digest: Digest(1),
                unit: 0,
                unit_offset_blocks: 0,
                digest: Digest(9),
            }],
            acknowledged: stores(&[1, 2]),
            stored_bytes: 4096,
        }));
        shard.drive();
        assert_eq!((shard.stored(), moving(&shard)), (4096, 0), "level {level}");
        assert!(!shard.is_live(blob(1, 1)));
    }
}

#[test]
fn a_recovery_gives_a_reference_the_copy_that_its_recall_has_made() {
    use hedgerow_protocol::{
        BlobHeader, DiskRecord, DiskState, MovedRange, Policy, Retention, UnitEncoding, UnitRecord,
        Version,
    };

    use crate::shard::recovery::{DiskRules, Found, replay};

    let mut shard = shared_compressed_blob(17, 0);
    shard.in_turn(unmap(2, 0, 64));
    shard.run(place_other());
    let (container, writer) = (other(), WriterId(2));
    let version = |sequence| Version {
        writer,
        sequence: Sequence(sequence),
    };
    let copy = BlobHeader {
        name: BlobName {
            container,
            writer,
            sequence: Sequence(2),
        },
        layer: LayerId(2),
        first_block: 0,
        version: version(2),
        units: vec![UnitRecord {
            logical_bytes: 8192,
            stored_bytes: 4096,
            encoding: UnitEncoding::Snappy,
            digest: Digest(9),
        }],
        key: 0,
        moved: vec![MovedRange {
            first_block: 0,
            blocks: 16,
            unit: 0,
            unit_offset_blocks: 0,
            version: version(1),
        }],
    };
    let disk = DiskRules {
        record: DiskRecord {
            disk: container.disk,
            family: container.family,
            name: "other".into(),
            size_bytes: 1 << 20,
            container_bytes: 1 << 20,
            policy: Policy::default(),
            layers: vec![LayerId(2)],
            generation: Generation(1),
            attachments: Vec::new(),
            state: DiskState::Ready,
            tenant: hedgerow_env::TenantId(0),
            qos_class: 0,
            description: String::new(),
        },
        retention: Retention::default(),
        is_reverting: false,
        inherited_below: WriterId(0),
        watermarks: Vec::new(),
        flattened: Vec::new(),
        reverts: Vec::new(),
    };
    let mut found = Found::default();
    let holders = found.copies.entry(copy.name).or_default();
    holders.push((StoreId(1), Default::default()));
    let taken = replay(&mut shard.state, 1000, (&disk, &found), &[copy]);
    assert_eq!(taken, Ok(1));
    shard.drive();
    assert!(
        !shard.is_live(blob(1, 1)),
        "no entry needs the pinned blob any more"
    );
}
