//! Stories of direct writes: crashes at every call, torn and lost entries, deletions, full disks.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::{Env, Random, Tuning};

use super::*;
use crate::store::tests::{header, name, open};
use crate::testing::World;
use crate::{Incarnation, Recovery};

const THRESHOLD: u32 = 8 << 10;

fn env_of(world: &World) -> Env {
    let mut tuning = Tuning::default();
    tuning.direct_blob_bytes = Some(THRESHOLD);
    world.env().with_tuning(tuning)
}

fn payload(sequence: u64) -> Bytes {
    let length = u64::from(THRESHOLD) + sequence * 2731 % 16_000;
    let mut bytes = vec![0; crate::codec::narrow(length)];
    Random::from_seed(sequence).fill(&mut bytes);
    bytes.into()
}

async fn put(store: &Store, sequence: u64) -> Result<bool, StoreError> {
    let header = header(sequence, 0);
    store
        .put_direct(name(sequence), header, payload(sequence))
        .await
}

async fn check(store: &Store, sequence: u64) {
    let expected = payload(sequence);
    let found = store.read_blob(name(sequence), 0, expected.len()).await;
    assert!(found == Ok(expected), "blob {sequence}: {:?}", found.err());
}

fn assert_undamaged(recovery: &Recovery) {
    assert_eq!(recovery.damaged, []);
    assert_eq!(recovery.damaged_blobs, []);
    assert!(!recovery.names_lost);
}

/// Runs `story` on the opened pool, then cuts the power.
fn session<T, F>(world: &World, story: impl FnOnce(Env, Store, Recovery) -> F + Send + 'static) -> T
where
    T: Send + 'static,
    F: Future<Output = T> + Send,
{
    let env = env_of(world);
    let outcome = world.run(async move {
        let (store, recovery) = open(&env).await;
        story(env, store, recovery).await
    });
    world.power_cut();
    outcome
}

#[test]
fn concurrent_blobs_share_a_sync_and_leave_no_copy_in_the_journal() {
    let world = World::new(1);
    let disk = world.disk().clone();
    session(&world, |_, store, _| async move {
        assert_eq!(put(&store, 0).await, Ok(true));
        store.journal().flushed().await.unwrap();
        let (calls, end) = (disk.operations(), store.journal().end());
        let stored = join_all((1..6).map(|sequence| put(&store, sequence))).await;
        assert_eq!(stored, vec![Ok(true); 5]);
        store.journal().flushed().await.unwrap();
        // Five pieces and their sync; one frame and its sync.
        assert_eq!(disk.operations() - calls, 8);
        assert_eq!(store.journal().reported().0 - end.0, 512);
        assert!(disk.most_writes_in_flight() > 1);
        assert_eq!(store.is_durable(name(5)), Some(true));
    });
    session(&world, |_, store, recovery| async move {
        assert_undamaged(&recovery);
        for sequence in 0..6 {
            check(&store, sequence).await;
        }
    });
}

#[test]
fn a_batch_is_written_beside_the_sync_before_it_and_waits_for_its_own() {
    let world = World::new(1);
    let disk = world.disk().clone();
    session(&world, |env, store, _| async move {
        assert_eq!(put(&store, 0).await, Ok(true));
        store.journal().flushed().await.unwrap();
        disk.hold_syncs(Some("extent"));
        let first = join_all([1, 2].map(|sequence| put(&store, sequence)));
        let later = async {
            env.sleep(Duration::from_millis(1)).await;
            put(&store, 3).await
        };
        let release = async {
            env.sleep(Duration::from_millis(2)).await;
            let segments = disk
                .paths("")
                .into_iter()
                .filter(|path| path.contains("extent"));
            let written: Vec<u8> = segments.flat_map(|path| disk.content(&path)).collect();
            assert!(written.windows(64).any(|bytes| *bytes == payload(3)[..64]));
            assert!(!store.contains(name(1)) && !store.contains(name(3)));
            disk.hold_syncs(None);
        };
        let (first, later, ()) = futures_util::future::join3(first, later, release).await;
        assert_eq!((first, later), (vec![Ok(true); 2], Ok(true)));
    });
    session(&world, |_, store, recovery| async move {
        assert_undamaged(&recovery);
        for sequence in 0..4 {
            check(&store, sequence).await;
        }
    });
}

#[test]
fn checksums_of_grains_serve_as_those_of_chunks_and_keep_older_builds_out() {
    let world = World::new(1);
    let disk = world.disk().clone();
    let mut bytes = vec![0; 6 * 4096];
    Random::from_seed(1).fill(&mut bytes);
    let sums = Vec::from_iter(bytes.chunks(4096).map(xxhash_rust::xxh3::xxh3_64));
    let whole = Bytes::from(bytes);
    let written = whole.clone();
    session(&world, |_, store, _| async move {
        let stored = store.put_direct_as(WriteClass::Client, name(1), header(1, 0), written, &sums);
        assert_eq!(stored.await, Ok(true));
        assert_eq!(store.superblock().content().feature_level, 13);
    });
    session(&world, |_, store, recovery| async move {
        assert_undamaged(&recovery);
        let read = async |start: usize| store.read_blob(name(1), start, 100).await;
        assert_eq!(read(20_000).await, Ok(whole.slice(20_000..20_100)));
        for path in disk.paths("") {
            let content = disk.content(&path);
            if let Some(at) = content
                .windows(64)
                .position(|it| *it == whole[20_000..20_064])
            {
                disk.rot(&path, wide(at), 1);
            }
        }
        assert_eq!(read(0).await, Ok(whole.slice(..100)));
        assert_eq!(read(20_000).await, Err(crate::ReadError::Damaged(name(1))));
    });
}

/// Whether each blob is there, as acknowledged; none while its put or deletion is under way.
type Acknowledged = Arc<Mutex<BTreeMap<u64, Option<bool>>>>;

/// Three writers put, delete and put again, beside small blobs, flush and compaction.
async fn churn(env: Env, known: Acknowledged) {
    let (store, recovery) = open(&env).await;
    assert_undamaged(&recovery);
    let writer = async |first: u64| {
        for step in 0..12 {
            let sequence = first + [0, 1, 2, 0, 1, 3, 0, 4, 2, 3, 5, 1][step];
            let is_there = store.contains(name(sequence));
            locked(&known).insert(sequence, None);
            if is_there {
                let receipt = store.delete_blob(name(sequence)).unwrap();
                receipt.durable().await.unwrap();
            } else {
                assert_eq!(put(&store, sequence).await, Ok(true));
            }
            locked(&known).insert(sequence, Some(!is_there));
            if step % 4 == 3 {
                let small = Bytes::from(vec![7; 700]);
                store.put_blob(name(99), Bytes::new(), small).unwrap();
                store.flush().await.unwrap();
            }
        }
    };
    futures_util::future::join3(writer(0), writer(10), writer(20)).await;
}

#[test]
fn a_crash_at_any_call_loses_nothing_acknowledged_and_is_no_damage() {
    for call in 0.. {
        let world = World::new(call);
        let known = Acknowledged::default();
        session(&world, |_, _, _| async {});
        world.disk().crash_in(call);
        let ended = world.run_or_crash(churn(env_of(&world), Arc::clone(&known)));
        world.power_cut();
        // The recovery is cut short, too.
        world.disk().crash_in(call % 16);
        let env = env_of(&world);
        world.run_or_crash(async move { assert_undamaged(&open(&env).await.1) });
        world.power_cut();
        let known = locked(&known).clone();
        session(&world, move |_, store, recovery| async move {
            assert_undamaged(&recovery);
            for (sequence, expected) in known {
                let is_there = store.contains(name(sequence));
                assert!(
                    expected.is_none_or(|it| it == is_there),
                    "{call}: {sequence}"
                );
                if is_there {
                    check(&store, sequence).await;
                }
            }
        });
        let lives = world.take_left().into_iter();
        let lives: Vec<Arc<Incarnation>> = lives.filter_map(|it| it.downcast().ok()).collect();
        for pair in lives.windows(2) {
            assert_eq!(pair[0].broken_by(&pair[1], |_| false), None, "{call}");
        }
        if ended.is_some() {
            assert!(call > 100, "the story has only {call} calls");
            return;
        }
    }
}

/// A pool with three acknowledged blobs in an unfinished segment, and where the last one's payload lies.
fn three_blobs(seed: u64) -> (World, String, u64) {
    let world = World::new(seed);
    let (path, offset) = session(&world, |_, store, _| async move {
        for sequence in 0..3 {
            assert_eq!(put(&store, sequence).await, Ok(true));
        }
        store.journal().flushed().await.unwrap();
        store.payload_place(name(2)).unwrap()
    });
    (world, path, offset)
}

#[test]
fn rot_in_the_last_acknowledged_blob_is_damage_and_no_torn_write() {
    let (world, path, offset) = three_blobs(2);
    world.disk().rot(&path, offset + 5000, 1);
    let recovery = session(&world, |_, _, recovery| async { recovery });
    assert_eq!(recovery.damaged_blobs, [name(2)]);
}

#[test]
fn the_loss_of_the_last_acknowledged_entry_is_noticed() {
    let (world, path, offset) = three_blobs(3);
    let start = offset / 4096 * 4096;
    world.disk().overwrite(&path, start, &[0; 16_384]);
    let recovery = session(&world, |_, _, recovery| async { recovery });
    assert_eq!((recovery.names_lost, recovery.blobs), (true, 2));
}

#[test]
fn an_unreadable_page_is_damage_even_where_the_journal_has_not_counted() {
    let world = World::new(4);
    let disk = world.disk().clone();
    let (path, offset) = session(&world, |_, store, _| async move {
        // The frames in flight are stuck, so the note is never written.
        disk.hold_syncs(Some("journal"));
        for _ in 0..4 {
            store.delete_blob(name(9)).unwrap();
            store.inner.env.sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(put(&store, 1).await, Ok(true));
        store.payload_place(name(1)).unwrap()
    });
    world.disk().hold_syncs(None);
    world.disk().lose_page(&path, offset + 5000);
    let recovery = session(&world, |_, _, recovery| async { recovery });
    assert_eq!(recovery.damaged_blobs, [name(1)]);
}

#[test]
fn what_the_journal_has_to_order_is_left_to_it() {
    let world = World::new(5);
    let disk = world.disk().clone();
    session(&world, |env, store, _| async move {
        let small = store.put_direct(name(1), Bytes::new(), vec![0; 100].into());
        assert_eq!(small.await, Ok(false));
        assert_eq!(put(&store, 1).await, Ok(true));
        assert_eq!(put(&store, 1).await, Ok(false), "a replacement");
        let deletion = store.delete_blob(name(1)).unwrap();
        assert_eq!(
            put(&store, 1).await,
            Ok(false),
            "the deletion would hide it"
        );
        deletion.durable().await.unwrap();

        disk.hold_syncs(Some("extents"));
        let waited = env.timeout(Duration::from_secs(1), put(&store, 1)).await;
        assert!(waited.is_err(), "no answer before the sync");
        assert!(!store.contains(name(1)));
        assert_eq!(put(&store, 1).await, Ok(false), "it is being written");
        assert_eq!(store.delete_blob(name(1)).err(), Some(StoreError::Busy));
        let again = store.put_blob(name(1), Bytes::new(), Bytes::new());
        assert_eq!(again.err(), Some(StoreError::Busy));
        disk.hold_syncs(None);
        env.sleep(Duration::from_millis(1)).await;
        check(&store, 1).await;
    });
    session(&world, |_, store, _| async move { check(&store, 1).await });
}

#[test]
fn direct_writes_leave_the_reserve_and_go_on_after_deletions() {
    let world = World::new(6);
    session(&world, |_, _, _| async {});
    let (disk, capacity) = (world.disk().clone(), world.disk().used() + (1200 << 10));
    disk.limit(capacity);
    session(&world, move |_, store, _| async move {
        let mut count = 0;
        while put(&store, count).await == Ok(true) {
            count += 1;
        }
        assert!(count > 30, "{count}");
        let refused = store.put_blob(name(count), Bytes::new(), payload(count));
        assert_eq!(refused.err(), Some(StoreError::Full));
        assert!(capacity - disk.used() > 100 << 10, "{}", disk.used());
        for sequence in (0..count).filter(|sequence| sequence % 3 != 0) {
            store.delete_blob(name(sequence)).unwrap();
        }
        store.flush().await.unwrap();
        assert_eq!(put(&store, count).await, Ok(true));
        check(&store, 0).await;
    });
}

#[test]
fn a_disk_that_others_have_filled_sends_the_blob_back_and_the_pool_goes_on() {
    let world = World::new(7);
    let disk = world.disk().clone();
    session(&world, |_, store, _| async move {
        disk.limit(disk.used());
        assert_eq!(put(&store, 1).await, Ok(false));
        disk.limit(u64::MAX);
        store.flush().await.unwrap();
        assert_eq!(put(&store, 1).await, Ok(true));
    });
}

#[test]
fn a_failed_sync_stops_the_pool_and_acknowledges_nothing() {
    let world = World::new(8);
    let disk = world.disk().clone();
    session(&world, |_, store, _| async move {
        assert_eq!(put(&store, 0).await, Ok(true));
        disk.fail_syncs(Some("extents"));
        assert!(matches!(put(&store, 1).await, Err(StoreError::Stopped(_))));
        disk.fail_syncs(None);
        assert!(matches!(put(&store, 2).await, Err(StoreError::Stopped(_))));
        assert!(!store.contains(name(1)));
    });
}

/// Writes and deletes three generations of blobs, with a round of maintenance after each.
/// Returns whether a spare file was seen, and gone after the next writes.
async fn overwrite_slowly(env: Env, known: Acknowledged) -> bool {
    let (store, _) = open(&env).await;
    let (mut was_reused, extents) = (false, &store.inner.extents);
    for generation in 0..4_u64 {
        let spare_bytes = extents.spare_bytes();
        for sequence in generation * 10..generation * 10 + 10 {
            locked(&known).insert(sequence, None);
            assert_eq!(put(&store, sequence).await, Ok(true));
            locked(&known).insert(sequence, Some(true));
        }
        was_reused |= extents.spare_bytes() < spare_bytes;
        for sequence in generation.saturating_sub(1) * 10..generation * 10 {
            locked(&known).insert(sequence, None);
            let receipt = store.delete_blob(name(sequence)).unwrap();
            receipt.durable().await.unwrap();
            locked(&known).insert(sequence, Some(false));
        }
        env.sleep(2 * store.inner.config.flush_interval).await;
    }
    env.sleep(Duration::from_secs(15)).await;
    assert_eq!(extents.spare_bytes(), 0, "an idle pool keeps none");
    was_reused
}

#[test]
fn a_crash_while_segment_files_are_reused_brings_no_old_entry_back() {
    for call in 0.. {
        let (world, known) = (World::new(call), Acknowledged::default());
        session(&world, |_, _, _| async {});
        world.disk().crash_in(call);
        let ended = world.run_or_crash(overwrite_slowly(env_of(&world), Arc::clone(&known)));
        world.power_cut();
        let (known, disk) = (locked(&known).clone(), world.disk().clone());
        session(&world, move |_, store, recovery| async move {
            assert_undamaged(&recovery);
            assert!(!disk.paths("").iter().any(|it| it.contains("spare")));
            for (sequence, expected) in known {
                let is_there = store.contains(name(sequence));
                assert!(
                    expected.is_none_or(|it| it == is_there),
                    "{call}: {sequence}"
                );
                if is_there {
                    check(&store, sequence).await;
                }
            }
        });
        if let Some(was_reused) = ended {
            return assert!(was_reused);
        }
    }
}
