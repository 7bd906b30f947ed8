//! The page cache: which reads see rot on the drive, and what brings pages in and drops them.

use std::sync::Arc;

use hedgerow_env::{File, OpenMode};
use hedgerow_sim::world::{Crash, DiskArea, DiskFaults, PPM, Survival};

use crate::check;
use crate::disk::{create, durable_ones, write};

/// The byte at `offset` as a cached read returns it, and as the drive has it.
async fn both(file: &Arc<dyn File>, offset: u64) -> [u8; 2] {
    let cached = file.read_at(offset, 1).await.expect("works");
    let stored = file.read_uncached(offset, 1).await.expect("works");
    [cached[0], stored[0]]
}

#[test]
fn a_cached_page_hides_rot_until_it_is_dropped() {
    check(1, |world| async move {
        let (a, env, file) = durable_ones(&world).await;
        assert!(world.rot_beneath_cache(a, "f", 10, 1));
        assert!(world.rot_beneath_cache(a, "f", 5_000, 1));
        assert_eq!(both(&file, 10).await, [1, 3]);

        let blocking = env.disk().open_blocking("f", OpenMode::Existing);
        let (blocking, mut cached, mut stored) = (blocking.expect("it exists"), [0], [0]);
        blocking.read_at(10, &mut cached).expect("works");
        blocking.read_uncached(10, &mut stored).expect("works");
        assert_eq!((cached, stored), ([1], [3]));

        file.evict(4_095, 1).await;
        assert_eq!(both(&file, 10).await, [3, 3]);
        assert_eq!(both(&file, 5_000).await, [1, 3], "another page");
        world.drop_caches(a, PPM);
        assert_eq!(both(&file, 5_000).await, [3, 3]);
    });
}

#[test]
fn the_cache_outlives_a_process_and_not_a_power_loss() {
    check(2, |world| async move {
        let (a, ..) = durable_ones(&world).await;
        assert!(world.rot_beneath_cache(a, "f", 10, 1));
        for (crash, expected) in [(Crash::KILL, [1, 3]), (Crash::POWER, [3, 3])] {
            world.crash(a, crash);
            let file = create(&world.restart(a), "f").await;
            assert_eq!(both(&file, 10).await, expected);
        }
    });
}

#[test]
fn direct_calls_cache_nothing_and_direct_writes_invalidate() {
    check(3, |world| async move {
        let (a, env, file) = durable_ones(&world).await;
        let cached_bytes = || world.cached_bytes(a, DiskArea::Everything);
        let direct = env.disk().open_direct("f", OpenMode::Existing).await;
        let direct = direct.expect("it exists");
        assert!(world.rot_beneath_cache(a, "f", 10, 1));
        assert_eq!(both(&direct, 10).await, [3, 3]);
        write(&direct, 0, 2, 4_096).await;
        assert_eq!(cached_bytes(), 4_096);
        assert_eq!(both(&direct, 10).await, [2, 2]);
        file.read_uncached(0, 8_192).await.expect("works");
        assert_eq!(cached_bytes(), 4_096);
        assert_eq!(both(&file, 10).await, [2, 2]);
        assert_eq!(cached_bytes(), 8_192);
    });
}

#[test]
fn a_dirty_page_is_written_back_whole_and_an_uncached_read_does_not_sync_it() {
    check(4, |world| async move {
        let (a, _, file) = durable_ones(&world).await;
        assert!(world.rot_beneath_cache(a, "f", 10, 1));
        write(&file, 100, 2, 1).await;
        world.drop_caches(a, PPM);
        assert_eq!(world.cached_bytes(a, DiskArea::Everything), 4_096);
        assert!(!world.rot_beneath_cache(a, "f", 20, 1));
        assert_eq!(both(&file, 10).await, [1, 1]);
        assert_eq!(both(&file, 100).await, [2, 2]);

        let faults = DiskFaults {
            survival: Some(Survival::Nothing),
            ..DiskFaults::default()
        };
        world.set_disk_faults(a, faults);
        world.crash(a, Crash::POWER);
        let file = create(&world.restart(a), "f").await;
        assert_eq!(both(&file, 10).await, [3, 3]);
        assert_eq!(both(&file, 100).await, [1, 1]);
    });
}
