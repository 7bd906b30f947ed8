//! Blobs lose their dead grains, and keep the others through flushes, cleaning and crashes.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use hedgerow_env::{Env, LayerId, Random, Sequence, WriterId};
use hedgerow_protocol::{Digest, GrainMask, UnitEncoding, Version};

use super::*;
use crate::store::tests::{config, name, open};
use crate::testing::World;
use crate::{StoreConfig, WriteClass};

const GRAINS: u32 = 7;
const ALL: u16 = (1 << GRAINS) - 1;
const GRAIN: usize = 4096;

/// The live grains of each blob that was acknowledged.
type Live = BTreeMap<u64, u16>;

fn payload(sequence: u64) -> Bytes {
    let mut bytes = vec![0; GRAINS as usize * GRAIN];
    Random::from_seed(sequence).fill(&mut bytes);
    bytes.into()
}

fn header(sequence: u64) -> BlobHeader {
    let (absent, bytes) = (GrainMask::NONE, GRAINS * 4096);
    let mut unit = UnitRecord {
        logical_bytes: bytes,
        stored_bytes: bytes,
        encoding: UnitEncoding::Grains { absent },
        digest: Digest(0),
    };
    unit.digest = unit.digest_of(&payload(sequence));
    BlobHeader {
        name: name(sequence),
        layer: LayerId(1),
        first_block: 0,
        version: Version {
            writer: WriterId(3),
            sequence: Sequence(sequence),
        },
        units: vec![unit],
        key: 0,
        moved: Vec::new(),
    }
}

/// False if live data leaves it no room.
async fn put(env: &Env, store: &Store, sequence: u64) -> bool {
    let (header, payload) = (encode(&header(sequence)), payload(sequence));
    loop {
        match store.admit(WriteClass::Client, payload.len() as u64).await {
            Err(StoreError::Full) => return false,
            admitted => admitted.unwrap(),
        }
        match store.put_blob(name(sequence), header.clone(), payload.clone()) {
            Ok(receipt) => return receipt.durable().await.is_ok(),
            Err(StoreError::Busy | StoreError::Full) => env.sleep(Duration::from_millis(5)).await,
            Err(error) => panic!("{error}"),
        }
    }
}

async fn keep(store: &Store, sequence: u64, grains: u16) {
    if grains == 0 {
        let deleted = store.delete_blob(name(sequence)).unwrap();
        return deleted.durable().await.unwrap();
    }
    let mut live = GrainSet::default();
    live.add(0, GrainMask(grains));
    store.trim_blob(name(sequence), &live).await.unwrap();
}

/// Requires the `grains`, and the blob's first digest. Returns the stored bytes.
async fn check(store: &Store, sequence: u64, grains: u16) -> usize {
    let whole = |encoded: &[u8]| {
        let header: BlobHeader = decode(encoded).unwrap();
        Vec::from_iter(std::iter::once(0..header.units[0].stored_bytes as usize))
    };
    let (encoded, parts) = store.read_ranges(name(sequence), &whole).await.unwrap();
    let (unit, expected) = (
        decode::<BlobHeader>(&encoded).unwrap().units[0],
        payload(sequence),
    );
    assert!(
        unit.holds(GrainMask(grains)),
        "blob {sequence} needs {grains:#b}: {unit:?}"
    );
    assert_eq!(unit.digest_of(&parts[0]), header(sequence).units[0].digest);
    for grain in unit.stored_grains() {
        let plain = unit.plain_range(grain.mask.0.trailing_zeros());
        assert!(parts[0][grain.bytes] == expected[plain], "blob {sequence}");
    }
    parts[0].len()
}

/// Takes one grain of a random blob out of `live`, and returns what is left of that blob.
fn overwrite_one(live: &mut Live, random: &mut Random) -> (u64, u16) {
    loop {
        let (sequence, grains) = live.iter().nth(random.index(live.len())).unwrap();
        let (sequence, left) = (*sequence, grains & !(1 << random.below(GRAINS.into())));
        if left != *grains {
            live.insert(sequence, left);
            live.retain(|_, grains| *grains != 0);
            return (sequence, left);
        }
    }
}

#[test]
fn dead_grains_are_dropped_by_the_flush_and_by_the_cleaner() {
    let world = World::new(1);
    let env = world.env();
    world.run(async move {
        let (store, _) = open(&env).await;
        store.enable_trims().await.unwrap();
        assert!(put(&env, &store, 1).await);
        keep(&store, 1, 0b0110_0110).await;
        store.flush().await.unwrap();
        assert_eq!(check(&store, 1, 0b0110_0110).await, 4 * GRAIN + 3 * 8);
        for sequence in 2..40 {
            assert!(put(&env, &store, sequence).await);
        }
        store.flush().await.unwrap();
        let before = store.usage();
        for sequence in 1..40 {
            keep(&store, sequence, 0b100).await;
        }
        assert!(store.space().live_bytes < 40 * GRAIN as u64);
        for _ in 0..20 {
            store.flush().await.unwrap();
        }
        assert!(store.usage().used < before.used - before.live / 2);
        assert_eq!(check(&store, 1, 0b100).await, GRAIN + 6 * 8);
    });
}

/// A recovery marks as lost what an outdated map refers to of these grains.
#[test]
fn a_unit_that_was_dropped_whole_counts_as_dead() {
    let world = World::new(1);
    let env = world.env();
    world.run(async move {
        let (store, _) = open(&env).await;
        store.enable_trims().await.unwrap();
        let mut twice = header(1);
        let (data, mut unit) = (payload(1).slice(..3 * GRAIN), twice.units[0]);
        (unit.logical_bytes, unit.stored_bytes) = (3 * GRAIN_BYTES, 3 * GRAIN_BYTES);
        unit.digest = unit.digest_of(&data);
        twice.units = vec![unit; 2];
        let put = store.put_blob(name(1), encode(&twice), data.repeat(2).into());
        put.unwrap().durable().await.unwrap();
        keep(&store, 1, 0b111).await;
        store.flush().await.unwrap();

        let found = store.header_and_dead_grains(name(1)).await;
        let (header, dead) = found.unwrap().unwrap();
        assert_eq!(header.units[1], UnitRecord::TRIMMED);
        assert_eq!(Vec::from_iter(dead.units()), [(1, GrainMask::ALL)]);
    });
}

#[test]
fn a_pool_that_is_four_fifths_live_is_overwritten_three_times_and_refuses_only_when_full() {
    let world = World::new(2);
    let env = world.env();
    world.run(async move {
        let mut config = StoreConfig {
            capacity_bytes: Some(16 << 20),
            ..config()
        };
        // A segment has 20 KiB of its own.
        config.extent.segment_bytes = 1 << 20;
        let (store, _) = Store::open(&env, "pool", config).await.unwrap();
        store.enable_trims().await.unwrap();
        let blobs = store.space().available_bytes * 4 / 5 / (u64::from(GRAINS) * 4096);
        let (mut live, mut random) = (Live::new(), Random::from_seed(2));
        for sequence in 1..=4 * blobs {
            assert!(put(&env, &store, sequence).await, "{:?}", store.space());
            live.insert(sequence, ALL);
            for _ in 0..GRAINS * u32::from(sequence > blobs) {
                let (sequence, left) = overwrite_one(&mut live, &mut random);
                keep(&store, sequence, left).await;
            }
            assert!(store.usage().used <= 16 << 20);
        }
        let mut more = 0;
        while put(&env, &store, 4 * blobs + more + 1).await {
            more += 1;
        }
        assert!(
            (blobs / 8..=blobs / 4).contains(&more),
            "{more} beside {blobs}"
        );
        for (sequence, grains) in live {
            check(&store, sequence, grains).await;
        }
    });
}

#[test]
fn the_trims_of_a_blob_whose_deletion_is_replayed_count_once() {
    let world = World::new(3);
    let env = world.env();
    let dead = world.run(async move {
        let (store, _) = open(&env).await;
        store.enable_trims().await.unwrap();
        for sequence in 1..9 {
            assert!(put(&env, &store, sequence).await);
        }
        store.flush().await.unwrap();
        keep(&store, 1, 1).await;
        store.flush().await.unwrap();
        keep(&store, 1, 0).await;
        store.usage().dead
    });
    world.power_cut();
    let env = world.env();
    world.run(async move {
        let found = open(&env).await.0.usage().dead;
        let blob = u64::from(GRAINS) * 4096;
        assert!(
            (blob..blob + 8192).contains(&found),
            "{found}, {dead} before"
        );
    });
}

#[test]
fn a_trim_during_a_copy_passes_to_the_same_grain() {
    let world = World::new(4);
    let env = world.env();
    world.run(async move {
        let (store, _) = open(&env).await;
        store.enable_trims().await.unwrap();
        assert!(put(&env, &store, 1).await);
        store.flush().await.unwrap();
        keep(&store, 1, ALL & !0b1).await;
        let inner = &store.inner;
        let entry = inner.index().get(name(1)).unwrap();
        let (moving, copy) = inner.begin_move(&entry.meta, entry.location, payload(1));
        let (places, appended) = inner
            .extents
            .append(crate::extent::Stream::Fresh, std::slice::from_ref(&copy))
            .await;
        appended.unwrap();
        keep(&store, 1, ALL & !0b101).await;
        inner.end_move(&mut inner.index(), &moving, copy.meta, places[0]);
        let dead = inner.extents.trimmed(places[0], 6);
        assert_eq!(dead, [false, true, false, false, false, false]);
    });
}

/// Puts blobs while another task lets their grains die.
async fn churn(env: Env, seed: u64, live: Arc<Mutex<Live>>) {
    let (store, _) = open(&env).await;
    store.enable_trims().await.unwrap();
    let writing = async {
        for step in 0..60 {
            let sequence = seed << 8 | step;
            assert!(put(&env, &store, sequence).await);
            live.lock().unwrap().insert(sequence, ALL);
            store.flush().await.unwrap();
        }
    };
    let trimming = async {
        let mut random = Random::from_seed(seed);
        loop {
            let next = Some(&mut *live.lock().unwrap())
                .filter(|live| live.len() > 12)
                .map(|live| overwrite_one(live, &mut random));
            if let Some((sequence, left)) = next {
                keep(&store, sequence, left).await;
            }
            env.sleep(Duration::from_micros(random.below(400))).await;
        }
    };
    futures_util::future::select(std::pin::pin!(writing), std::pin::pin!(trimming)).await;
}

#[test]
fn a_crash_at_any_call_keeps_every_live_grain() {
    for seed in 0..24 {
        let (world, live) = (World::new(seed), Arc::<Mutex<Live>>::default());
        for round in 0..3 {
            world.disk().crash_in((seed * 67 + round * 311) % 1500 + 60);
            world.run_or_crash(churn(world.env(), seed * 4 + round + 1, Arc::clone(&live)));
            world.power_cut();
            let (env, live) = (world.env(), live.lock().unwrap().clone());
            world.run(async move {
                let (store, recovery) = open(&env).await;
                assert!(recovery.damaged_blobs.is_empty(), "seed {seed}");
                for (sequence, grains) in live {
                    check(&store, sequence, grains).await;
                }
            });
            world.power_cut();
        }
    }
}
