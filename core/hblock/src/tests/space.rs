//! What a real store writes for a blob, and when its space returns.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_disk::testing::World;
use hedgerow_disk::{Store, StoreConfig};
use hedgerow_env::{Env, Generation, PlacementEpoch, Sequence, Tuning};
use hedgerow_protocol::{BlobHeader, LOG_INDEX, MovedRange, Version};

use crate::local::LocalStore;
use crate::member::Member;
use crate::testing::{blob, name};
use crate::verify::Verified;
use crate::{BlobStore, DiskStore, StoreFault};

/// Runs `story` on a pool of `capacity_bytes` that writes blobs of 16 KiB or more directly.
fn on_pool<F>(capacity_bytes: u64, story: impl FnOnce(Env, Store, DiskStore) -> F + Send + 'static)
where
    F: Future<Output = ()> + Send,
{
    let (world, mut tuning) = (World::new(1), Tuning::default());
    tuning.direct_blob_bytes = Some(16 << 10);
    let env = world.env().with_tuning(tuning);
    world.run(async move {
        let config = StoreConfig {
            capacity_bytes: Some(capacity_bytes),
            flush_interval: Duration::from_secs(10),
            ..StoreConfig::small()
        };
        let (store, mut recovery) = Store::open(&env, "pool", config).await.unwrap();
        let pool = DiskStore::new(&env, store.clone(), &mut recovery);
        story(env, store, pool).await;
    });
}

async fn store_for_proxy(local: &Arc<LocalStore>, (header, payload): (BlobHeader, Bytes)) {
    let blob = Verified {
        header,
        payload,
        grain_sums: Vec::new(),
        uses_reserve: false,
    };
    let storing = local.begin_store(blob, Generation(1), PlacementEpoch(1), None);
    local.finish_store(storing.unwrap()).await.unwrap();
}

#[test]
fn a_large_rewrite_bypasses_the_journal() {
    on_pool(64 << 20, |env, store, pool| async move {
        let local = LocalStore::new(env, Arc::new(pool), Member::default());
        let (mut header, payload) = blob(9, 64);
        header.moved.push(MovedRange {
            first_block: 0,
            blocks: 1,
            unit: 0,
            unit_offset_blocks: 0,
            version: Version {
                sequence: Sequence(1),
                ..header.version
            },
        });
        store_for_proxy(&local, (header, payload)).await;
        let usage = store.usage();
        assert_eq!((usage.live, usage.unflushed), (32 << 10, 0));
    });
}

#[test]
fn a_segment_is_freed_as_soon_as_its_last_blob_is_deleted() {
    on_pool(64 << 20, |env, store, pool| async move {
        for sequence in 1..=40 {
            let (header, payload) = blob(sequence, 64);
            let class = hedgerow_disk::WriteClass::Client;
            let put = pool.put_direct(class, header, payload, Vec::new());
            put.await.unwrap();
        }
        env.sleep(Duration::from_secs(1)).await;
        let before = store.usage().used;
        pool.delete((1..=32).map(name).collect()).await.unwrap();
        env.sleep(Duration::from_millis(100)).await;
        let freed = before - store.usage().used;
        assert!(freed >= 3 * (256 << 10), "{freed} bytes were freed");
    });
}

#[test]
fn a_write_log_grows_only_while_there_is_room_to_drain_it() {
    // The journal takes 2 MiB of it.
    on_pool(4000 << 10, |_, store, pool| async move {
        let mut logged = 0;
        let refusal = loop {
            let (mut header, payload) = blob(logged + 1, 8);
            header.name.container.index = LOG_INDEX;
            match pool.put(header, payload).await {
                Ok(()) => logged += 1,
                Err(refusal) => break refusal,
            }
        };
        assert_eq!(refusal, StoreFault::Full);
        assert!(logged > 50, "{logged} blobs were logged");
        let class = hedgerow_disk::WriteClass::Recovery;
        assert!(!store.is_full_for(class, logged * 4096));
    });
}
