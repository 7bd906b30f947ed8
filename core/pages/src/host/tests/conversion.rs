//! A state's conversion to sorted runs: beside commits, through crashes and on a full drive.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use hedgerow_disk::Reserve;
use hedgerow_disk::sorted::SortedFile;
use hedgerow_disk::testing::World;
use hedgerow_env::Env;

use super::states::{contents, open_as};
use super::world::Registers;
use crate::raft::state_files::{remove_btree, runs_path};
use crate::raft_types::{Batch, Entry, LogId};
use crate::state::{MemoryState, Pair};
use crate::store::btree::conversion::Progress;
use crate::store::runs::sorted_config;
use crate::store::state_store::StateStore;
use crate::{Machine as _, View as _};

/// The old state takes three steps to copy.
const ROWS: u64 = 150;
const PATH: &str = "pages/state";

/// Entries after the first [`ROWS`] overwrite or delete rows all over the keys.
fn batch(index: u64) -> String {
    let bytes = match index {
        ..=ROWS => 16_000,
        _ => index % 3 * 50,
    };
    let value = "v".repeat(bytes.try_into().unwrap());
    format!("{:05}={value}", index * 37 % ROWS)
}

fn model(last: u64) -> Vec<Pair> {
    let mut model = MemoryState::default();
    for index in 1..=last {
        (Registers.apply(&mut model, index, batch(index).as_bytes())).unwrap();
    }
    model.scan(&[0], &[0xff], usize::MAX).unwrap()
}

/// Applies `count` entries, and returns the index that is then durable.
fn advance(store: &StateStore, count: u64) -> Option<u64> {
    let entry = |index| Entry {
        log_id: LogId::new(1.into(), index),
        payload: openraft::EntryPayload::Normal(Batch(batch(index).into())),
    };
    let first = store.applied_index() + 1;
    let entries = Vec::from_iter((first..first + count).map(entry));
    store.apply(&entries, &Registers).ok()?;
    Some(store.make_durable().ok()?.index())
}

fn world_with_old_state(seed: u64) -> World {
    let world = World::new(seed);
    let env = world.env();
    world.run(async move { advance(&open_as(&env, false, 0).await.unwrap(), ROWS).unwrap() });
    world
}

/// Converts the state, with a commit after each step. `None` if the state has failed.
async fn convert(env: Env, durable: Arc<AtomicU64>) -> Option<Progress> {
    let store = open_as(&env, true, 0).await.ok()?;
    let commit = || advance(&store, 9).map(|index| durable.store(index, Ordering::Relaxed));
    let path = runs_path(PATH);
    let file = SortedFile::create(&env, &path, sorted_config(0)).await;
    store.begin_conversion(file.ok()?);
    let mut progress = Progress::Copying;
    while progress == Progress::Copying {
        progress = store.conversion_step().ok()?;
        commit()?;
    }
    if progress == Progress::Complete {
        let reserve = Reserve::new(&env, "pages/reserve".to_owned(), 0);
        progress = store.switch_to_runs(reserve).ok()?;
        commit()?;
    }
    if progress == Progress::Complete {
        remove_btree(&env, PATH).await.ok()?;
    }
    Some(progress)
}

/// Checks the rows after a restart. Returns whether they are in sorted runs.
fn check_after_restart(world: &World, durable: &AtomicU64) -> bool {
    world.power_cut();
    let env = world.env();
    let (in_runs, (applied, rows)) = world.run(async move {
        let store = open_as(&env, true, 0).await.unwrap();
        (store.runs().is_some(), contents(&store))
    });
    assert!(applied >= durable.load(Ordering::Relaxed));
    assert!(rows == model(applied), "the rows of entry {applied} differ");
    let files = world.disk().paths(PATH);
    let is_leftover = |path: &String| (*path == runs_path(PATH)) != in_runs;
    assert!(!files.iter().any(is_leftover), "{files:?}");
    in_runs
}

#[test]
fn a_crash_at_any_call_of_a_conversion_loses_no_commit() {
    let mut formats = [0; 2];
    for crash_at in 0.. {
        let (world, durable) = (
            world_with_old_state(crash_at),
            Arc::new(AtomicU64::new(ROWS)),
        );
        world.disk().crash_in(crash_at);
        let outcome = world.run_or_crash(convert(world.env(), Arc::clone(&durable)));
        let crashed = world.disk().is_crashed();
        formats[usize::from(check_after_restart(&world, &durable))] += 1;
        if !crashed {
            assert_eq!(outcome, Some(Some(Progress::Complete)));
            return assert!(formats[0] > 10 && formats[1] > 2, "{formats:?}");
        }
    }
}

#[test]
fn a_conversion_that_fills_the_drive_is_discarded_and_the_state_stays() {
    for room_kib in [16, 600, 1500] {
        let (world, durable) = (
            world_with_old_state(room_kib),
            Arc::new(AtomicU64::new(ROWS)),
        );
        world.disk().limit(world.disk().used() + (room_kib << 10));
        let outcome = world.run(convert(world.env(), Arc::clone(&durable)));
        assert_ne!(outcome, Some(Progress::Complete));
        assert!(!check_after_restart(&world, &durable));
        world.disk().limit(u64::MAX);
        let outcome = world.run(convert(world.env(), Arc::clone(&durable)));
        assert_eq!(outcome, Some(Progress::Complete));
        assert!(check_after_restart(&world, &durable));
    }
}
