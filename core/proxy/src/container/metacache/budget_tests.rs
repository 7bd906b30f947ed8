//! The size of the metacache, its eviction, and the size of look-ups.

use hedgerow_env::{BlobName, ContainerId, MemoryShare, Random, Sequence, Tuning, WriterId};
use hedgerow_protocol::Digest;

use super::table::PAGE_BLOCKS;
use super::*;
use crate::container::Container;

const CONTAINER_BLOCKS: u32 = 1 << 21;

fn data(range: Range<u32>, number: u64) -> KnownExtent {
    let (writer, sequence) = (WriterId(number % 3), Sequence(number));
    KnownExtent {
        first_block: range.start,
        blocks: range.end - range.start,
        target: MapTarget::Data {
            blob: BlobName {
                container: ContainerId::default(),
                writer,
                sequence,
            },
            unit: 3,
            unit_offset_blocks: 1,
            digest: Digest(u128::from(number) << 60),
        },
        version: Some(Version {
            writer,
            sequence: Sequence(number / 2),
        }),
        missing: number.is_multiple_of(2).then(|| [StoreId(7)].into()),
    }
}

fn write(container: &Container, extent: KnownExtent) {
    container.with(|state| {
        let token = state.cache.begin_commit(extent.range());
        state.cache.end_commit(token, vec![extent]);
    });
}

/// Writes these pages in 4 KiB pieces.
fn fill(container: &Container, pages: Range<u32>) {
    for block in (pages.start * PAGE_BLOCKS..pages.end * PAGE_BLOCKS).step_by(8) {
        write(container, data(block..block + 8, block.into()));
    }
}

fn has_page(container: &Container, page: u32) -> bool {
    let range = page * PAGE_BLOCKS..page * PAGE_BLOCKS + 8;
    container.with(|state| state.cache.look_up(&range).is_some())
}

#[test]
fn the_default_holds_four_gibibytes_that_were_written_in_small_pieces() {
    let share = Tuning::default().share(MemoryShare::Metacache);
    // A 64th of both.
    let pool = CachePool::new(share / 64);
    let container = Container::pooled(ContainerId::default(), &pool);
    fill(&container, 0..64);
    assert_eq!(container.with(|state| state.cache.len()), 64 * 256);
    assert!(pool.used_bytes() < 64 * 256 * 64, "{}", pool.used_bytes());
    drop(container);
    assert_eq!(pool.used_bytes(), 0);
}

#[test]
fn an_idle_disk_gives_way_and_pages_that_are_read_stay() {
    let limit = 200_000;
    let pool = CachePool::new(limit as u64);
    let [idle, busy] = [(); 2].map(|()| Container::pooled(ContainerId::default(), &pool));
    fill(&idle, 0..10);
    assert!((0..10).all(|page| has_page(&idle, page)));
    for page in 0..60 {
        fill(&busy, page..page + 1);
        assert!(has_page(&busy, 0), "after page {page}");
        assert!(pool.used_bytes() <= limit);
    }
    assert!(idle.with(|state| state.cache.is_empty()));
    assert!(pool.used_bytes() > limit / 2);
}

#[test]
fn extents_come_back_as_they_went_in_also_across_pages() {
    let (pool, mut random) = (CachePool::new(1 << 30), Random::from_seed(1));
    let container = Container::pooled(ContainerId::default(), &pool);
    let blocks = 4 * PAGE_BLOCKS;
    let mut model: Vec<Option<KnownExtent>> = vec![None; blocks as usize];
    let mut any_range = |length_max: u32| {
        let start = u32::try_from(random.below(blocks.into())).unwrap();
        let length = u32::try_from(random.below(length_max.into())).unwrap();
        start..blocks.min(start + 1 + length)
    };
    for number in 0..1500 {
        let is_hole = number % 50 == 0;
        let mut extent = data(any_range(if is_hole { blocks } else { 120 }), number);
        if is_hole {
            (extent.target, extent.version) = (MapTarget::Hole, None);
        }
        for block in extent.range() {
            model[block as usize] = Some(extent.clip(&(block..block + 1)));
        }
        write(&container, extent);
        let range = any_range(200);
        let found = container.with(|state| state.cache.look_up(&range));
        let by_block = |one: KnownExtent| one.range().map(move |at| one.clip(&(at..at + 1)));
        let found = found.map(|found| Vec::from_iter(found.into_iter().flat_map(by_block)));
        let expected = range.map(|block| model[block as usize].clone());
        assert_eq!(found, expected.collect());
    }
    container.with(|state| state.cache.forget(&(0..blocks)));
    assert_eq!(pool.used_bytes(), 0);
}

/// The look-ups of a sequential read of a container in 4 KiB pieces.
fn sequential_look_ups(extent_blocks: usize) -> usize {
    let (mut ahead, mut at, mut count) = (ReadAhead::default(), 0, 0);
    while at < CONTAINER_BLOCKS {
        let wide = ahead.widen(&(at..at + 8), CONTAINER_BLOCKS, false);
        let rows = wide.len().div_ceil(extent_blocks);
        assert!(wide.start == at && wide.end <= CONTAINER_BLOCKS && rows <= 1024);
        (at, count) = (wide.end, count + 1);
        ahead.looked_up(wide, rows);
    }
    count
}

#[test]
fn look_ups_grow_for_sequential_reads_and_shrink_when_the_cache_is_full() {
    assert!(sequential_look_ups(128) < 70);
    assert!(sequential_look_ups(8) < 270);
    let random = |has_room| ReadAhead::default().widen(&(5000..5008), CONTAINER_BLOCKS, has_room);
    assert_eq!(random(true), 4096..6144);
    assert_eq!(random(false), 4992..5120);
    assert_eq!(ReadAhead::default().widen(&(8..16), 100, true), 0..100);
}
