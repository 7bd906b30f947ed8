//! Damage, accepted loss and recovery with coded blobs. Store n is on node n, and a unit has 8 blocks.

use std::collections::BTreeSet;

use bytes::Bytes;
use hedgerow_env::{MapEpoch, Scheme, TenantId};
use hedgerow_protocol::{
    BlobHeader, DamageAnswer, DamageQuery, DiskRecord, DiskState, ExtentDamage, FEATURE_LEVEL,
    GrainSet, MarkLost, MovedRange, Policy, ShardRange, StoredFragment, UnitEncoding, UnitRecord,
    Version, digest,
};

use super::*;
use crate::shard::counters::Counter;
use crate::shard::damage;
use crate::shard::recovery::{
    DiskRules, FinishedRevert, Found, ProvenWrite, Stores, Traces, begin, fence_all, is_copied,
    mark_outdated, prepare, replay, settle,
};

const NARROW: Scheme = Scheme::TwoPlusOne;
const WIDE: Scheme = Scheme::FourPlusTwo;
const UNIT_BYTES: u32 = 4096;
/// The store whose copies are all damaged.
const ROTTEN: u64 = 9;

/// A writer and a sequence.
type Name = (u64, u64);
/// Stores, each with the header of a copy or fragment that it has.
type Held = Vec<(u64, BlobHeader)>;

fn version((writer, sequence): Name) -> Version {
    Version {
        writer: WriterId(writer),
        sequence: Sequence(sequence),
    }
}

fn unit(number: u8) -> Vec<u8> {
    vec![number; UNIT_BYTES as usize]
}

/// A client's write of `units` from block 0 on.
fn written(name: Name, units: u8) -> BlobHeader {
    let record = |number| UnitRecord {
        logical_bytes: UNIT_BYTES,
        stored_bytes: UNIT_BYTES,
        encoding: UnitEncoding::Plain,
        digest: digest(&unit(number)),
    };
    BlobHeader {
        name: blob(name.0, name.1),
        layer: LayerId(1),
        first_block: 0,
        version: version(name),
        units: (0..units).map(record).collect(),
        key: 0,
        moved: Vec::new(),
    }
}

/// A relocation with a unit for each first block and version.
fn relocated(name: Name, ranges: &[(u32, Name)]) -> BlobHeader {
    let range = |(unit, &(first_block, write)): (u16, &(u32, Name))| MovedRange {
        first_block,
        blocks: 8,
        unit,
        unit_offset_blocks: 0,
        version: version(write),
    };
    BlobHeader {
        moved: (0..).zip(ranges).map(range).collect(),
        ..written(name, ranges.len().try_into().unwrap())
    }
}

/// The fragments of a blob, on `stores` by position.
fn coded(mut header: BlobHeader, scheme: Scheme, stores: &[u64]) -> Held {
    header.name.container = home().companion(scheme);
    let payload = (0..).take(header.units.len()).flat_map(unit);
    let fragments = hedgerow_erasure::encode(&header, &Bytes::from_iter(payload));
    stores
        .iter()
        .copied()
        .zip(fragments.into_iter().map(|it| it.0))
        .collect()
}

/// Disk 1, whose newest snapshot has the watermark `keep_below`.
fn rules(keep_below: u64) -> DiskRules {
    DiskRules {
        record: DiskRecord {
            disk: home().disk,
            family: home().family,
            name: "disk".into(),
            size_bytes: 1 << 30,
            container_bytes: 1 << 30,
            policy: Policy::default(),
            layers: vec![LayerId(1)],
            generation: Generation(100),
            attachments: Vec::new(),
            state: DiskState::Ready,
            tenant: TenantId::default(),
            qos_class: 0,
            description: String::new(),
        },
        retention: retention(1, 100, keep_below),
        is_reverting: false,
        inherited_below: WriterId(0),
        watermarks: Vec::new(),
        flattened: Vec::new(),
        reverts: Vec::new(),
    }
}

fn nodes(surviving: &[u64], lost: &[u64]) -> Stores {
    let with_node = |id: &u64| (StoreId(*id), NodeId(*id));
    Stores {
        surviving: surviving.iter().map(with_node).collect(),
        lost: lost.iter().map(with_node).collect(),
    }
}

/// Writer 1 has committed `commits` as copies on stores 1 and 2.
fn with_copies(commits: impl IntoIterator<Item = Commit>) -> Shard {
    let (mut shard, feature_level) = (Shard::empty(), FEATURE_LEVEL);
    shard.accepted(vec![ShardCommand::Finalise { feature_level }]);
    shard.session(1, 1, 0, commits);
    shard
}

fn place_narrow(epoch: u64, members: Vec<PlacementMember>, positions: &[u8]) -> ShardCommand {
    ShardCommand::Place {
        container: home().companion(NARROW),
        generation: Generation(1),
        epoch: PlacementEpoch(epoch),
        members,
        layout: Layout::coded(positions.iter().copied()),
        write_quorum: 3,
        lost: Vec::new(),
    }
}

/// The write 1:1 of one unit is coded with 2+1 on stores 1, 2 and 3.
fn with_stripe() -> Shard {
    let mut shard = with_copies([]);
    shard.accepted(vec![place_narrow(1, writable(&[1, 2, 3]), &[0, 1, 2])]);
    shard.committed(Commit {
        container: home().companion(NARROW),
        acknowledged: stores(&[1, 2, 3]),
        ..write(1, 0, 8)
    });
    shard
}

/// Recovers an incomplete `shard` as the coordinator does, and audits it. Returns the placeholders.
fn recover(shard: &mut Shard, disk: &DiskRules, stores: &Stores, held: &[Held]) -> usize {
    let (state, index) = (&mut shard.state, shard.index);
    let range = ShardRange {
        bits: 0,
        pattern: 0,
    };
    state
        .0
        .retain(|key, value| is_copied(range, key, value).unwrap());
    while prepare(state, index + 1, (range, MapEpoch(1)), FEATURE_LEVEL).unwrap() {}
    let (mut found, mut held) = (Found::default(), held.concat());
    held.retain(|(store, _)| stores.surviving.contains_key(&StoreId(*store)));
    for (store, header) in &held {
        let (store, name) = (StoreId(*store), header.name);
        match StoredFragment::of(header) {
            _ if store == StoreId(ROTTEN) => _ = found.unreadable.insert(name),
            Some(it) => found.fragments.entry(name).or_default().push((store, it)),
            None => found
                .copies
                .entry(name)
                .or_default()
                .push((store, GrainSet::default())),
        }
    }
    let own = (home(), Some(disk));
    let backlog = begin(state, index + 2, own, (&mut found, stores), false).unwrap();
    let header = |name: &BlobName| {
        held.iter()
            .rfind(|it| it.1.name == *name)
            .unwrap()
            .1
            .clone()
    };
    let headers = Vec::from_iter(backlog.names.iter().map(header));
    replay(state, index + 3, (disk, &found), &headers).unwrap();
    let mut proven = Vec::from_iter(headers.iter().flat_map(ProvenWrite::duplicates_of));
    let unreadable = backlog.unreadable.iter().map(header);
    proven.extend(unreadable.flat_map(|it| ProvenWrite::ranges_of(&it)));
    let abandoned = backlog.abandoned.iter().map(header);
    proven.extend(abandoned.flat_map(|it| ProvenWrite::copied_by(&it)));
    mark_outdated(state, index + 3, (home(), disk), &proven).unwrap();
    settle(state, index + 4, home(), (&found.copies, stores)).unwrap();
    fence_all(state, index + 5, std::slice::from_ref(disk), WriterId(100)).unwrap();
    shard.index += 5;
    audit::check(&shard.state);
    backlog.placeholders.len()
}

/// The companion's members as `store@position`; resting ones are in brackets.
fn layout(shard: &Shard, scheme: Scheme) -> String {
    let placement = query::placement(&shard.state, home().companion(scheme));
    let placement = placement.unwrap().unwrap();
    let word = |member: &PlacementMember| {
        let (store, position) = (member.store.0, placement.position_of(member.store).unwrap());
        match member.state {
            MemberState::Resting => format!("({store}@{position})"),
            _ => format!("{store}@{position}"),
        }
    };
    Vec::from_iter(placement.members.iter().map(word)).join(" ")
}

/// The holders of each blob, in the order of names.
fn holders(shard: &Shard) -> Vec<Vec<StoreId>> {
    let blobs = inspect::contents(&shard.state).unwrap().blobs;
    blobs.into_iter().map(|blob| blob.holders).collect()
}

/// The first block of each extent that cannot be read without `down`, and why.
fn damaged(shard: &Shard, down: &[u64]) -> Vec<(u32, ExtentDamage)> {
    let (down, from) = (BTreeSet::from_iter(stores(down)), (ContainerIndex(0), 0));
    let page = damage::extents(&shard.state, (FamilyId(1), &[live(1)]), &down, &[], from);
    let extents = page.unwrap().0.into_iter();
    extents.map(|it| (it.first_block, it.damage)).collect()
}

/// Marks as lost what the shard lists for `gone`.
fn accept_loss(shard: &mut Shard, gone: &[u64]) {
    let query = DamageQuery::Containers {
        down: stores(gone),
        from: Vec::new(),
    };
    let reply = damage::answer(&shard.state, &query).unwrap();
    let ShardReply::Damage(DamageAnswer::Containers { containers, .. }) = reply else {
        panic!("expected containers, got {reply:?}");
    };
    for container in containers {
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let step = MarkLost {
                container,
                gone: stores(gone),
                pins: Vec::new(),
                from,
            };
            next = match shard.run(ShardCommand::MarkLost(Box::new(step))) {
                ShardOutcome::MarkedLost(next) => next,
                other => panic!("expected a step, got {other:?}"),
            };
        }
    }
}

#[test]
fn two_holders_of_one_position_count_once() {
    let mut shard = with_stripe();
    let moved = [writable(&[4, 2, 3]), members(&[(1, MemberState::Resting)])];
    shard.accepted(vec![place_narrow(2, moved.concat(), &[0, 1, 2, 0])]);
    let name = BlobName {
        container: home().companion(NARROW),
        ..blob(1, 1)
    };
    assert_eq!(shard.confirm(4, &[name], 2), [true]);
    assert_eq!(damaged(&shard, &[1, 2]), []);
    assert_eq!(damaged(&shard, &[2, 3]), [(0, ExtentDamage::Unavailable)]);
}

#[test]
fn an_accepted_loss_frees_the_stripe_and_counts_for_the_home() {
    let mut shard = with_stripe();
    accept_loss(&mut shard, &[1]);
    assert_eq!(shard.map(8), "w1:1+0x8");
    accept_loss(&mut shard, &[2, 3]);
    assert_eq!(damaged(&shard, &[]), [(0, ExtentDamage::Lost)]);
    assert_eq!(
        Counter::Lost(home().disk)
            .read(&shard.state, home())
            .unwrap(),
        8
    );
    assert!(holders(&shard).is_empty());
}

#[test]
fn a_companion_is_traced_as_its_home() {
    let mut traces = Traces::default();
    traces.add(&with_stripe().state).unwrap();
    assert_eq!(Vec::from_iter(traces.containers), [home()]);
}

#[test]
fn a_mapped_stripe_needs_k_survivors() {
    let held = [coded(written((1, 1), 1), NARROW, &[1, 2, 3])];
    let mut shard = with_stripe();
    recover(&mut shard, &rules(0), &nodes(&[2, 3], &[1]), &held);
    assert_eq!(layout(&shard, NARROW), "1@0 2@1 3@2");
    assert_eq!(holders(&shard), [stores(&[2, 3])]);
    let mut shard = with_stripe();
    recover(&mut shard, &rules(0), &nodes(&[1], &[2, 3]), &held);
    assert_eq!(damaged(&shard, &[]), [(0, ExtentDamage::Lost)]);
}

#[test]
fn positions_come_from_the_headers() {
    let held = [
        coded(written((1, 1), 1), NARROW, &[4, 1, 3]),
        coded(relocated((2, 1), &[(8, (1, 2))]), NARROW, &[4, 1, 3]),
        // Store 1 has kept a fragment of its former position.
        coded(relocated((2, 2), &[(16, (1, 3))]), NARROW, &[1, 5, 3]),
    ];
    let mut shard = with_stripe();
    recover(&mut shard, &rules(0), &nodes(&[1, 3, 4, 5], &[2]), &held);
    assert_eq!(layout(&shard, NARROW), "4@0 1@1 3@2 (5@1)");
    let all = stores(&[4, 1, 3]);
    assert_eq!(holders(&shard), [all.clone(), all, stores(&[3, 5])]);
}

#[test]
fn a_node_gets_one_writable_position() {
    let (mut shard, mut survivors) = (with_copies([]), nodes(&[1], &[3, 4]));
    survivors.surviving.insert(StoreId(2), NodeId(1));
    let held = [coded(written((1, 1), 1), NARROW, &[1, 2, 3])];
    recover(&mut shard, &rules(0), &survivors, &held);
    assert_eq!(layout(&shard, NARROW), "1@0 3@1 4@2 (2@1)");
    assert_eq!(holders(&shard), [stores(&[1, 2])]);
}

#[test]
fn a_coded_write_is_mapped_from_a_parity_header_alone() {
    let (mut shard, whole) = (Shard::empty(), written((1, 1), 7));
    let held = [coded(whole.clone(), WIDE, &[1, 2, 3, 4, 5, 6])];
    // The root has never heard of node 2.
    assert_eq!(
        recover(&mut shard, &rules(0), &nodes(&[3, 4, 5, 6], &[1]), &held),
        1
    );
    let expected = format!("1@0 {}@1 3@2 4@3 5@4 6@5", u64::MAX - 2);
    assert_eq!(layout(&shard, WIDE), expected);
    let target = |(unit, record): (u16, &UnitRecord)| MapTarget::Data {
        blob: held[0][0].1.name,
        unit,
        unit_offset_blocks: 0,
        digest: record.digest,
    };
    let mapped = Vec::from_iter(shard.view(&[1], 0, 56).extents.iter().map(|it| it.target));
    assert_eq!(mapped, Vec::from_iter((0..).zip(&whole.units).map(target)));
}

#[test]
fn data_is_followed_through_every_change_of_form() {
    let moved = relocated((2, 1), &[(0, (1, 1))]);
    let cases = [
        (
            with_copies([write(1, 0, 8)]),
            coded(moved.clone(), NARROW, &[1, 2, 3]),
        ),
        (
            with_stripe(),
            coded(moved.clone(), Scheme::TwoPlusTwo, &[1, 2, 3, 4]),
        ),
        (with_stripe(), vec![(2, moved)]),
    ];
    for (mut shard, held) in cases {
        recover(&mut shard, &rules(0), &nodes(&[2, 3], &[1, 4]), &[held]);
        assert_eq!(shard.map(8), "w2:1+0x8");
        assert_eq!(damaged(&shard, &[1, 4]), []);
    }
}

#[test]
fn an_uncommitted_stripe_displaces_no_copy() {
    let held = [
        vec![(1, written((1, 1), 1))],
        coded(written((1, 2), 1), NARROW, &[1]),
        coded(relocated((1, 3), &[(0, (1, 1))]), NARROW, &[1, 2]),
    ];
    let mut shard = with_copies([write(1, 0, 8)]);
    recover(&mut shard, &rules(0), &nodes(&[1, 2], &[3]), &held);
    assert_eq!(shard.map(8), "w1:1+0x8");
}

#[test]
fn copies_that_followed_a_stalled_stripe_win() {
    let held = [
        coded(written((1, 1), 1), NARROW, &[1, 2]),
        vec![(1, written((1, 2), 1))],
    ];
    let mut shard = with_copies([]);
    recover(&mut shard, &rules(0), &nodes(&[1, 2], &[3]), &held);
    assert_eq!(shard.map(8), "w1:2+0x8");
}

#[test]
fn an_undecodable_stripe_is_lost_only_if_it_may_have_been_committed() {
    let held = [
        coded(written((1, 1), 1), NARROW, &[1, 2, 3]),
        coded(written((1, 2), 2), NARROW, &[1]),
    ];
    let mut shard = with_stripe();
    recover(&mut shard, &rules(0), &nodes(&[1, 2], &[3]), &held);
    assert_eq!(shard.map(16), "w1:1+0x8 -x8");
    let mut shard = with_stripe();
    recover(&mut shard, &rules(0), &nodes(&[1], &[2, 3]), &held);
    assert_eq!(
        damaged(&shard, &[]),
        [0, 8].map(|it| (it, ExtentDamage::Lost))
    );
}

#[test]
fn a_history_row_that_was_coded_in_pieces_is_kept() {
    let held = [
        coded(relocated((3, 1), &[(8, (1, 1))]), NARROW, &[1, 2, 3]),
        coded(relocated((3, 2), &[(0, (1, 1))]), NARROW, &[1, 2, 3]),
    ];
    for is_reverting in [false, true] {
        let mut shard = with_copies([write(1, 0, 16)]);
        shard.session(1, 2, 2, [unmap(1, 0, 16)]);
        let disk = DiskRules {
            is_reverting,
            ..rules(2)
        };
        recover(&mut shard, &disk, &nodes(&[1, 2], &[3]), &held);
        assert_eq!(
            shard.seen_from(&[snapshot(1, 2)], 0, 16),
            "w3:2+0x8 w3:1+0x8"
        );
    }
}

#[test]
fn a_snapshot_gets_an_unseen_write_that_was_coded_after_its_overwrite() {
    let held = [
        vec![(1, written((1, 1), 1)), (1, written((3, 1), 2))],
        coded(relocated((3, 2), &[(4, (2, 1))]), NARROW, &[1, 2, 3]),
    ];
    let mut shard = with_copies([write(1, 0, 8)]);
    recover(&mut shard, &rules(3), &nodes(&[1, 2], &[3]), &held);
    let seen = |watermark| shard.seen_from(&[snapshot(1, watermark)], 0, 16);
    assert_eq!(seen(2), "w1:1+0x4 w1:1+4x4 -x8");
    assert_eq!(seen(3), "w1:1+0x4 w3:2+0x4 w3:2+4x4 -x4");
    assert_eq!(shard.map(16), "w3:1+0x8 w3:1+0x8");
}

#[test]
fn an_undecodable_stripe_does_not_hide_the_parent() {
    let moved = relocated((4, 1), &[(0, (1, 1)), (8, (3, 1))]);
    let held = [coded(moved, NARROW, &[1, 2, 3])];
    let (mut shard, mut disk) = (with_copies([]), rules(0));
    (disk.retention.keeps_holes, disk.inherited_below) = (true, WriterId(2));
    recover(&mut shard, &disk, &nodes(&[1], &[2, 3]), &held);
    assert_eq!(damaged(&shard, &[]), [(8, ExtentDamage::Lost)]);
}

/// The first block of each lost extent of the disk.
fn lost(shard: &Shard) -> Vec<u32> {
    let extents = damaged(shard, &[]).into_iter();
    let lost = extents.filter(|(_, damage)| *damage == ExtentDamage::Lost);
    lost.map(|(block, _)| block).collect()
}

/// Whether the snapshot at `watermark` has lost the block.
fn is_lost_at(shard: &Shard, watermark: u64, block: u32) -> bool {
    let (chain, from) = ([snapshot(1, watermark)], (ContainerIndex(0), 0));
    let page = damage::extents(
        &shard.state,
        (FamilyId(1), &chain),
        &BTreeSet::new(),
        &[],
        from,
    );
    let mut extents = page.unwrap().0.into_iter();
    extents.any(|it| (it.first_block..it.first_block + it.blocks).contains(&block))
}

fn on_store(store: u64, headers: impl IntoIterator<Item = BlobHeader>) -> Held {
    headers.into_iter().map(|it| (store, it)).collect()
}

#[test]
fn an_overwrite_with_too_few_fragments_fails_to_read() {
    for (range, expected) in [
        ((0, (1, 2)), &[0][..]),
        // The map has this write, and a copy of it.
        ((0, (1, 1)), &[]),
        ((8, (1, 2)), &[8]),
    ] {
        let mut shard = with_copies([write(1, 0, 8)]);
        let held = [
            on_store(1, [written((1, 1), 1)]),
            coded(relocated((2, 1), &[range]), NARROW, &[1]),
        ];
        recover(&mut shard, &rules(0), &nodes(&[1], &[2, 3]), &held);
        assert_eq!(lost(&shard), expected, "{range:?}");
    }
}

#[test]
fn an_abandoned_stripe_proves_the_write_that_it_has_copied() {
    let held = [
        on_store(1, [written((1, 1), 1)]),
        coded(relocated((2, 1), &[(0, (1, 2))]), NARROW, &[1]),
    ];
    let mut shard = with_copies([write(1, 0, 8)]);
    recover(&mut shard, &rules(0), &nodes(&[1, 2], &[3]), &held);
    assert_eq!(lost(&shard), [0]);
}

#[test]
fn each_snapshot_loses_only_the_unreadable_write_that_it_sees() {
    let held = [
        on_store(1, [written((1, 1), 1), written((5, 1), 1)]),
        on_store(ROTTEN, [written((3, 1), 1)]),
    ];
    let mut shard = with_copies([write(1, 0, 8)]);
    recover(&mut shard, &rules(4), &nodes(&[1, ROTTEN], &[2]), &held);
    assert_eq!(shard.seen_from(&[snapshot(1, 2)], 0, 8), "w1:1+0x8");
    assert!(is_lost_at(&shard, 4, 0));
    assert_eq!(shard.map(8), "w5:1+0x8");
}

#[test]
fn a_damaged_copy_costs_its_range_only_if_no_other_is_intact() {
    let (old, new) = (written((1, 1), 1), written((1, 2), 1));
    for (intact, expected) in [(vec![old.clone()], &[0][..]), (vec![old, new.clone()], &[])] {
        let mut shard = with_copies([write(1, 0, 8)]);
        let held = [on_store(1, intact), on_store(ROTTEN, [new.clone()])];
        recover(&mut shard, &rules(0), &nodes(&[1, ROTTEN], &[2]), &held);
        assert_eq!(lost(&shard), expected);
    }
}

#[test]
fn the_duplicates_within_a_replayed_write_are_lost_unless_a_copy_has_them() {
    let mixed = relocated((1, 2), &[(0, (1, 0)), (16, (1, 0))]);
    let recalled = relocated((1, 3), &[(8, (1, 2))]);
    for (others, expected) in [(vec![], &[8][..]), (vec![recalled], &[])] {
        let mut shard = with_copies([]);
        let held = [on_store(1, [mixed.clone()]), on_store(1, others)];
        recover(&mut shard, &rules(0), &nodes(&[1], &[2]), &held);
        assert_eq!(lost(&shard), expected);
    }
}

#[test]
fn only_blocks_that_two_concurrent_writers_have_written_are_lost() {
    // Both write the first unit, twice for one of them. Only writer 2 writes the second.
    let headers = [written((2, 1), 2), written((4, 1), 1), written((4, 2), 1)];
    for (watermarks, expected) in [(vec![], &[0][..]), (vec![WriterId(3)], &[])] {
        let (mut shard, mut disk) = (with_copies([write(1, 0, 16)]), rules(0));
        (disk.record.policy.clustered, disk.watermarks) = (true, watermarks);
        let held = [on_store(1, headers.clone())];
        recover(&mut shard, &disk, &nodes(&[1], &[2]), &held);
        assert_eq!(lost(&shard), expected);
        assert_eq!(shard.seen_from(&[live(1)], 8, 8), "w2:1+0x8");
    }
}

#[test]
fn an_unseen_write_replaces_the_seen_write_of_a_higher_peer() {
    let (mut shard, mut disk) = (with_copies([]), rules(0));
    disk.record.policy.clustered = true;
    let fence = ShardCommand::History(HistoryCommand::Fence {
        container: home(),
        generation: Generation(3),
        writers: vec![WriterId(2), WriterId(3)],
        layer: LayerId(1),
        retention: retention(1, 3, 0),
    });
    shard.accepted(vec![fence, by(home(), 3, write(1, 0, 8))]);
    let held = [on_store(1, [written((3, 1), 1), written((2, 1), 1)])];
    recover(&mut shard, &disk, &nodes(&[1], &[2]), &held);
    assert_eq!(shard.map(8), "w2:1+0x8");
}

#[test]
fn what_a_missed_revert_has_undone_is_lost() {
    let mut disk = rules(2);
    disk.reverts.push(FinishedRevert {
        watermark: WriterId(2),
        writer: WriterId(4),
        generation: Generation(4),
    });
    // Of four units, writer 3 overwrites the first two and discards the third. Then the disk is
    // reverted, and writer 5 writes the first unit.
    let before_revert = || {
        let units = (0..4).map(|unit| write(u64::from(unit) + 1, unit * 8, 8));
        let mut shard = with_copies(units);
        shard.session(1, 3, 2, [write(1, 0, 16), unmap(2, 16, 8)]);
        shard
    };
    let originals = (1..=4).map(|sequence| written((1, sequence), 1));
    let held = [
        on_store(1, originals),
        on_store(1, [written((3, 1), 2), written((5, 1), 1)]),
    ];
    let mut shard = before_revert();
    recover(&mut shard, &disk, &nodes(&[1], &[2]), &held);
    assert_eq!(lost(&shard), [8, 16]);
    assert!((0..32).all(|block| !is_lost_at(&shard, 2, block)));

    let mut shard = before_revert();
    shard.session(1, 5, 2, [write(1, 0, 8)]);
    recover(&mut shard, &disk, &nodes(&[1], &[2]), &held);
    assert_eq!(
        lost(&shard),
        [0; 0],
        "a later fence shows that it has seen the revert"
    );
}

#[test]
fn what_a_missed_flattening_has_copied_is_lost() {
    let mut shard = with_copies([write(1, 0, 8), write(2, 8, 8)]);
    shard.session(2, 3, 0, [write(1, 0, 8)]);
    let mut clone = rules(0);
    (clone.record.disk, clone.record.layers) = (container(2).disk, vec![LayerId(2)]);
    (clone.retention, clone.flattened) = (retention(2, 100, 0), vec![snapshot(1, 2)]);
    mark_outdated(&mut shard.state, 1000, (container(2), &clone), &[]).unwrap();
    audit::check(&shard.state);

    let (chain, from) = ([live(2)], (ContainerIndex(0), 0));
    let page = damage::extents(
        &shard.state,
        (FamilyId(1), &chain),
        &BTreeSet::new(),
        &[],
        from,
    );
    let extents = page.unwrap().0.into_iter();
    let extents = Vec::from_iter(extents.map(|it| (it.first_block, it.blocks, it.damage)));
    assert_eq!(extents, [(8, 8, ExtentDamage::Lost)]);
}

#[test]
fn pruned_gaps_are_traced_until_the_disk_is_dropped() {
    let gaps = |shard: &Shard| {
        let mut traces = Traces::default();
        traces.add(&shard.state).unwrap();
        let gaps = traces.pruned.into_values().flatten();
        Vec::from_iter(gaps.map(|gap| (gap.previous.0, gap.next.0)))
    };
    let mut shard = with_copies([write(1, 0, 8)]);
    shard.pruned(&prune(2, 12, &[(2, 6), (8, 12)]));
    assert_eq!(gaps(&shard), [(2, 6), (8, 12)]);
    shard.pruned(&prune(3, 12, &[(0, 8)]));
    assert_eq!(gaps(&shard), [(0, 8), (8, 12)]);
    shard.dropped(1);
    assert!(gaps(&shard).is_empty());
}
