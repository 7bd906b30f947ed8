//! Rot beneath the page cache: what a scrub finds and repairs, and what a start with a cold cache then finds.

use hedgerow_env::{Env, Tuning};

use super::*;
use crate::ReadError;
use crate::extent::DEAD_SLOT_AT;
use crate::extent::format::{DATA_AT, ENTRY_FIXED_BYTES};
use crate::journal::{Record, StreamTag};
use crate::store::tests::{check as check_blob, header, name, open, payload, put};
use crate::superblock::SUPERBLOCK_COPY_BYTES;
use crate::testing::{FaultDisk, World};

/// Blobs of the pool. Those from [`FLUSHED`] on are in the journal, and one in ten of the others is deleted.
const BLOBS: u64 = 63;
const FLUSHED: u64 = 60;

/// Where a file rots.
type Spot = (String, u64);

fn is_deleted(sequence: u64) -> bool {
    sequence < FLUSHED && sequence % 10 == 1
}

/// Writes runs early, and finishes a segment at four times `index_entries`.
fn env_of(world: &World, index_entries: u32) -> Env {
    let mut tuning = Tuning::default();
    tuning.index_entries = Some(index_entries);
    world.env().with_tuning(tuning)
}

async fn filled(env: &Env) -> Store {
    let (store, _) = open(env).await;
    for sequence in 0..FLUSHED {
        put(env, &store, sequence, 0).await;
    }
    store.flush().await.unwrap();
    for sequence in (0..FLUSHED).filter(|it| is_deleted(*it)) {
        store.delete_blob(name(sequence)).unwrap();
    }
    store.flush().await.unwrap();
    for sequence in FLUSHED..BLOBS {
        put(env, &store, sequence, 0).await;
    }
    store
}

/// A whole pass in small stretches: how many structures it has repaired, and how many it could not.
async fn scrub(store: &Store) -> (u64, u64) {
    let (mut next, mut counts) = (Some(StructureCursor::default()), (0, 0));
    while let Some(from) = next {
        let report = store.scrub_structures(from, 1).await.unwrap();
        counts = (counts.0 + report.repaired, counts.1 + report.unrepaired);
        next = report.next;
    }
    counts
}

/// Cuts the power, which empties the page cache. The next start must find everything, and no damage.
async fn check_cold_start(env: &Env, disk: &FaultDisk, store: Store) {
    drop(store);
    disk.restart();
    let (store, recovery) = open(env).await;
    assert_eq!((recovery.damaged, recovery.names_lost), (vec![], false));
    for sequence in 0..BLOBS {
        match is_deleted(sequence) {
            true => assert!(!store.contains(name(sequence)), "{sequence} is back"),
            false => check_blob(&store, sequence, 0).await,
        }
    }
    assert_eq!(scrub(&store).await, (0, 0));
}

fn files(disk: &FaultDisk, suffix: &str) -> Vec<String> {
    let paths = disk.paths("pool/").into_iter();
    paths.filter(|path| path.ends_with(suffix)).collect()
}

fn from_end(disk: &FaultDisk, path: String, back: usize) -> Spot {
    let at = wide(disk.content(&path).len() - back);
    (path, at)
}

/// The last file with `suffix` that has these bytes, and where.
fn find(disk: &FaultDisk, suffix: &str, bytes: &[u8]) -> Spot {
    let within = |path: String| {
        let content = disk.content(&path);
        let at = content.windows(bytes.len()).position(|it| it == bytes)?;
        Some((path, wide(at)))
    };
    files(disk, suffix)
        .into_iter()
        .rev()
        .find_map(within)
        .unwrap()
}

/// The header of the frame in which these bytes are. The frame's records stay intact.
fn frame_of(disk: &FaultDisk, bytes: &[u8]) -> Spot {
    let (path, at) = find(disk, ".journal", bytes);
    let before = &disk.content(&path)[..usize::try_from(at).unwrap()];
    let frame = before.windows(4).rposition(|it| it == b"HGJF").unwrap();
    (path, wide(frame) + 20)
}

#[test]
fn a_scrub_repairs_every_structure_that_a_start_needs() {
    let spots: [fn(&FaultDisk) -> Spot; 8] = [
        |_| ("pool/superblock".to_owned(), 30),
        |_| ("pool/superblock".to_owned(), SUPERBLOCK_COPY_BYTES + 30),
        |disk| frame_of(disk, &header(FLUSHED + 1, 0)),
        |disk| (files(disk, ".extent").remove(0), DEAD_SLOT_AT[1] + 40),
        |disk| from_end(disk, files(disk, ".extent").remove(0), 1),
        |disk| (files(disk, ".extent").pop().unwrap(), DATA_AT + 50),
        |disk| (files(disk, ".index").remove(0), 10),
        |disk| from_end(disk, files(disk, ".index").remove(0), 1),
    ];
    for (case, spot) in spots.into_iter().enumerate() {
        for is_cached in [true, false] {
            let world = World::new(wide(case));
            let (env, disk) = (env_of(&world, 8), world.disk().clone());
            world.run(async move {
                let store = filled(&env).await;
                // Merges of runs end, and no flush is due yet.
                drop(store.inner.index.rebuild_now().await);
                assert_eq!(scrub(&store).await, (0, 0));
                let (path, at) = spot(&disk);
                disk.rot_beneath_cache(&path, at, 1);
                if !is_cached {
                    disk.drop_cache();
                }
                assert_eq!(scrub(&store).await, (1, 0), "case {case}: {path} at {at}");
                assert_eq!(disk.evictions(), 0);
                check_cold_start(&env, &disk, store).await;
            });
        }
    }
}

#[test]
fn the_periodic_scrub_covers_the_journal() {
    let world = World::new(1);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let store = filled(&env).await;
        let (path, at) = frame_of(&disk, &header(FLUSHED, 0));
        disk.rot_beneath_cache(&path, at, 1);
        while !store.scrub(1).await.unwrap().wrapped {}
        check_cold_start(&env, &disk, store).await;
    });
}

#[test]
fn a_damaged_dead_log_is_written_anew() {
    let world = World::new(2);
    let (env, disk) = (env_of(&world, 1), world.disk().clone());
    world.run(async move {
        let (store, _) = open(&env).await;
        for blob in (0..1200).map(name) {
            while store.put_blob(blob, header(0, 0), payload(0, 0)).is_err() {
                store.flush().await.unwrap();
            }
        }
        store.flush().await.unwrap();
        disk.rot_beneath_cache("pool/extents.dead-log", 20, 1);
        assert_eq!(scrub(&store).await, (1, 0));
    });
}

#[test]
fn a_damaged_frame_counts_as_unrepaired_until_its_records_are_copied() {
    let world = World::new(3);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let store = filled(&env).await;
        let record = Record::new(StreamTag::HBLOCK, 1, "a control record".into());
        let receipt = store.journal().append(record.clone()).unwrap();
        receipt.durable().await.unwrap();
        let (path, at) = find(&disk, ".journal", b"a control record");
        disk.rot_beneath_cache(&path, at, 1);
        assert_eq!(scrub(&store).await, (0, 1), "its stream has no owner");

        let mut requests = store.copy_forward_requests(StreamTag::HBLOCK);
        let owner = async {
            let request = requests.recv().await.unwrap();
            let copy = store.journal().append(record).unwrap();
            copy.durable().await.unwrap();
            store.release_control(request.positions);
        };
        let (counts, ()) = futures_util::future::join(scrub(&store), owner).await;
        assert_eq!(counts, (1, 0));
        check_cold_start(&env, &disk, store).await;
    });
}

#[test]
fn writers_that_recycle_the_journal_and_finish_segments_cause_no_false_alarm() {
    let world = World::new(4);
    let env = env_of(&world, 8);
    world.run(async move {
        let store = filled(&env).await;
        let mut from = StructureCursor::default();
        for turn in 0..300 {
            let writing = async {
                for sequence in turn * 3..turn * 3 + turn % 5 {
                    put(&env, &store, sequence % BLOBS, turn).await;
                }
            };
            let checking = store.scrub_structures(from, 1);
            let report = futures_util::future::join(checking, writing)
                .await
                .0
                .unwrap();
            assert_eq!((report.repaired, report.unrepaired), (0, 0), "{from:?}");
            from = report.next.unwrap_or_default();
        }
    });
}

#[test]
fn rot_beneath_the_page_cache_is_found_and_repaired_from_it() {
    let world = World::new(5);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let store = filled(&env).await;
        let rot = |suffix, sequence| {
            let (path, at) = find(&disk, suffix, &payload(sequence, 0)[..64]);
            disk.rot_beneath_cache(&path, at, 1);
        };
        for (suffix, sequence) in [(".journal", FLUSHED), (".extent", 13)] {
            rot(suffix, sequence);
            let blob = name(sequence);
            assert_eq!(store.scrub_blob(blob).await, Err(ReadError::Damaged(blob)));
            assert_eq!(store.scrub_blob(blob).await, Ok(()));
        }
        rot(".extent", 14);
        assert_eq!(store.scrub(u64::MAX).await.unwrap().bad, [name(14)]);
        assert_eq!((store.damaged_blobs(), disk.evictions()), (vec![], 0));
        check_cold_start(&env, &disk, store).await;
    });
}

#[test]
fn a_blob_whose_entry_header_has_rotted_needs_no_other_copy() {
    let world = World::new(6);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let store = filled(&env).await;
        let (path, at) = store.payload_place(name(13)).unwrap();
        disk.rot(&path, at - wide(ENTRY_FIXED_BYTES), 1);
        assert_eq!(store.scrub(u64::MAX).await.unwrap().bad, [name(13)]);
        check_cold_start(&env, &disk, store).await;
    });
}

#[test]
fn a_suspected_blob_that_is_sound_on_the_drive_reads_again() {
    let world = World::new(7);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let store = filled(&env).await;
        let (path, at) = store.payload_place(name(13)).unwrap();
        disk.rot_in_cache(&path, at, 1);
        assert!(store.read_blob(name(13), 0, 1).await.is_err());
        assert_eq!(store.verify_blob(name(13)).await, Ok(()));
        check_blob(&store, 13, 0).await;

        disk.misread(&path, at, u32::MAX);
        assert!(store.verify_blob(name(13)).await.is_err());
        assert_eq!(store.damaged_blobs(), [name(13)]);
        disk.misread(&path, at, 0);
        disk.rot_in_cache(&path, at, 1);
        assert_eq!(store.scrub_blob(name(13)).await, Ok(()));
        assert!(store.damaged_blobs().is_empty());
        check_blob(&store, 13, 0).await;
    });
}
