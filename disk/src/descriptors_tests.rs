//! A pool with few descriptors, or none for a while.

use futures_util::future::join;

use super::*;
use crate::Store;
use crate::sorted::{SortedConfig, SortedFile};
use crate::store::tests::{check, config, name, open, put};
use crate::testing::{ProcessDisk, World};

/// About 25 segments.
const BLOBS: u64 = 300;

async fn fill(env: &Env, store: &Store) {
    for sequence in 0..BLOBS {
        put(env, store, sequence, 0).await;
    }
    store.flush().await.unwrap();
}

async fn check_all(store: &Store) {
    for sequence in 0..BLOBS {
        check(store, sequence, 0).await;
    }
}

#[test]
fn open_files_do_not_grow_with_the_data_nor_during_a_start() {
    let world = World::new(1);
    for is_first_start in [true, false] {
        let (disk, env) = ProcessDisk::above(&world.env());
        world.run(async move {
            let (store, _) = open(&env).await;
            if is_first_start {
                fill(&env, &store).await;
            }
            check_all(&store).await;
            assert!(store.scrub(u64::MAX).await.unwrap().bad.is_empty());
        });
        assert!(world.disk().paths("pool/extents").len() > 20);
        // The superblock, 8 journal segments and 3 spares, 2 extent segments and one being opened.
        assert!(disk.most_open() <= 15, "{}", disk.most_open());
        world.power_cut();
    }
}

#[test]
fn a_pool_loses_nothing_when_every_open_fails_at_first() {
    let world = World::new(2);
    let (disk, env) = ProcessDisk::above(&world.env());
    disk.grant_one_in(3);
    world.run(async move {
        let (store, _) = open(&env).await;
        fill(&env, &store).await;
        check_all(&store).await;
        for sequence in (0..BLOBS).filter(|sequence| sequence % 4 != 0) {
            let receipt = store.delete_blob(name(sequence)).unwrap();
            receipt.durable().await.unwrap();
        }
        store.flush().await.unwrap();
    });
    world.power_cut();
    let (disk, env) = ProcessDisk::above(&world.env());
    disk.grant_one_in(3);
    world.run(async move {
        let (store, recovery) = open(&env).await;
        assert_eq!(crate::codec::wide(recovery.blobs), BLOBS / 4);
        assert!(recovery.damaged_blobs.is_empty() && !recovery.names_lost);
        for sequence in (0..BLOBS).step_by(4) {
            check(&store, sequence, 0).await;
        }
    });
}

#[test]
fn idle_segment_files_are_closed_when_descriptors_run_out() {
    let world = World::new(3);
    let (disk, env) = ProcessDisk::above(&world.env());
    disk.limit_descriptors(Some(18));
    world.run(async move {
        let mut config = config();
        config.extent.open_segments_max = 1000;
        let (store, _) = Store::open(&env, "pool", config).await.unwrap();
        fill(&env, &store).await;
        check_all(&store).await;
    });
    assert!(disk.refused() > 0);
}

#[test]
fn a_sorted_file_and_a_reserve_wait_for_descriptors() {
    let world = World::new(4);
    let (disk, env) = ProcessDisk::above(&world.env());
    disk.limit_descriptors(Some(0));
    world.run(async move {
        let reserve = crate::Reserve::new(&env, "pages/reserve".to_owned(), 4096);
        let opening = SortedFile::create(&env, "pages/state", SortedConfig::default());
        let relief = async {
            env.sleep(Duration::from_secs(30)).await;
            disk.limit_descriptors(None);
        };
        let ((opened, held), ()) = join(join(opening, reserve.hold()), relief).await;
        assert!(opened.is_ok() && held.is_ok());
    });
}
