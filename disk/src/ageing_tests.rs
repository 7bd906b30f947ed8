//! How much the cleaner copies in a full pool that is overwritten at random.

use bytes::Bytes;
use hedgerow_env::{LayerId, Random, Sequence, Tuning, WriterId};
use hedgerow_protocol::{
    BlobHeader, Digest, GRAIN_BYTES, GrainMask, GrainSet, UnitEncoding, UnitRecord, Version, encode,
};

use crate::store::tests::{config, name};
use crate::testing::World;
use crate::{Store, WriteClass};

/// Of a blob, each a unit.
const PAGES: u16 = 32;
const BLOB_BYTES: u64 = PAGES as u64 * GRAIN_BYTES as u64;
const POOL_BYTES: u64 = 52 << 20;

async fn put(store: &Store, sequence: u64) {
    let unit = UnitRecord {
        logical_bytes: GRAIN_BYTES,
        stored_bytes: GRAIN_BYTES,
        encoding: UnitEncoding::Plain,
        digest: Digest(1),
    };
    let header = encode(&BlobHeader {
        name: name(sequence),
        layer: LayerId(1),
        first_block: 0,
        version: Version {
            writer: WriterId(3),
            sequence: Sequence(sequence),
        },
        units: vec![unit; PAGES.into()],
        key: 0,
        moved: Vec::new(),
    });
    let payload = Bytes::from_static(&[7; PAGES as usize * GRAIN_BYTES as usize]);
    store.admit(WriteClass::Client, BLOB_BYTES).await.unwrap();
    let stored = store.put_direct(name(sequence), header, payload);
    assert_eq!(stored.await, Ok(true));
}

async fn keep(store: &Store, sequence: u64, pages: u32) {
    if pages == 0 {
        return drop(store.delete_blob(name(sequence)).unwrap());
    }
    let mut live = GrainSet::default();
    for unit in (0..PAGES).filter(|unit| pages >> unit & 1 == 1) {
        live.add(unit, GrainMask::ALL);
    }
    store.trim_blob(name(sequence), &live).await.unwrap();
}

/// Fills three quarters of a pool, and overwrites that `passes` times. Returns the pages that the cleaner has
/// copied for each hundred that were written in the last pass. `streams` is what the pool is asked to use from the
/// first overwrite on.
fn copies_in_hundred(streams: Option<bool>, is_skewed: bool, passes: u64) -> u64 {
    let (world, mut tuning, mut config) = (World::new(1), Tuning::default(), config());
    tuning.direct_blob_bytes = Some(GRAIN_BYTES);
    config.capacity_bytes = Some(POOL_BYTES);
    config.journal.segment_bytes = 512 << 10;
    config.extent.segment_bytes = 1 << 20;
    config.extent.page_files_enough = usize::MAX;
    let env = world.env().with_tuning(tuning);
    world.run(async move {
        let (store, _) = Store::open(&env, "pool", config).await.unwrap();
        store.enable_trims().await.unwrap();
        let blobs = store.space().available_bytes * 3 / 4 / BLOB_BYTES;
        let (mut live, mut places) = (Vec::new(), Vec::new());
        for sequence in 0..blobs {
            put(&store, sequence).await;
            live.push(u32::MAX);
            places.extend((0..PAGES).map(|page| (sequence, page)));
        }
        streams.inspect(|reuses_pages| store.use_streams(*reuses_pages));
        let (mut random, mut copied_before) = (Random::from_seed(2), 0);
        for sequence in blobs..blobs * (passes + 1) {
            if sequence == blobs * passes {
                copied_before = store.usage().copied;
            }
            put(&store, sequence).await;
            live.push(u32::MAX);
            for page in 0..PAGES {
                let share = if is_skewed && random.chance(9, 10) {
                    10
                } else {
                    1
                };
                let block = random.index(places.len() / share);
                let (former, page) = std::mem::replace(&mut places[block], (sequence, page));
                let pages = &mut live[usize::try_from(former).unwrap()];
                *pages &= !(1 << page);
                keep(&store, former, *pages).await;
            }
            assert!(store.usage().used <= POOL_BYTES);
        }
        assert_eq!(store.space().live_bytes, blobs * BLOB_BYTES);
        (store.usage().copied - copied_before) * 100 / (blobs * BLOB_BYTES)
    })
}

#[test]
fn an_older_pool_that_begins_to_reuse_pages_soon_copies_far_less() {
    let [cleaned, reused] = [false, true].map(|it| copies_in_hundred(Some(it), false, 4));
    assert!(4 * reused < cleaned, "{reused} against {cleaned}");
}

#[test]
fn under_skew_the_cold_stream_and_the_choice_by_age_save_two_copies_of_five() {
    let [before, now] = [None, Some(false)].map(|it| copies_in_hundred(it, true, 5));
    assert!(10 * now <= 6 * before, "{now} against {before}");
}
