//! Damage to stored blobs: rot, and devices that read wrong what they hold well.

use std::time::Duration;

use hedgerow_env::{Env, OpenMode};

use crate::ReadError;
use crate::Store;
use crate::extent::DEAD_SLOT_AT;
use crate::testing::{FaultDisk, World};

use super::tests::{check, header, name, open, payload, put};

/// A store whose extents have the blobs 10 to 19.
async fn filled(env: &Env) -> Store {
    let (store, _) = open(env).await;
    for sequence in 10..20 {
        put(env, &store, sequence, 0).await;
    }
    store.flush().await.unwrap();
    store
}

#[test]
fn a_scrub_goes_on_after_a_restart_and_ends_beside_writers() {
    let world = World::new(6);
    let env = world.env();
    world.run(async move {
        let (store, _) = open(&env).await;
        for sequence in 0..300 {
            put(&env, &store, sequence, 0).await;
            store.flush().await.unwrap();
        }
        let live = store.usage().live;
        store.scrub(live / 4 * 3).await.unwrap();
        store.close().await;
        drop(store);
        let (store, _) = open(&env).await;
        let progress = store.scrub_progress();
        assert!(progress.began_seconds_ago.is_some() && progress.ended_seconds_ago.is_none());
        let mut bytes = 0;
        for sequence in 300.. {
            put(&env, &store, sequence, 0).await;
            store.flush().await.unwrap();
            let report = store.scrub(1).await.unwrap();
            bytes += report.bytes;
            assert!(bytes < live / 4 * 3, "it began anew, or follows the writer");
            if report.wrapped {
                break;
            }
        }
        store.close().await;
        drop(store);
        let progress = open(&env).await.0.scrub_progress();
        assert!(progress.began_seconds_ago.is_none() && progress.ended_seconds_ago.is_some());
    });
}

#[test]
fn scrub_finds_rot_and_a_new_put_heals_it() {
    let world = World::new(5);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let store = filled(&env).await;
        let mut scanned = 0;
        loop {
            let report = store.scrub(10_000).await.unwrap();
            assert!(report.bad.is_empty());
            scanned += report.bytes;
            if report.wrapped {
                break;
            }
        }
        assert!(scanned > store.usage().live, "everything was read");

        let path = disk.paths("pool/extents/")[0].clone();
        let victim = payload(13, 0);
        let content = disk.content(&path);
        let at = content
            .windows(64)
            .position(|window| window == &victim[..64])
            .unwrap();
        disk.rot(&path, u64::try_from(at + 100).unwrap(), 1);
        let read = store.read_blob(name(13), 0, victim.len()).await;
        assert_eq!(read, Err(ReadError::Damaged(name(13))));
        let report = store.scrub(u64::MAX).await.unwrap();
        assert_eq!(report.bad, [name(13)]);
        assert_eq!(store.damaged_blobs(), [name(13)]);
        check(&store, 14, 0).await;

        put(&env, &store, 13, 0).await;
        check(&store, 13, 0).await;
        store.flush().await.unwrap();
        check(&store, 13, 0).await;
        assert!(store.damaged_blobs().is_empty());
        store.scrub(u64::MAX).await.unwrap();
        assert!(store.scrub(u64::MAX).await.unwrap().bad.is_empty());
    });
}

/// A store whose extents have the blobs 0 to 99, in several segments.
async fn well_filled(env: &Env) -> Store {
    let (store, _) = open(env).await;
    for sequence in 0..100 {
        put(env, &store, sequence, 0).await;
    }
    store.flush().await.unwrap();
    store
}

/// Deletes three of four of the blobs before `end`.
async fn thin_out(store: &Store, end: u64) {
    for sequence in (0..end).filter(|sequence| sequence % 4 != 0) {
        let deleted = store.delete_blob(name(sequence)).unwrap();
        deleted.durable().await.unwrap();
    }
}

/// The last file below `prefix` that has these bytes, and where.
fn find(disk: &FaultDisk, prefix: &str, bytes: &[u8]) -> (String, u64) {
    let within = |path: String| {
        let content = disk.content(&path);
        let mut windows = content.windows(bytes.len());
        let at = windows.position(|window| window == bytes)?;
        Some((path, u64::try_from(at).unwrap()))
    };
    let paths = disk.paths(prefix).into_iter();
    paths.rev().find_map(within).unwrap()
}

/// Its segment is the most worth compacting for as long as nobody repairs it.
#[test]
fn damage_that_compaction_meets_is_told_and_holds_no_other_segment_up() {
    for is_unreadable in [false, true] {
        let world = World::new(4);
        let (env, disk) = (world.env(), world.disk().clone());
        world.run(async move {
            let store = well_filled(&env).await;
            let before = store.usage();
            let (path, at) = find(&disk, "pool/extents/", &payload(4, 0)[..64]);
            match is_unreadable {
                true => disk.lose_page(&path, at),
                false => disk.rot(&path, at, 1),
            }
            thin_out(&store, 100).await;
            for _ in 0..6 {
                store.flush().await.unwrap();
            }
            assert_eq!(store.damage_met().await, [name(4)].into());
            let after = store.usage();
            assert!(
                after.used < before.used - before.live / 2,
                "{before:?} to {after:?}"
            );
        });
    }
}

/// Nothing is written to the journal after the compaction, and the first copies are gone.
#[test]
fn copies_that_compaction_made_are_missed_when_they_are_lost() {
    for (is_lost, is_cut_short) in [(false, false), (true, false), (false, true), (true, true)] {
        let world = World::new(4);
        let (env, disk) = (world.env(), world.disk().clone());
        world.run(async move {
            let mut store = well_filled(&env).await;
            thin_out(&store, 20).await;
            let source = disk.paths("pool/extents/")[0].clone();
            let last = disk.paths("pool/extents/").pop().unwrap();
            let before = disk.content(&last);
            if is_cut_short {
                // The copies are made, and the journal's mark never reaches the drive.
                let journal = disk.paths("pool/journal/").into_iter();
                let journal = Vec::from_iter(journal.map(|path| (disk.content(&path), path)));
                disk.hold_syncs(Some("pool/journal/"));
                let flushing = env.timeout(Duration::from_millis(90), store.flush());
                assert!(flushing.await.is_err());
                drop(store);
                disk.restart();
                disk.hold_syncs(None);
                for (content, path) in journal {
                    disk.overwrite(&path, 0, &content);
                }
                assert_ne!(disk.content(&last), before);
                (store, _) = open(&env).await;
            }
            store.flush().await.unwrap();
            drop(store);
            disk.restart();
            assert!(!disk.paths("pool/extents/").contains(&source));
            if is_lost {
                for path in disk.paths("pool/extents/") {
                    if path >= last {
                        env.disk().remove(&path).await.unwrap();
                    }
                }
                let file = env.disk().open(&last, OpenMode::Create).await.unwrap();
                file.write_at(0, vec![before.into()]).await.unwrap();
            }
            let (_, recovery) = open(&env).await;
            assert_eq!(recovery.names_lost, is_lost);
        });
    }
}

/// After a start the journal has nothing in memory, and the flush reads the disk.
#[test]
fn a_flush_reads_again_what_it_has_read_wrong() {
    let world = World::new(4);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let (store, _) = open(&env).await;
        put(&env, &store, 4, 0).await;
        drop(store);
        disk.restart();
        let (store, _) = open(&env).await;
        let (path, at) = find(&disk, "pool/journal/", &payload(4, 0)[..64]);
        disk.misread(&path, at, 1);
        store.flush().await.unwrap();
        assert!(store.damaged_blobs().is_empty());
        check(&store, 4, 0).await;
    });
}

/// A device that reads wrongly once has not lost anything: the same bits flip back.
#[test]
fn what_reads_sound_again_is_damaged_no_more() {
    let world = World::new(5);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let store = filled(&env).await;
        let path = disk.paths("pool/extents/")[0].clone();
        let victim = payload(13, 0);
        let content = disk.content(&path);
        let mut windows = content.windows(64);
        let at = windows.position(|window| window == &victim[..64]).unwrap();
        let at = u64::try_from(at).unwrap();
        disk.rot(&path, at, 1);
        assert_eq!(store.scrub(u64::MAX).await.unwrap().bad, [name(13)]);
        let read = store.read_blob(name(13), 0, 1).await;
        assert_eq!(read, Err(ReadError::Damaged(name(13))));
        disk.rot(&path, at, 1);
        check(&store, 13, 0).await;
        assert!(store.damaged_blobs().is_empty());
        store.scrub(u64::MAX).await.unwrap();
        assert!(store.scrub(u64::MAX).await.unwrap().bad.is_empty());
    });
}

/// Nobody asks for the blob in between: compaction is the first to read it sound.
#[test]
fn compaction_moves_an_entry_that_was_found_damaged_and_reads_sound_again() {
    let world = World::new(4);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let store = well_filled(&env).await;
        let (path, at) = find(&disk, "pool/extents/", &payload(4, 0)[..64]);
        disk.rot(&path, at, 1);
        assert_eq!(store.scrub(u64::MAX).await.unwrap().bad, [name(4)]);
        disk.rot(&path, at, 1);
        thin_out(&store, 20).await;
        store.flush().await.unwrap();
        assert!(!disk.paths("pool/extents/").contains(&path), "it is left");
        assert!(store.damaged_blobs().is_empty());
        check(&store, 4, 0).await;
    });
}

/// A segment that is scanned at the start is written again: never with what was read wrong.
#[test]
fn what_is_read_wrong_at_the_start_is_not_written_back() {
    for times in 1..8 {
        let world = World::new(u64::from(times));
        let (env, disk) = (world.env(), world.disk().clone());
        world.run(async move {
            let store = filled(&env).await;
            drop(store);
            disk.restart();
            let path = disk.paths("pool/extents/")[0].clone();
            let victim = payload(13, 0);
            let content = disk.content(&path);
            let mut windows = content.windows(64);
            let at = windows.position(|window| window == &victim[..64]).unwrap();
            disk.misread(&path, u64::try_from(at).unwrap(), times);
            let (store, _) = open(&env).await;
            drop(store);
            assert_eq!(disk.content(&path)[at], victim[0], "{times}");
            disk.misread(&path, 0, 0);
            disk.restart();
            let (store, _) = open(&env).await;
            for sequence in 10..20 {
                check(&store, sequence, 0).await;
            }
        });
    }
}

#[test]
fn a_footer_that_reads_differently_each_time_is_not_taken_for_lost() {
    let world = World::new(4);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        drop(well_filled(&env).await);
        disk.restart();
        let path = disk.paths("pool/extents/")[0].clone();
        let length = u64::try_from(disk.content(&path).len()).unwrap();
        disk.misread_in_turn(&path, length - 8, 8);
        let (_, recovery) = open(&env).await;
        assert!(!recovery.names_lost);
    });
}

/// The scan's new footer would overwrite an entry that it has overlooked.
#[test]
fn the_last_entry_before_a_damaged_footer_outlasts_a_wrong_read() {
    let world = World::new(4);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        drop(well_filled(&env).await);
        disk.restart();
        let path = disk.paths("pool/extents/")[0].clone();
        let headers = (0..100).map(|sequence| find(&disk, "pool/extents/", &header(sequence, 0)));
        let (_, last) = headers.filter(|(file, _)| *file == path).max().unwrap();
        let trailer = u64::try_from(disk.content(&path).len()).unwrap() - 1;
        disk.rot(&path, trailer, 1);
        disk.misread(&path, last, 1);
        let (store, _) = open(&env).await;
        for sequence in 0..100 {
            check(&store, sequence, 0).await;
        }
    });
}

#[test]
fn a_pool_opens_on_a_full_disk_although_several_segments_lack_their_footers() {
    let world = World::new(4);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        drop(well_filled(&env).await);
        disk.restart();
        for path in &disk.paths("pool/extents/")[..2] {
            let file = env.disk().open(path, OpenMode::Existing).await.unwrap();
            let footer_at = (file.length().await.unwrap() - 1) / 4096 * 4096;
            file.resize(footer_at).await.unwrap();
            file.sync().await.unwrap();
        }
        disk.limit(disk.used());
        for _ in 0..2 {
            let (store, _) = open(&env).await;
            disk.limit(u64::MAX);
            store.observe_room(crate::Others::default()).await.unwrap();
            store.flush().await.unwrap();
            for sequence in 0..100 {
                check(&store, sequence, 0).await;
            }
            drop(store);
            disk.restart();
        }
    });
}

/// Three small blobs lie in one block, and the second reads wrong at every look.
#[test]
fn a_block_is_written_back_without_its_part_of_an_entry_that_read_wrong() {
    let world = World::new(3);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let (store, _) = open(&env).await;
        for sequence in [0, 62, 82] {
            put(&env, &store, sequence, 0).await;
        }
        store.flush().await.unwrap();
        drop(store);
        disk.restart();
        let (path, at) = find(&disk, "pool/extents/", &payload(62, 0));
        for neighbour in [0, 82] {
            let (_, beside) = find(&disk, "pool/extents/", &header(neighbour, 0));
            assert_eq!(beside / 4096, at / 4096, "they share a block");
        }
        disk.misread(&path, at, u32::MAX);
        open(&env).await;
        let kept = disk.content(&path)[usize::try_from(at).unwrap()];
        assert_eq!(kept, payload(62, 0)[0]);
    });
}

/// Which blobs are deleted is read again and again: without that they are back.
#[test]
fn deletions_outlast_a_device_that_reads_wrong() {
    let world = World::new(9);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let store = filled(&env).await;
        store.close().await;
        drop(store);
        let (store, _) = open(&env).await;
        let deleted = store.delete_blob(name(13)).unwrap();
        deleted.durable().await.unwrap();
        // The journal forgets it.
        for sequence in 100..200 {
            put(&env, &store, sequence, 0).await;
        }
        store.flush().await.unwrap();
        store.close().await;
        drop(store);

        let path = disk.paths("pool/extents/")[0].clone();
        let content = disk.content(&path);
        let written = |at: &&u64| content[usize::try_from(**at).unwrap()] != 0;
        let map = DEAD_SLOT_AT.iter().find(written).expect("a dead map");
        disk.misread(&path, *map, 10);
        let (store, recovery) = open(&env).await;
        assert_eq!(recovery.blobs, 109);
        let read = store.read_blob(name(13), 0, 1).await;
        assert_eq!(read, Err(ReadError::Missing(name(13))));
    });
}

/// An entry's own header and the footer with its copy are both rotten: the blob is not even named.
#[test]
fn entries_that_were_lost_with_their_names_are_told() {
    let world = World::new(7);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let store = filled(&env).await;
        store.close().await;
        drop(store);
        let (store, recovery) = open(&env).await;
        assert!(!recovery.names_lost, "nothing is wrong yet");
        store.close().await;
        drop(store);

        let path = disk.paths("pool/extents/")[0].clone();
        let content = disk.content(&path);
        let own = header(13, 0);
        let found = content.windows(own.len()).enumerate();
        let at: Vec<usize> = found
            .filter(|(_, window)| *window == own)
            .map(|(at, _)| at)
            .collect();
        assert!(!at.is_empty());
        for at in at {
            disk.rot(&path, u64::try_from(at).unwrap(), 1);
        }
        disk.rot(&path, u64::try_from(content.len() - 8).unwrap(), 1);
        let (_, recovery) = open(&env).await;
        assert!(recovery.names_lost);
    });
}

/// Nothing behind them tells that there were entries: the journal does, which let go of their first copies.
#[test]
fn last_entries_that_were_lost_with_their_names_are_told() {
    for lost in [None, Some(19)] {
        let world = World::new(8);
        let (env, disk) = (world.env(), world.disk().clone());
        world.run(async move {
            let store = filled(&env).await;
            put(&env, &store, 20, 0).await;
            drop(store);
            disk.restart();
            let path = disk.paths("pool/extents/").pop().unwrap();
            if let Some(sequence) = lost {
                let (own, content) = (header(sequence, 0), disk.content(&path));
                let mut windows = content.windows(own.len());
                let at = windows.position(|window| window == own).unwrap();
                disk.rot(&path, u64::try_from(at).unwrap(), 1);
            }
            // The first start finishes the segment as it finds it, and may end before anybody is told.
            for _ in 0..2 {
                let (store, recovery) = open(&env).await;
                assert_eq!(recovery.names_lost, lost.is_some());
                drop(store);
                disk.restart();
            }
        });
    }
}

/// The extent segment of a store that was filled, with a footer if that was `finished`, and its length.
async fn left_behind(env: &Env, disk: &FaultDisk, finished: bool) -> (String, u64) {
    let store = filled(env).await;
    if finished {
        store.close().await;
    }
    drop(store);
    disk.restart();
    let path = disk.paths("pool/extents/")[0].clone();
    let end = u64::try_from(disk.content(&path).len()).unwrap();
    (path, end)
}

/// Whichever page of an extent segment it is, with a footer or without, and at every start anew.
#[test]
fn a_page_that_cannot_be_read_costs_only_the_blobs_in_it() {
    for (page, finished) in (0..12).flat_map(|page| [(page, false), (page, true)]) {
        let world = World::new(page);
        let (env, disk) = (world.env(), world.disk().clone());
        world.run(async move {
            let (path, end) = left_behind(&env, &disk, finished).await;
            disk.lose_page(&path, (page * 4096).min(end - 1));
            for _ in 0..2 {
                let (store, _) = open(&env).await;
                let mut whole = 0;
                for sequence in 10..20 {
                    let read = store.read_blob(name(sequence), 0, 1).await;
                    whole += u8::from(read.is_ok());
                }
                assert!(whole >= 5, "{page}, {finished}: {whole} of 10");
                drop(store);
                disk.restart();
            }
        });
    }
}

/// A small one may be lost as a whole: that the device works shows elsewhere then.
#[test]
fn a_segment_of_which_nothing_can_be_read_keeps_no_store_from_opening() {
    for finished in [false, true] {
        let world = World::new(u64::from(finished));
        let (env, disk) = (world.env(), world.disk().clone());
        world.run(async move {
            let (path, end) = left_behind(&env, &disk, finished).await;
            for page in 0..end.div_ceil(4096) {
                disk.lose_page(&path, page * 4096);
            }
            for start in 0..2 {
                let (store, recovery) = open(&env).await;
                assert!(recovery.names_lost, "{finished}, start {start}");
                let noted = || {
                    let paths = disk.paths("pool/extents/");
                    paths.iter().any(|path| path.ends_with("/names-lost"))
                };
                assert!(noted());
                if start == 1 {
                    store.forget_lost_names().await.unwrap();
                    assert!(!noted());
                }
                drop(store);
                disk.restart();
            }
        });
    }
}

/// A start that was killed has left its note in the cache; the next one may lose power.
#[test]
fn a_note_of_lost_names_outlives_a_kill_and_then_a_loss_of_power() {
    let world = World::new(9);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        left_behind(&env, &disk, true).await;
        let note = "pool/extents/names-lost";
        env.disk().open(note, OpenMode::Create).await.unwrap();
        for start in 0..2 {
            let (store, recovery) = open(&env).await;
            assert!(recovery.names_lost, "start {start}");
            drop(store);
            disk.restart();
        }
    });
}

#[test]
fn verifying_by_name_finds_rot_in_an_extent() {
    let world = World::new(5);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let store = filled(&env).await;
        let (path, at) = find(&disk, "pool/extents/", &payload(13, 0)[..64]);
        disk.rot(&path, at + 10, 1);
        assert_eq!(store.verify_blob(name(12)).await, Ok(()));
        let damaged = Err(ReadError::Damaged(name(13)));
        assert_eq!(store.verify_blob(name(13)).await, damaged);
        assert_eq!(store.verify_blob(name(13)).await, damaged, "known already");
        assert_eq!(store.damaged_blobs(), [name(13)]);
        let missing = Err(ReadError::Missing(name(99)));
        assert_eq!(store.verify_blob(name(99)).await, missing);
    });
}

#[test]
fn verifying_by_name_finds_rot_in_the_journal_and_restores_the_blob_from_memory() {
    let world = World::new(5);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let (store, _) = open(&env).await;
        put(&env, &store, 13, 0).await;
        let between = store.journal().end();
        put(&env, &store, 14, 0).await;
        assert!(store.was_put_before(name(13), between));
        assert!(!store.was_put_before(name(14), between));
        assert_eq!(store.payload_place(name(13)), None, "not flushed yet");
        assert_eq!(store.verify_blob(name(13)).await, Ok(()));

        let (path, at) = find(&disk, "pool/journal/", &payload(13, 0)[..64]);
        disk.rot(&path, at + 10, 1);
        let damaged = Err(ReadError::Damaged(name(13)));
        assert_eq!(store.verify_blob(name(13)).await, damaged);
        assert_eq!(store.verify_blob(name(13)).await, Ok(()));
        check(&store, 13, 0).await;
    });
}

/// Other stores may lack the units that are still intact here.
#[test]
fn a_flush_keeps_the_intact_rest_of_a_blob_that_has_rotted_in_the_journal() {
    let world = World::new(5);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let (store, _) = open(&env).await;
        put(&env, &store, 17, 0).await;
        put(&env, &store, 18, 0).await;
        store.close().await;
        drop(store);
        // Now the journal has neither payload in memory.
        let (store, _) = open(&env).await;
        let bytes = payload(17, 0);
        let (path, at) = find(&disk, "pool/journal/", &bytes[..64]);
        disk.rot(&path, at + 10, 1);

        store.flush().await.unwrap();
        assert_eq!(store.usage().unflushed, 0);
        assert_eq!(store.damaged_blobs(), [name(17)]);
        let (path, at) = find(&disk, "pool/extents/", &bytes[64..128]);
        let kept = disk.content(&path).split_off(usize::try_from(at).unwrap());
        assert!(kept.starts_with(&bytes[64..]));
        check(&store, 18, 0).await;
    });
}
