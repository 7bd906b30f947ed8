//! The index on disk against a model, through crashes, damage, stale files and a full disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{BlobName, Env, MemoryShare, OpenMode, Random, Tuning, WriterId};

use super::{LAST_NAME, successor};
use crate::codec::wide;
use crate::store::tests::{config, name};
use crate::testing::World;
use crate::{Incarnation, Receipt, Recovery, Store, StoreError};

#[path = "dead_log_tests.rs"]
mod dead_log;

const EXTENTS: &str = "pool/extents";

/// Versions by sequence.
type Model = BTreeMap<u64, u64>;

/// Writes a run for every 8 entries, and segments of 32.
fn eager(world: &World) -> Env {
    let mut tuning = Tuning::default();
    tuning.index_entries = Some(8);
    world.env().with_tuning(tuning)
}

/// Neither writes nor merges runs for as few blobs as these tests have.
fn plain(world: &World) -> Env {
    world.env().with_tuning(Tuning::PLAIN)
}

fn content(sequence: u64, version: u64) -> Bytes {
    let text = format!("{sequence} {version};");
    text.repeat(1 + usize::try_from(sequence % 7).unwrap())
        .into()
}

async fn open(env: &Env) -> (Store, Recovery) {
    Store::open(env, "pool", config()).await.unwrap()
}

/// Puts this version, or deletes.
async fn change(env: &Env, store: &Store, sequence: u64, version: Option<u64>) -> Receipt {
    loop {
        store.load(name(sequence)).await.unwrap();
        let changed = match version.map(|version| content(sequence, version)) {
            Some(bytes) => store.put_blob(name(sequence), bytes.clone(), bytes),
            None => store.delete_blob(name(sequence)),
        };
        match changed {
            Ok(receipt) => return receipt,
            Err(StoreError::Busy | StoreError::Full) => env.sleep(Duration::from_millis(5)).await,
            Err(error) => panic!("{error}"),
        }
    }
}

async fn fill(env: &Env, store: &Store, sequences: std::ops::Range<u64>) -> Model {
    for sequence in sequences.clone() {
        change(env, store, sequence, Some(0)).await;
    }
    store.flush().await.unwrap();
    sequences.map(|sequence| (sequence, 0)).collect()
}

async fn delete(env: &Env, store: &Store, model: &mut Model, is_due: impl Fn(u64) -> bool) {
    for (sequence, _) in model.clone().into_iter().filter(|(it, _)| is_due(*it)) {
        change(env, store, sequence, None).await;
        model.remove(&sequence);
    }
    store.journal().flushed().await.unwrap();
}

/// Lets merges and the check of the footers end.
async fn settle(env: &Env) {
    env.sleep(Duration::from_secs(5)).await;
}

/// Compares the blocking calls with the model, for sequences below `end`.
fn check_blocking(store: &Store, model: &Model, end: u64) {
    let names: BTreeSet<BlobName> = model.keys().copied().map(name).collect();
    assert_eq!(store.blobs(None, 4096), Vec::from_iter(names.clone()));
    for sequence in (0..end).step_by(7) {
        let expected = model.get(&sequence).map(|it| content(sequence, *it));
        assert_eq!(store.contains(name(sequence)), expected.is_some());
        assert_eq!(store.blob_header(name(sequence)), expected, "{sequence}");
    }
    let containers: BTreeSet<_> = names.iter().map(|name| name.container).collect();
    assert_eq!(store.containers(), Vec::from_iter(containers.clone()));
    let by_container = containers.into_iter().flat_map(|it| store.blobs_of(it));
    assert!(by_container.eq(names));
}

/// Compares the asynchronous calls with the model, for sequences below `end`.
async fn check(store: &Store, model: &Model, end: u64) {
    for sequence in 0..end {
        let expected = model.get(&sequence).map(|it| content(sequence, *it));
        let header = store.load(name(sequence)).await.unwrap();
        assert_eq!(header, expected, "{sequence}");
        if let Some(expected) = expected {
            let read = store.read_blob(name(sequence), 0, expected.len()).await;
            assert_eq!(read, Ok(expected));
        }
    }
    let mut listed: Vec<BlobName> = Vec::new();
    loop {
        let page = store.list(listed.last().copied(), 70).await.unwrap();
        listed.extend(&page);
        if page.len() < 70 {
            break;
        }
    }
    let names: BTreeSet<BlobName> = model.keys().copied().map(name).collect();
    assert_eq!(listed, Vec::from_iter(names));
    assert_eq!(store.usage().blobs, wide(model.len()));
}

fn files(world: &World, suffix: &str) -> Vec<String> {
    let mut paths = world.disk().paths(EXTENTS);
    paths.retain(|path| path.ends_with(suffix));
    paths
}

fn said(world: &World, text: &str) -> bool {
    world.events().iter().any(|event| event.contains(text))
}

/// A closed store with 400 blobs, nearly all of them in runs.
fn filled(world: &World) -> Model {
    let env = eager(world);
    let model = world.run(async move {
        let (store, _) = open(&env).await;
        let model = fill(&env, &store, 0..400).await;
        settle(&env).await;
        store.close().await;
        env.disk().sync_directory(EXTENTS).await.unwrap();
        model
    });
    assert!((1..=4).contains(&files(world, ".index").len()));
    world.power_cut();
    model
}

fn reopen_and_check(world: &World, model: &Model) {
    world.power_cut();
    let (env, model) = (eager(world), model.clone());
    world.run(async move {
        let (store, recovery) = open(&env).await;
        assert_eq!((recovery.blobs, recovery.names_lost), (model.len(), false));
        check_blocking(&store, &model, 600);
        check(&store, &model, 600).await;
        settle(&env).await;
        let lengths = model.iter().map(|(at, it)| wide(content(*at, *it).len()));
        assert_eq!(store.usage().live, lengths.sum::<u64>());
    });
}

/// Puts, replaces and deletes at random until the disk crashes. `unsure` has the change in flight.
async fn churn(env: Env, mut random: Random, shared: Arc<Mutex<(Model, Option<u64>)>>) {
    let (store, _) = open(&env).await;
    let unsure = shared.lock().unwrap().1;
    if let Some(sequence) = unsure {
        let header = store.load(name(sequence)).await.unwrap();
        let model = &mut shared.lock().unwrap().0;
        match header {
            None => drop(model.remove(&sequence)),
            Some(header) => {
                let version = std::str::from_utf8(&header)
                    .unwrap()
                    .split([' ', ';'])
                    .nth(1);
                model.insert(sequence, version.unwrap().parse().unwrap());
            }
        }
    }
    let model = shared.lock().unwrap().0.clone();
    check(&store, &model, 150).await;
    for _ in 0..150 {
        let sequence = wide(random.index(150));
        let version = random.chance(2, 3).then(|| random.bits() % 1000);
        shared.lock().unwrap().1 = Some(sequence);
        let receipt = change(&env, &store, sequence, version).await;
        receipt.durable().await.unwrap();
        match version {
            Some(version) => drop(shared.lock().unwrap().0.insert(sequence, version)),
            None => drop(shared.lock().unwrap().0.remove(&sequence)),
        }
        if random.chance(1, 12) {
            store.flush().await.unwrap();
        }
    }
}

#[test]
fn crashes_at_any_call_lose_no_blob_and_bring_none_back() {
    for seed in 0..6 {
        let world = World::new(seed);
        let (mut random, shared) = (Random::from_seed(seed), Arc::default());
        let mut lives: Vec<Arc<Incarnation>> = Vec::new();
        for life in 0..12 {
            world.disk().crash_in(wide(random.index(700)));
            let env = if life % 5 == 4 { plain } else { eager }(&world);
            let choices = Random::from_seed(random.bits());
            world.run_or_crash(churn(env, choices, Arc::clone(&shared)));
            world.power_cut();
            lives.extend(world.take_left().into_iter().flat_map(Arc::downcast));
        }
        for pair in lives.windows(2) {
            assert_eq!(pair[0].broken_by(&pair[1], |_| false), None, "seed {seed}");
        }
        assert!(!files(&world, ".index").is_empty());
    }
}

#[test]
fn writers_that_race_with_flush_compaction_and_merges_see_their_own_changes() {
    let world = World::new(8);
    let mut tuning = *eager(&world).tuning();
    tuning.direct_blob_bytes = Some(1);
    let env = world.env().with_tuning(tuning);
    let model = world.run(async move {
        let (store, _) = open(&env).await;
        let (env, store) = (&env, &store);
        let writer = |first: u64| async move {
            let (mut random, mut model) = (Random::from_seed(first), Model::new());
            for version in 0..200 {
                let sequence = first + wide(random.index(40));
                let (blob, bytes) = (name(sequence), content(sequence, version));
                let expected = model.get(&sequence).map(|it| content(sequence, *it));
                assert_eq!(store.load(blob).await.unwrap(), expected);
                if random.chance(1, 3) {
                    change(env, store, sequence, None).await;
                    model.remove(&sequence);
                    continue;
                }
                if !store.put_direct(blob, bytes.clone(), bytes).await.unwrap() {
                    change(env, store, sequence, Some(version)).await;
                }
                model.insert(sequence, version);
                if random.chance(1, 20) {
                    store.flush().await.unwrap();
                }
            }
            model
        };
        let models = futures_util::future::join_all([0, 40, 80, 120].map(writer)).await;
        let model: Model = models.into_iter().flatten().collect();
        store.flush().await.unwrap();
        check(store, &model, 160).await;
        model
    });
    assert!(!files(&world, ".index").is_empty());
    reopen_and_check(&world, &model);
}

#[test]
fn deletions_outlast_a_restart_and_an_empty_store_keeps_no_runs() {
    let world = World::new(1);
    let (mut model, env) = (filled(&world), eager(&world));
    let mut model = world.run(async move {
        let (store, _) = open(&env).await;
        delete(&env, &store, &mut model, |sequence| sequence % 5 == 0).await;
        check(&store, &model, 400).await;
        // Until the journal has no record of them left.
        for _ in 0..3 {
            let large = Bytes::from(vec![0; 30_000]);
            let receipt = store.put_blob(name(999), Bytes::new(), large).unwrap();
            receipt.durable().await.unwrap();
            store.flush().await.unwrap();
        }
        change(&env, &store, 999, None)
            .await
            .durable()
            .await
            .unwrap();
        model
    });
    reopen_and_check(&world, &model);
    world.power_cut();
    let env = eager(&world);
    world.run(async move {
        let (store, _) = open(&env).await;
        delete(&env, &store, &mut model, |_| true).await;
        settle(&env).await;
        check(&store, &model, 400).await;
    });
    assert_eq!(files(&world, ".index"), [""; 0]);
}

#[test]
fn live_bytes_are_exact_when_a_segment_dies_before_its_estimate_is_checked() {
    let world = World::new(7);
    let (mut model, env) = (filled(&world), plain(&world));
    // Only the shortest blobs die, so the next open estimates too many dead bytes.
    let mut model = world.run(async move {
        let (store, _) = open(&env).await;
        delete(&env, &store, &mut model, |sequence| sequence % 7 == 0).await;
        store.flush().await.unwrap();
        store.close().await;
        model
    });
    world.power_cut();
    let env = plain(&world);
    world.run(async move {
        let (store, _) = open(&env).await;
        delete(&env, &store, &mut model, |sequence| sequence < 350).await;
        store.flush().await.unwrap();
        settle(&env).await;
        let lengths = model.iter().map(|(at, it)| wide(content(*at, *it).len()));
        assert_eq!(store.usage().live, lengths.sum::<u64>());
    });
}

#[test]
fn runs_that_are_missing_cut_short_or_stale_are_made_good() {
    for fault in ["missing", "cut short", "stale"] {
        let world = World::new(2);
        let mut model = filled(&world);
        let old = files(&world, ".index").into_iter();
        let old: Vec<_> = old
            .map(|path| (world.disk().content(&path), path))
            .collect();
        // Changes that those runs know nothing of, as when the former release has run.
        let env = eager(&world);
        let model = world.run(async move {
            let (store, _) = open(&env).await;
            delete(&env, &store, &mut model, |it| it % 3 == 0 || it < 150).await;
            model.extend(fill(&env, &store, 380..500).await);
            settle(&env).await;
            store.close().await;
            model
        });
        let (env, new) = (world.env(), files(&world, ".index"));
        world.run(async move {
            for path in new {
                env.disk().remove(&path).await.unwrap();
            }
            for (mut bytes, path) in old.into_iter().filter(|_| fault != "missing") {
                bytes.truncate(bytes.len() - usize::from(fault == "cut short"));
                let file = env.disk().open(&path, OpenMode::Create).await.unwrap();
                file.write_at(0, vec![bytes.into()]).await.unwrap();
                file.sync().await.unwrap();
            }
            env.disk().sync_directory(EXTENTS).await.unwrap();
        });
        reopen_and_check(&world, &model);
        assert!(!files(&world, ".index").is_empty(), "{fault}");
    }
}

#[test]
fn runs_that_rot_while_the_store_is_open_hide_nothing_with_or_without_free_space() {
    for is_full in [false, true] {
        let world = World::new(3);
        let (mut model, env, seen) = (filled(&world), eager(&world), world.clone());
        let model = world.run(async move {
            let (store, _) = open(&env).await;
            settle(&env).await;
            let runs = files(&seen, ".index");
            for path in &runs {
                let length = seen.disk().content(path).len();
                seen.disk().rot(path, 0, length);
            }
            if is_full {
                seen.disk().limit(seen.disk().used());
            }
            check_blocking(&store, &model, 50);
            check(&store, &model, 30).await;
            assert_eq!(files(&seen, ".index") == runs, is_full);
            delete(&env, &store, &mut model, |sequence| sequence < 20).await;
            seen.disk().limit(u64::MAX);
            settle(&env).await;
            check(&store, &model, 400).await;
            assert!(!files(&seen, ".index").iter().any(|it| runs.contains(it)));
            model
        });
        assert!(said(&world, "is unreadable; rebuilding"));
        reopen_and_check(&world, &model);
    }
}

/// Rots the first segment's footer where it lists the first entry.
fn rot_footer(world: &World) -> String {
    let path = files(world, ".extent").remove(0);
    let bytes = world.disk().content(&path);
    let at = bytes[bytes.len() - 24..].first_chunk().unwrap();
    world.disk().rot(&path, u64::from_le_bytes(*at), 8);
    path
}

/// Rots the first entry of the first segment, and its copy in the footer.
fn rot_entry_and_footer(world: &World) -> String {
    let path = rot_footer(world);
    world.disk().rot(&path, crate::extent::format::DATA_AT, 256);
    path
}

#[test]
fn an_open_reads_no_footer_of_an_indexed_segment_and_the_scrub_finds_their_damage() {
    let world = World::new(4);
    let mut model = filled(&world);
    let (path, env) = (rot_entry_and_footer(&world), eager(&world));
    let model = world.run(async move {
        let (store, recovery) = open(&env).await;
        assert_eq!((recovery.blobs, recovery.names_lost), (400, false));
        let scrubbed = store.scrub(u64::MAX).await.unwrap();
        assert!(scrubbed.wrapped && store.damaged_blobs().contains(&name(0)));
        settle(&env).await;
        for name in store.damaged_blobs() {
            change(&env, &store, name.sequence.0, Some(1)).await;
            model.insert(name.sequence.0, 1);
        }
        settle(&env).await;
        model
    });
    assert!(!files(&world, ".extent").contains(&path));
    reopen_and_check(&world, &model);
}

#[test]
fn names_that_a_run_and_a_footer_have_lost_are_read_from_the_entries() {
    let world = World::new(5);
    let (model, env, seen) = (filled(&world), eager(&world), world.clone());
    let model = world.run(async move {
        let (store, _) = open(&env).await;
        settle(&env).await;
        rot_footer(&seen);
        for path in files(&seen, ".index") {
            seen.disk().rot(&path, 0, seen.disk().content(&path).len());
        }
        check(&store, &model, 400).await;
        settle(&env).await;
        model
    });
    reopen_and_check(&world, &model);
}

#[test]
fn names_that_are_lost_everywhere_stop_the_pool_and_the_next_open_reports_them() {
    let world = World::new(5);
    filled(&world);
    let (env, seen) = (eager(&world), world.clone());
    world.run(async move {
        let (store, _) = open(&env).await;
        rot_entry_and_footer(&seen);
        for path in files(&seen, ".index") {
            seen.disk().rot(&path, 0, 100);
        }
        drop(store.scrub(u64::MAX).await);
        assert!(store.stopped().await.reason.contains("Restart the node"));
    });
    let env = eager(&world);
    assert!(world.run(async move { open(&env).await.1.names_lost }));
}

#[test]
fn memory_stays_within_the_share_while_filling_reading_deleting_and_rebuilding() {
    const BLOBS: u64 = 8000;
    let world = World::new(6);
    let mut tuning = Tuning::default();
    tuning.memory_bytes = 12 << 20;
    let share = tuning.share(MemoryShare::Index);
    assert!(BLOBS * super::ENTRY_OVERHEAD_BYTES > 2 * share);
    // A quarter of the share is for what single calls hold.
    let within = move |store: &Store| assert!(store.index_memory_bytes() <= share / 4 * 3);
    let (env, seen) = (world.env().with_tuning(tuning), world.clone());
    world.run(async move {
        let (store, _) = open(&env).await;
        for sequence in 0..BLOBS {
            change(&env, &store, sequence, Some(0)).await;
            within(&store);
        }
        for sequence in (0..BLOBS).map(|it| it * 7919 % BLOBS).step_by(4) {
            assert!(store.load(name(sequence)).await.unwrap().is_some());
            change(&env, &store, sequence, None).await;
            within(&store);
        }
        while !store.scrub(64 << 10).await.unwrap().wrapped {
            within(&store);
        }
        store.close().await;
        for path in files(&seen, ".index") {
            env.disk().remove(&path).await.unwrap();
        }
        drop(store);
        let (store, recovery) = open(&env).await;
        assert_eq!(wide(recovery.blobs), BLOBS / 4 * 3);
        within(&store);
    });
}

#[test]
fn large_payloads_are_aligned_and_survive_the_index_and_a_restart() {
    const COUNT: u64 = 48;
    let is_large = |sequence: u64| !sequence.is_multiple_of(3);
    let payload = move |sequence: u64| {
        let length = u64::from(is_large(sequence)) * (256 << 10) + 1 + sequence * 100;
        let mut bytes = vec![0; crate::codec::narrow(length)];
        Random::from_seed(sequence).fill(&mut bytes);
        Bytes::from(bytes)
    };
    let open = async |env: &Env| {
        let mut config = config();
        (config.journal.segment_bytes, config.journal.queue_bytes) = (1 << 20, 4 << 20);
        (config.extent.segment_bytes, config.flush_bytes) = (2 << 20, 1 << 20);
        Store::open(env, "pool", config).await.unwrap()
    };
    let check = async move |store: &Store| {
        for sequence in 0..COUNT {
            let (name, expected) = (name(sequence), payload(sequence));
            assert!(store.read_blob(name, 0, expected.len()).await == Ok(expected));
            assert_eq!(store.scrub_blob(name).await, Ok(()));
            let (_, at) = store.payload_place(name).unwrap();
            assert_eq!(at.is_multiple_of(4096), is_large(sequence) && sequence > 1);
        }
    };
    let world = World::new(1);
    let env = eager(&world);
    world.run(async move {
        let (store, _) = open(&env).await;
        for sequence in 0..COUNT {
            if sequence == 2 {
                settle(&env).await;
                store.enable_alignment().await.unwrap();
            }
            // Direct writes and flushed ones, alone and behind small ones.
            let (name, header) = (name(sequence), Bytes::from_static(b"header"));
            let direct = store.put_direct(name, header.clone(), payload(sequence));
            if sequence % 2 == 0 || !direct.await.unwrap() {
                let receipt = store.put_blob(name, header, payload(sequence)).unwrap();
                receipt.durable().await.unwrap();
                env.sleep(Duration::from_millis(200)).await;
            }
        }
        settle(&env).await;
        check(&store).await;
        env.disk().sync_directory(EXTENTS).await.unwrap();
    });
    assert!(!files(&world, ".index").is_empty());
    world.power_cut();
    let env = eager(&world);
    world.run(async move {
        let (store, recovery) = open(&env).await;
        assert_eq!(
            (recovery.damaged_blobs, recovery.names_lost),
            (vec![], false)
        );
        check(&store).await;
    });
}

#[test]
fn a_store_below_the_threshold_writes_no_index() {
    let world = World::new(7);
    let env = plain(&world);
    world.run(async move {
        let (store, _) = open(&env).await;
        fill(&env, &store, 0..2000).await;
        settle(&env).await;
    });
    assert!(files(&world, ".extent").len() > 1);
    assert_eq!(files(&world, ".extent"), files(&world, ""));
}

#[test]
fn each_name_but_the_last_has_a_successor() {
    let mut last_of_writer = name(u64::MAX);
    last_of_writer.writer = WriterId(3);
    let next = successor(last_of_writer).unwrap();
    assert_eq!((next.writer, next.sequence.0), (WriterId(4), 0));
    assert_eq!(successor(name(4)).unwrap().sequence.0, 5);
    assert_eq!(successor(LAST_NAME), None);
}
