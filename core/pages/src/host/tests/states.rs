//! The state: what a crash at any disk call leaves, and snapshots on their way in.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hedgerow_disk::testing::World;
use hedgerow_disk::{Store, StoreConfig};
use hedgerow_env::{Env, HaltReason, MemoryShare, Random, ReplicaNumber, Tuning};
use openraft::EntryPayload;
use openraft::storage::{
    IOFlushed, RaftLogReader as _, RaftLogStorage as _, RaftStateMachine as _,
};

use super::world::{Cluster, GROUP, Registers};
use crate::log::core::LogCore;
use crate::log::machine::{StateHandle, bytes_of};
use crate::log::storage::{Log, LogHandle, READ_BYTES_MAX};
use crate::raft::state_files::open_runs;
use crate::raft_types::{Batch, Entry, LogId, SnapshotMeta};
use crate::state::{MemoryState, Pair};
use crate::store::memory::Memory;
use crate::store::runs::sorted_config;
use crate::store::staging::{Staging, StagingError};
use crate::store::state_store::StateStore;
use crate::{Machine, StateError, Update, View};

const CACHE: usize = 64 << 10;

fn log_id(index: u64) -> LogId {
    LogId::new(1.into(), index)
}

/// Sets one of ten keys.
fn entry(index: u64) -> Entry {
    let batch = format!("key{}=value{index}", index % 10);
    Entry {
        log_id: log_id(index),
        payload: EntryPayload::Normal(Batch(Bytes::from(batch))),
    }
}

fn model(last: u64) -> Vec<Pair> {
    let mut model = BTreeMap::new();
    for index in 1..=last {
        model.insert(format!("key{}", index % 10), format!("value{index}"));
    }
    let bytes = |(key, value): (String, String)| (key.into_bytes(), value.into_bytes());
    model.into_iter().map(bytes).collect()
}

/// States with every row in memory, with none but those that changed, and with all until they are too many.
const ROWS_BYTES: [usize; 3] = [1 << 20, 0, 60];

async fn open(env: &Env) -> Result<StateStore, String> {
    open_with(env, ROWS_BYTES[0]).await
}

async fn open_with(env: &Env, rows_bytes_max: usize) -> Result<StateStore, String> {
    let file = open_runs(env, "pages/state", sorted_config(CACHE)).await;
    let file = file.map_err(|error| error.to_string())?;
    StateStore::open(env, file, rows_bytes_max).map_err(|error| error.to_string())
}

fn contents(store: &StateStore) -> (u64, Vec<Pair>) {
    let view = store.view().unwrap();
    let pairs = view.reading.scan(&[0], &[0xff], usize::MAX).unwrap();
    (view.applied.index(), pairs)
}

#[test]
fn a_crash_at_any_call_leaves_the_state_of_one_index_not_below_the_durable_one() {
    for rows_bytes_max in ROWS_BYTES {
        crash_at_any_call(rows_bytes_max);
    }
}

fn crash_at_any_call(rows_bytes_max: usize) {
    let mut crash_at = 0;
    loop {
        let world = World::new(crash_at);
        let env = world.env();
        // A replica is registered only once its state was made.
        world.run(async move { drop(open_with(&env, rows_bytes_max).await.unwrap()) });
        world.disk().crash_in(crash_at);
        let reported = Arc::new(Mutex::new(0_u64));
        let (env, durable) = (world.env(), Arc::clone(&reported));
        let finished = world.run_or_crash(async move {
            let Ok(store) = open_with(&env, rows_bytes_max).await else {
                return;
            };
            for index in 1..=60 {
                if store.apply(&[entry(index)], &Registers).is_err() {
                    return;
                }
                // Sending it commits it, without a sync.
                if index % 3 == 0 && store.view().is_err() {
                    return;
                }
                if index % 20 == 0 {
                    let Ok(applied) = store.make_durable() else {
                        return;
                    };
                    *durable.lock().unwrap() = applied.index();
                }
            }
        });
        let crashed = world.disk().is_crashed();
        world.power_cut();
        let env = world.env();
        let (applied, pairs) = world.run(async move {
            let store = open_with(&env, rows_bytes_max)
                .await
                .expect("it opens after any crash");
            assert_eq!(
                store.durable(),
                store.applied().log_id,
                "what was read is durable"
            );
            contents(&store)
        });
        let durable = *reported.lock().unwrap();
        assert!(
            applied >= durable,
            "crash at {crash_at}: {applied} of {durable} survive"
        );
        assert_eq!(pairs, model(applied), "crash at {crash_at}");
        if !crashed {
            assert_eq!((finished, durable), (Some(()), 60));
            return;
        }
        crash_at += 1;
    }
}

/// Fails at the second entry that it is given.
struct Breaks;

impl Machine for Breaks {
    fn apply(&self, state: &mut dyn Update, index: u64, batch: &[u8]) -> Result<Bytes, StateError> {
        let broken = || StateError::Stopped("broken".to_owned());
        let done = Registers.apply(state, index, batch)?;
        (index % 2 == 1).then_some(done).ok_or_else(broken)
    }

    fn check_level(&self, _state: &dyn View) -> Result<(), StateError> {
        Ok(())
    }
}

#[test]
fn a_state_that_failed_shows_nothing_older_than_it_had_shown() {
    let world = World::new(1);
    let env = world.env();
    world.run(async move {
        let store = open(&env).await.unwrap();
        store.apply(&[entry(1)], &Registers).unwrap();
        assert_eq!(contents(&store), (1, model(1)));
        store.apply(&[entry(2)], &Registers).unwrap();
        let broken = Err(StateError::Stopped("broken".to_owned()));
        let outcome = store.apply(&[entry(3), entry(4)], &Breaks);
        assert_eq!(outcome.map(drop), broken);
        // Entry 2 was answered and has gone from here: no view may say so.
        assert_eq!(store.view().map(drop), broken);
        assert_eq!(store.make_durable().map(drop), broken);
        assert_eq!(store.apply(&[entry(5)], &Registers).map(drop), broken);
        drop(store);
        // The log has it: nothing after the durable index is counted on.
        let store = open(&env).await.unwrap();
        assert!(store.applied_index() <= 2);
        assert_eq!(contents(&store).1, model(store.applied_index()));
    });
}

/// What `view` holds, asked in every way.
fn asked(view: &dyn View) -> Vec<Option<Pair>> {
    let keys: Vec<Vec<u8>> = (b'a'..=b'i').map(|key| vec![key]).collect();
    let mut found = Vec::new();
    for from in &keys {
        found.push(view.get(from).unwrap().map(|value| (from.clone(), value)));
        for to in &keys {
            found.push(view.last(from, to).unwrap());
            for limit in [1, 3, 100] {
                found.extend(view.scan(from, to, limit).unwrap().into_iter().map(Some));
                found.push(None);
            }
        }
    }
    found
}

/// Writes and deletes as its batch says: `a` sets that key, `A` deletes it.
struct Letters;

impl Machine for Letters {
    fn apply(&self, state: &mut dyn Update, index: u64, batch: &[u8]) -> Result<Bytes, StateError> {
        for letter in batch {
            match letter.is_ascii_lowercase() {
                true => state.put(&[*letter], &index.to_be_bytes())?,
                false => state.delete(&[letter.to_ascii_lowercase()])?,
            }
        }
        Ok(Bytes::new())
    }

    fn check_level(&self, _state: &dyn View) -> Result<(), StateError> {
        Ok(())
    }
}

#[test]
fn rows_in_memory_and_rows_of_the_table_are_seen_as_one_state() {
    for (seed, rows_bytes_max) in (0..60).zip(ROWS_BYTES.into_iter().cycle()) {
        let world = World::new(seed);
        let env = world.env();
        world.run(async move {
            let mut random = Random::from_seed(seed);
            let mut store = open_with(&env, rows_bytes_max).await.unwrap();
            let mut model = MemoryState::default();
            for index in 1..=40 {
                let letters = |_| b"abcdefghABCDEFGH"[random.index(16)];
                let batch: Vec<u8> = (0..3).map(letters).collect();
                Letters.apply(&mut model, index, &batch).unwrap();
                let entry = Entry {
                    log_id: log_id(index),
                    payload: EntryPayload::Normal(Batch(Bytes::from(batch))),
                };
                store.apply(&[entry], &Letters).unwrap();
                store.look(|view, at| {
                    assert_eq!(asked(view.unwrap()), asked(&model), "seed {seed} at {at}");
                });
                match random.index(8) {
                    0 => drop(store.make_durable().unwrap()),
                    1 => assert_eq!(asked(&store.view().unwrap().reading), asked(&model)),
                    2 => {
                        store.make_durable().unwrap();
                        drop(store);
                        store = open_with(&env, rows_bytes_max).await.unwrap();
                    }
                    _ => {}
                }
            }
        });
    }
}

fn batch_entry(index: u64, batch: Vec<u8>) -> Entry {
    Entry {
        log_id: log_id(index),
        payload: EntryPayload::Normal(Batch(Bytes::from(batch))),
    }
}

#[test]
fn entries_that_are_applied_during_commits_are_seen_and_kept() {
    for (seed, rows_bytes_max) in (0..).zip([1 << 20, 0, 40]) {
        let world = World::new(seed);
        let env = world.env();
        world.run(async move {
            let store = open_with(&env, rows_bytes_max).await.unwrap();
            let (mut random, mut model) = (Random::from_seed(seed), MemoryState::default());
            let mut index = 0;
            std::thread::scope(|scope| {
                let committer = scope.spawn(|| {
                    let mut commits = 0;
                    while commits < 20 {
                        let before = store.durable();
                        commits += u32::from(store.make_durable().unwrap().log_id != before);
                    }
                });
                while !committer.is_finished() {
                    index += 1;
                    let letters = |_| b"abcdefghABCDEFGH"[random.index(16)];
                    let batch: Vec<u8> = (0..3).map(letters).collect();
                    Letters.apply(&mut model, index, &batch).unwrap();
                    store
                        .apply_in_memory(&[batch_entry(index, batch)], &Letters)
                        .unwrap();
                    let all = |view: &dyn View| view.scan(b"a", b"z", 100).unwrap();
                    store.look(|view, _| assert_eq!(all(view.unwrap()), all(&model)));
                }
            });
            store.make_durable().unwrap();
            drop(store);
            let store = open_with(&env, rows_bytes_max).await.unwrap();
            assert_eq!(contents(&store), (index, model.0.into_iter().collect()));
        });
    }
}

#[test]
fn the_rows_of_all_states_of_a_node_stay_within_its_memory() {
    let world = World::new(1);
    let env = world.env();
    world.run(async move {
        let mut tuning = Tuning::default();
        tuning.memory_bytes = 16 << 20;
        let (memory, mut stores) = (Memory::new(&tuning), Vec::new());
        for number in 0..3 {
            let path = format!("pages/state{number}");
            let file = open_runs(&env, &path, sorted_config(CACHE)).await;
            let store = StateStore::open(&env, file.unwrap(), 1 << 20).unwrap();
            let store = Arc::new(store.within(memory.grant()).unwrap());
            store.grant().unwrap().register(&store);
            stores.push(store);
        }
        // Each state falls idle in turn, and the next needs its memory.
        for store in &stores {
            for index in 1..=3 {
                let entry = batch_entry(u64::from(index), vec![b'+', index]);
                store.apply(&[entry], &Thousand).unwrap();
                let total: usize = stores.iter().map(|store| store.rows_bytes()).sum();
                assert!(
                    total as u64 <= tuning.share(MemoryShare::Pages) / 4,
                    "{total}"
                );
            }
        }
        for store in &stores {
            assert_eq!(contents(store).1.len(), 3_000);
        }
    });
}

/// Sets a thousand rows, or deletes them.
struct Thousand;

impl Machine for Thousand {
    fn apply(&self, state: &mut dyn Update, _: u64, batch: &[u8]) -> Result<Bytes, StateError> {
        for number in 0..1_000_u32 {
            let key = [&batch[1..], &number.to_be_bytes()].concat();
            match batch[0] {
                b'+' => state.put(&key, b"row")?,
                _ => state.delete(&key)?,
            }
        }
        Ok(Bytes::new())
    }

    fn check_level(&self, _state: &dyn View) -> Result<(), StateError> {
        Ok(())
    }
}

#[test]
fn deleted_rows_do_not_pile_up_before_those_that_stand() {
    for rows_bytes_max in ROWS_BYTES {
        let world = World::new(1);
        let env = world.env();
        world.run(async move {
            let store = open_with(&env, rows_bytes_max).await.unwrap();
            let mut model = MemoryState::default();
            let (mut index, mut most) = (0, 0);
            for range in b'a'..=b'l' {
                for deed in *b"+-+-" {
                    index += 1;
                    let batch = Bytes::from(vec![deed, range]);
                    Thousand.apply(&mut model, index, &batch).unwrap();
                    let entry = Entry {
                        log_id: log_id(index),
                        payload: EntryPayload::Normal(Batch(batch)),
                    };
                    store.apply(&[entry], &Thousand).unwrap();
                    most = most.max(store.deleted_rows());
                }
                store.look(|view, _| assert_eq!(asked(view.unwrap()), asked(&model)));
            }
            assert!((3_000..5_000).contains(&most), "{most}");
            assert!(store.deleted_rows() < 4_500);
        });
    }
}

#[test]
fn more_deleted_rows_gather_where_no_scan_passes_them() {
    let world = World::new(1);
    let env = world.env();
    world.run(async move {
        let store = open_with(&env, 0).await.unwrap();
        let mut most = 0;
        for range in 1..=40 {
            let entry = batch_entry(u64::from(range), vec![b'-', range]);
            store.apply(&[entry], &Thousand).unwrap();
            most = most.max(store.deleted_rows());
        }
        assert_eq!(most, 16_000);
    });
}

fn chunk(range: std::ops::Range<u64>) -> Vec<Pair> {
    let pair = |number| (format!("k{number:03}").into_bytes(), b"new".to_vec());
    range.map(pair).collect()
}

fn key(number: u64) -> Vec<u8> {
    format!("k{number:03}").into_bytes()
}

#[test]
fn a_snapshot_is_resumed_sealed_and_replaces_the_state_at_once() {
    let world = World::new(1);
    let env = world.env();
    world.run(async move {
        let store = open_with(&env, ROWS_BYTES[0]).await.unwrap();
        store.apply(&[entry(1), entry(2)], &Registers).unwrap();
        let staging = Arc::new(Staging::default());
        let snapshot = log_id(50);

        assert_eq!(staging.begin(&store, snapshot), Ok(None));
        assert_eq!(
            staging.add(&store, snapshot, None, &chunk(0..5)),
            Ok(Some(key(4)))
        );
        // A chunk that came twice changes nothing; one after a gap is refused.
        assert_eq!(
            staging.add(&store, snapshot, None, &chunk(0..5)),
            Ok(Some(key(4)))
        );
        let gap = staging.add(&store, snapshot, Some(&key(6)), &chunk(7..9));
        assert_eq!(gap, Err(StagingError::OutOfStep));
        let unordered: Vec<Pair> = chunk(5..7).into_iter().rev().collect();
        let unordered = staging.add(&store, snapshot, Some(&key(4)), &unordered);
        assert_eq!(unordered, Err(StagingError::OutOfStep));
        // Resumed where it broke.
        assert_eq!(staging.begin(&store, snapshot), Ok(Some(key(4))));
        assert!(
            staging
                .add(&store, snapshot, Some(&key(4)), &chunk(5..9))
                .is_ok()
        );

        // Readers see nothing of it yet, and a wrong length is not taken.
        assert_eq!(contents(&store), (2, model(2)));
        assert_eq!(
            staging.seal(&store, snapshot, 10).err(),
            Some(StagingError::OutOfStep)
        );
        assert_eq!(staging.begin(&store, snapshot), Ok(None));
        assert!(staging.add(&store, snapshot, None, &chunk(0..9)).is_ok());
        let staged = staging.seal(&store, snapshot, 9).unwrap();
        assert_eq!(staging.begin(&store, log_id(60)), Err(StagingError::Busy));
        // An end that came twice: the first one is being installed.
        let again = staging.seal(&store, snapshot, 9).err();
        assert_eq!(again, Some(StagingError::Busy));

        let meta = SnapshotMeta {
            last_log_id: Some(snapshot),
            ..SnapshotMeta::default()
        };
        staged.install(&store, &meta, &Registers).unwrap();
        assert_eq!(contents(&store), (50, chunk(0..9)));
        assert_eq!(
            store.durable(),
            Some(snapshot),
            "durable before it is reported installed"
        );
        assert_eq!(
            staging.begin(&store, log_id(60)),
            Ok(None),
            "the place is free again"
        );
    });
}

#[test]
fn a_crash_during_a_transfer_leaves_the_old_state_or_the_new_one() {
    let mut crash_at = 0;
    loop {
        let world = World::new(crash_at);
        let env = world.env();
        world.run(async move {
            let store = open(&env).await.unwrap();
            store.apply(&[entry(1), entry(2)], &Registers).unwrap();
            store.make_durable().unwrap();
        });
        world.disk().crash_in(crash_at);
        let installed = Arc::new(Mutex::new(false));
        let (env, done) = (world.env(), Arc::clone(&installed));
        world.run_or_crash(async move {
            let Ok(store) = open(&env).await else { return };
            let staging = Arc::new(Staging::default());
            let snapshot = log_id(50);
            let Ok(_) = staging.begin(&store, snapshot) else {
                return;
            };
            let Ok(_) = staging.add(&store, snapshot, None, &chunk(0..40)) else {
                return;
            };
            let Ok(staged) = staging.seal(&store, snapshot, 40) else {
                return;
            };
            let meta = SnapshotMeta {
                last_log_id: Some(snapshot),
                ..SnapshotMeta::default()
            };
            *done.lock().unwrap() = staged.install(&store, &meta, &Registers).is_ok();
        });
        let crashed = world.disk().is_crashed();
        world.power_cut();
        let env = world.env();
        let found = world.run(async move { contents(&open(&env).await.expect("it opens")) });
        if *installed.lock().unwrap() {
            assert_eq!(found, (50, chunk(0..40)), "crash at {crash_at}");
        } else {
            let either = [(2, model(2)), (50, chunk(0..40))];
            assert!(either.contains(&found), "crash at {crash_at}: {found:?}");
        }
        if !crashed {
            assert!(*installed.lock().unwrap());
            return;
        }
        crash_at += 1;
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_of_a_state_that_the_device_fails_halts_the_node() {
    for syncs in [false, true] {
        let cluster = Cluster::blank(1, 1).await;
        let node = &cluster.nodes[0];
        let store = open(node.env()).await.unwrap();
        store.apply(&[entry(1)], &Registers).unwrap();
        let is_failed = if syncs {
            node.disk.fail_syncs(Some("pages/state"));
            store.make_durable().is_err()
        } else {
            node.disk.crash_in(0);
            // A view commits without a sync.
            store.view().is_err()
        };
        assert!(is_failed);
        let halted = node.halted();
        assert!(
            matches!(halted, Some(HaltReason::DiskFailed(_))),
            "{syncs}: {halted:?}"
        );
    }
}

/// openraft truncates a deposed leader's entries after the snapshot that replaces them has arrived.
#[test]
fn the_log_is_truncated_while_a_sealed_snapshot_waits() {
    let world = World::new(1);
    let env = world.env();
    world.run(async move {
        let (pool, _) = Store::open(&env, "pool", StoreConfig::small())
            .await
            .unwrap();
        let store = open(&env).await.unwrap();
        let state = StateHandle::new(env.clone(), GROUP, store, Arc::new(Registers));
        let (store, staging) = (Arc::clone(&state.store), Arc::clone(&state.staging));
        let (journal, core) = (pool.journal().clone(), LogCore::new(CACHE));
        let log = Log::start(&env, journal, GROUP, ReplicaNumber(1), core, Some(state), 0);
        let mut log = LogHandle(log);
        log.append((0..6).map(entry), IOFlushed::noop())
            .await
            .unwrap();

        let snapshot = LogId::new(2.into(), 3);
        staging.begin(&store, snapshot).unwrap();
        staging.add(&store, snapshot, None, &chunk(0..5)).unwrap();
        let _sealed = staging.seal(&store, snapshot, 5).unwrap();
        log.truncate_after(Some(log_id(1))).await.unwrap();
        let left = log.get_log_state().await.unwrap();
        assert_eq!(left.last_log_id, Some(log_id(1)));
    });
}

/// openraft collects a committed range, and then hands it to the state machine.
#[test]
fn a_long_replay_is_read_in_steps_and_applies_every_entry() {
    const VALUE_BYTES: usize = 8 << 10;
    let world = World::new(1);
    let env = world.env();
    world.run(async move {
        let mut config = StoreConfig::small();
        config.journal.segment_bytes = 1 << 20;
        let (pool, _) = Store::open(&env, "pool", config).await.unwrap();
        let store = open(&env).await.unwrap();
        let state = StateHandle::new(env.clone(), GROUP, store, Arc::new(Registers));
        let (journal, core) = (pool.journal().clone(), LogCore::new(CACHE));
        let log = Log::start(&env, journal, GROUP, ReplicaNumber(1), core, None, 0);
        let row = |index: u64| (format!("key{index:04}"), format!("{index:VALUE_BYTES$}"));
        let large = |index| {
            let (key, value) = row(index);
            Entry {
                log_id: log_id(index),
                payload: EntryPayload::Normal(Batch(format!("{key}={value}").into())),
            }
        };
        let committed = u64::try_from(3 * READ_BYTES_MAX / VALUE_BYTES).unwrap();
        let mut storage = LogHandle(Arc::clone(&log));
        let appending = storage.append((0..committed + 2).map(large), IOFlushed::noop());
        appending.await.unwrap();
        log.settled().await.unwrap();

        let range = storage.entries_stream(0..committed).await;
        let collected: Vec<Entry> = range.try_collect().await.unwrap();
        let held_bytes: usize = collected.iter().map(bytes_of).sum();
        assert!(held_bytes <= READ_BYTES_MAX + CACHE, "{held_bytes}");
        let entries = stream::iter(collected).map(|entry| Ok((entry, None)));
        state.applying(&log).apply(entries).await.unwrap();
        let rows = (0..committed).map(row);
        let rows = Vec::from_iter(rows.map(|(key, value)| (key.into_bytes(), value.into_bytes())));
        let found = state.blocking(contents).await;
        assert!(found == (committed - 1, rows), "applied up to {}", found.0);
    });
}
