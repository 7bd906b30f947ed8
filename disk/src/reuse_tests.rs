//! Stories of the streams: dead pages are reused and cold copies kept apart, through crashes and damage.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use hedgerow_env::{Env, LayerId, Random, Sequence, Tuning, WriterId};
use hedgerow_protocol::{
    BlobHeader, Digest, GrainMask, GrainSet, UnitRecord, Version, decode, encode,
};

use super::*;
use crate::journal::{Record, StreamTag};
use crate::store::tests::{config, name};
use crate::testing::World;
use crate::{Incarnation, ReadError, Recovery};

/// A blob has five units of one page, and then one of two.
const PAGES: usize = 7;
const ALL: u8 = (1 << PAGES) - 1;

/// The live pages of each blob that was acknowledged.
type Live = BTreeMap<u64, u8>;

fn payload(sequence: u64) -> Bytes {
    let mut bytes = vec![0; PAGES * PAGE_BYTES];
    Random::from_seed(sequence).fill(&mut bytes);
    bytes.into()
}

fn header(sequence: u64) -> BlobHeader {
    let unit = |first: usize| {
        let (absent, is_last) = (GrainMask::NONE, first == PAGES - 2);
        let bytes = if is_last { 8192 } else { 4096 };
        let mut unit = UnitRecord {
            logical_bytes: bytes,
            stored_bytes: bytes,
            encoding: [UnitEncoding::Plain, UnitEncoding::Grains { absent }][usize::from(is_last)],
            digest: Digest(0),
        };
        unit.digest = unit.digest_of(&payload(sequence)[first * PAGE_BYTES..][..bytes as usize]);
        unit
    };
    BlobHeader {
        name: name(sequence),
        layer: LayerId(1),
        first_block: 0,
        version: Version {
            writer: WriterId(3),
            sequence: Sequence(sequence),
        },
        units: (0..PAGES - 1).map(unit).collect(),
        key: 0,
        moved: Vec::new(),
    }
}

fn env_of(world: &World) -> Env {
    let mut tuning = Tuning::default();
    tuning.direct_blob_bytes = Some(8 << 10);
    world.env().with_tuning(tuning)
}

async fn open(env: &Env) -> (Store, Recovery) {
    let (store, recovery) = Store::open(env, "pool", config()).await.unwrap();
    store.use_streams(true);
    store.flush().await.unwrap();
    assert!(store.inner.extents.has_streams());
    (store, recovery)
}

/// Runs `story` on the opened pool, then cuts the power.
fn session<T, F>(world: &World, story: impl FnOnce(Store, Recovery) -> F + Send + 'static) -> T
where
    T: Send + 'static,
    F: Future<Output = T> + Send,
{
    let env = env_of(world);
    let outcome = world.run(async move {
        let (store, recovery) = open(&env).await;
        story(store, recovery).await
    });
    world.power_cut();
    outcome
}

async fn put(store: &Store, sequence: u64) {
    let stored = store.put_direct(name(sequence), encode(&header(sequence)), payload(sequence));
    assert_eq!(stored.await, Ok(true));
}

fn grains_of(pages: u8) -> GrainSet {
    let mut grains = GrainSet::default();
    for page in (0..7).filter(|page| pages >> page & 1 == 1) {
        grains.add(page.min(5), GrainMask::of(u32::from(page == 6)));
    }
    grains
}

async fn keep(store: &Store, sequence: u64, pages: u8) {
    match pages {
        0 => (store.delete_blob(name(sequence)).unwrap().durable().await).unwrap(),
        _ => (store.trim_blob(name(sequence), &grains_of(pages)).await).unwrap(),
    }
}

/// Requires these pages, under the digests that the blob was put with.
async fn check(store: &Store, sequence: u64, pages: u8) {
    let units = |encoded: &[u8]| {
        let header: BlobHeader = decode(encoded).unwrap();
        let range = |(at, bytes): (u64, u32)| narrow(at)..narrow(at) + bytes as usize;
        Vec::from_iter((0..6).map(|unit| range(header.unit_range(unit).unwrap())))
    };
    let read = store.read_ranges(name(sequence), &units).await;
    let (encoded, parts) = read.unwrap_or_else(|error| panic!("blob {sequence}: {error}"));
    let (found, put) = (decode::<BlobHeader>(&encoded).unwrap(), header(sequence));
    for (unit, needed) in grains_of(pages).units() {
        let (record, stored) = (found.units[usize::from(unit)], &parts[usize::from(unit)]);
        assert!(record.holds(needed), "blob {sequence} needs {pages:#b}");
        assert_eq!(
            record.digest_of(stored),
            put.units[usize::from(unit)].digest
        );
    }
}

/// A disk whose blocks are pages of blobs.
#[derive(Clone, Default)]
struct Blocks {
    live: Live,
    /// The blob and the page of each block.
    places: BTreeMap<u64, (u64, usize)>,
}

impl Blocks {
    /// The blob `sequence` has overwritten `blocks`. Returns what is left of the blobs that had them.
    fn wrote(&mut self, sequence: u64, blocks: impl Iterator<Item = u64>) -> Live {
        self.live.insert(sequence, ALL);
        let mut left = Live::new();
        for (page, block) in blocks.enumerate() {
            if let Some((former, page)) = self.places.insert(block, (sequence, page)) {
                let pages = self.live.get_mut(&former).unwrap();
                *pages &= !(1 << page);
                left.insert(former, *pages);
            }
        }
        self.live.retain(|_, pages| *pages != 0);
        left
    }

    async fn check(&self, store: &Store) {
        for (sequence, pages) in &self.live {
            check(store, *sequence, *pages).await;
        }
    }
}

/// Overwrites a small disk. A blob counts once it is acknowledged, and a page is dead before the store is told.
async fn churn(env: Env, first: u64, blocks: Arc<Mutex<Blocks>>) {
    let (store, _) = open(&env).await;
    let mut random = Random::from_seed(first);
    for sequence in first..first + 30 {
        if sequence % 3 == 0 {
            // Through the journal to the fresh stream, and from there to the cold one.
            let put = store.put_blob(name(sequence), encode(&header(sequence)), payload(sequence));
            put.unwrap().durable().await.unwrap();
        } else {
            put(&store, sequence).await;
        }
        let written = Vec::from_iter((0..PAGES).map(|_| random.below(60)));
        let left = blocks.lock().unwrap().wrote(sequence, written.into_iter());
        for (former, pages) in left {
            keep(&store, former, pages).await;
        }
        if sequence % 8 == 7 {
            store.flush().await.unwrap();
        }
    }
}

fn assert_undamaged(recovery: &Recovery, call: u64) {
    assert_eq!(recovery.damaged_blobs, [], "at call {call}");
    assert!(!recovery.names_lost, "at call {call}");
}

#[test]
fn a_crash_at_any_call_of_a_reuse_keeps_every_live_page_and_is_no_damage() {
    let mut kinds = [0; 2];
    for call in (0..).step_by(3) {
        let (world, blocks) = (World::new(call), Arc::<Mutex<Blocks>>::default());
        session(&world, |_, _| async {});
        world.disk().crash_in(call);
        let ended = world.run_or_crash(churn(env_of(&world), 0, Arc::clone(&blocks)));
        world.power_cut();
        let paths = world.disk().paths("pool/extents/");
        let count = |part: &str| paths.iter().filter(|path| path.contains(part)).count();
        kinds[0] += usize::from(count(".cold.") > 0);
        kinds[1] += usize::from(count("-20.extent") > count("-20.pages"));
        // The recovery is cut short too, and so is what follows it.
        world.disk().crash_in(call % 97);
        world.run_or_crash(churn(env_of(&world), 100, Arc::clone(&blocks)));
        world.power_cut();
        let blocks = blocks.lock().unwrap().clone();
        session(&world, move |store, recovery| async move {
            assert_undamaged(&recovery, call);
            blocks.check(&store).await;
            assert_eq!(store.scrub(u64::MAX).await.unwrap().bad, []);
        });
        let lives = world.take_left().into_iter();
        let lives: Vec<Arc<Incarnation>> = lives.filter_map(|it| it.downcast().ok()).collect();
        for pair in lives.windows(2) {
            assert_eq!(pair[0].broken_by(&pair[1], |_| false), None, "{call}");
        }
        if ended.is_some() {
            break;
        }
    }
    let [cold, shared] = kinds;
    assert!(cold > 0 && shared > 0, "{cold} and {shared} crashes");
}

/// Fills a page file with the blobs 0 to 3, of which the first three units die. Returns that file.
async fn half_dead_file(store: &Store) -> String {
    for sequence in 0..4 {
        put(store, sequence).await;
        keep(store, sequence, ALL & !0b111).await;
    }
    store.payload_place(name(0)).unwrap().0
}

#[test]
fn new_blobs_take_the_dead_pages_and_the_live_ones_stay_where_they_are() {
    session(&World::new(1), |store, _| async move {
        let file = half_dead_file(&store).await;
        let live = store.byte_place(name(1), 3 * wide(PAGE_BYTES));
        put(&store, 4).await;
        assert_eq!(store.payload_place(name(4)), Some((file, 0)));
        assert_eq!(store.payload_place(name(1)), live);
        assert_eq!(store.blob_length(name(1)), Some(4 * 4096));
        assert_eq!(store.space().live_bytes, (4 * 4 + 7) * 4096);
        let part = store.held_blob(name(4)).await.unwrap();
        let part = part.read_unverified(100..20_000).await;
        assert!(part == Some(payload(4).slice(100..20_000)));
        for sequence in 0..4 {
            check(&store, sequence, ALL & !0b111).await;
        }
    });
}

#[test]
fn the_cleaner_reads_the_scattered_pages_of_several_blobs_in_their_order() {
    session(&World::new(10), |store, _| async move {
        half_dead_file(&store).await;
        put(&store, 4).await;
        let (new, old) = (store.inner.entry(name(4)), store.inner.entry(name(1)));
        let (new, old) = (new.await.unwrap(), old.await.unwrap());
        let (segment, entries) = (
            new.location.place().unwrap().segment,
            [&*new.meta, &old.meta],
        );
        let read = store.inner.extents.read_scattered(segment, &entries).await;
        assert!(read.unwrap() == [payload(4), payload(1).slice(3 * PAGE_BYTES..)].concat());
    });
}

#[test]
fn no_page_is_reused_while_a_read_may_want_it() {
    session(&World::new(2), |store, _| async move {
        let file = half_dead_file(&store).await;
        let entry = store.inner.entry(name(0)).await.unwrap();
        let reading = store
            .inner
            .extents
            .pin(entry.location.place().unwrap().segment);
        put(&store, 4).await;
        assert_ne!(store.payload_place(name(4)).unwrap().0, file);
        drop(reading);
        put(&store, 5).await;
        assert_eq!(store.payload_place(name(5)), Some((file, 0)));
    });
}

#[test]
fn a_scrub_finds_rot_in_a_page_file_that_is_reused_during_its_pass() {
    let world = World::new(3);
    let disk = world.disk().clone();
    session(&world, |store, _| async move {
        half_dead_file(&store).await;
        let (path, at) = store.byte_place(name(3), 4 * wide(PAGE_BYTES)).unwrap();
        assert_eq!(store.scrub(1).await.unwrap().bad, []);
        disk.rot(&path, at, 1);
        put(&store, 4).await;
        assert_eq!(store.scrub(u64::MAX).await.unwrap().bad, [name(3)]);
    });
}

#[test]
fn a_damaged_blob_stays_marked_when_its_page_file_is_reused() {
    let world = World::new(4);
    let disk = world.disk().clone();
    session(&world, |store, _| async move {
        let file = half_dead_file(&store).await;
        let (path, at) = store.byte_place(name(3), 4 * wide(PAGE_BYTES)).unwrap();
        disk.rot(&path, at, 1);
        let damaged = Err(ReadError::Damaged(name(3)));
        assert_eq!(store.scrub_blob(name(3)).await, damaged);
        put(&store, 4).await;
        assert_eq!(store.payload_place(name(4)), Some((file, 0)));
        assert_eq!(store.damaged_blobs(), [name(3)]);
    });
}

#[test]
fn the_loss_of_the_last_entries_of_any_stream_is_noticed() {
    for ending in [".cold.extent", "-20.extent"] {
        let world = World::new(5);
        session(&world, |store, _| async move {
            half_dead_file(&store).await;
            put(&store, 4).await;
            let entry = store.inner.entry(name(4)).await.unwrap();
            let live = (entry.location, entry.location.place().unwrap(), entry.meta);
            assert!(cleaner::move_entry(&store.inner, live).await.unwrap());
            store.flush().await.unwrap();
        });
        let paths = world.disk().paths("pool/extents/");
        let path = paths.iter().rfind(|path| path.ends_with(ending)).unwrap();
        world.disk().overwrite(path, 20_480, &[0; 8192]);
        let names_lost = session(&world, |_, recovery| async move { recovery.names_lost });
        assert!(names_lost, "{ending}");
    }
}

/// Leaves the journal no room for a note.
async fn fill_journal(store: &Store) {
    let journal = &store.inner.journal;
    let record = || Record::new(StreamTag::HBLOCK, 0, Bytes::new());
    while let Ok(receipt) = journal.append(record()) {
        receipt.durable().await.unwrap();
    }
    while journal.noted().await.unwrap() {}
}

#[test]
fn damage_to_what_moved_beside_a_full_journal_is_not_taken_for_a_torn_write() {
    for is_copied in [false, true] {
        let world = World::new(8);
        let (path, at) = session(&world, move |store, _| async move {
            half_dead_file(&store).await;
            let entry = store.inner.entry(name(3)).await.unwrap();
            let segment = entry.location.place().unwrap().segment;
            fill_journal(&store).await;
            store.inner.extents.finish_if_open(segment).await.unwrap();
            match is_copied {
                true => cleaner::empty(&store.inner, segment).await.unwrap(),
                false => assert!(reuse(&store.inner, segment).await.unwrap()),
            }
            store.byte_place(name(3), 0).unwrap()
        });
        world.disk().rot(&path, at, 1);
        session(&world, move |store, _| async move {
            let read = store.scrub_blob(name(3)).await;
            assert_eq!(read, Err(ReadError::Damaged(name(3))), "{is_copied}");
        });
    }
}

#[test]
fn a_blob_gets_its_pages_before_an_idle_journal_would_write_a_mark() {
    session(&World::new(9), |store, _| async move {
        let file = half_dead_file(&store).await;
        store.inner.env.sleep(Duration::from_secs(1)).await;
        let start = store.inner.env.now();
        put(&store, 4).await;
        assert_eq!(store.payload_place(name(4)), Some((file, 0)));
        let waited = store.inner.env.now().since(start);
        assert!(waited < Duration::from_millis(100), "{waited:?}");
    });
}

fn assert_only_fresh(paths: &[String]) {
    let is_fresh = |path: &String| path.ends_with(".extent") && path.matches('.').count() == 1;
    assert!(paths.len() <= 1 && paths.iter().all(is_fresh), "{paths:?}");
}

#[test]
fn a_pool_that_is_emptied_keeps_no_page_file_and_no_cold_segment() {
    let world = World::new(6);
    let blocks = Arc::<Mutex<Blocks>>::default();
    world.run(churn(env_of(&world), 0, Arc::clone(&blocks)));
    world.power_cut();
    let disk = world.disk().clone();
    session(&world, |store, _| async move {
        put(&store, 50).await;
        for name in store.blobs(None, 1000) {
            keep(&store, name.sequence.0, 0).await;
        }
        store.flush().await.unwrap();
        assert_only_fresh(&disk.paths("pool/extents/"));
    });
    // A start removes the page files that a crash has brought back.
    let disk = world.disk().clone();
    session(&world, |_, _| async move {
        assert_only_fresh(&disk.paths("pool/extents/"));
    });
}

#[test]
fn a_pool_is_left_as_older_builds_read_it_until_its_owner_asks() {
    let world = World::new(7);
    let env = env_of(&world);
    world.run(async move {
        let (store, _) = Store::open(&env, "pool", config()).await.unwrap();
        store.enable_trims().await.unwrap();
        let file = half_dead_file(&store).await;
        store.flush().await.unwrap();
        assert!(file.ends_with("0001.extent"), "{file}");
        assert!(store.superblock().content().feature_level < LEVEL_SAFE_DEFAULTS.into());
    });
    world.power_cut();
    session(&world, |store, _| async move {
        put(&store, 4).await;
        assert!(store.payload_place(name(4)).unwrap().0.ends_with(".pages"));
        check(&store, 0, ALL & !0b111).await;
    });
}
