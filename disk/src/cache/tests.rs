//! The cache on a disk with faults: restarts, bounds, scans, damage and devices that fail.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use hedgerow_env::{BlockingFile, File, OpenMode};

use super::*;
use crate::testing::{FaultDisk, World};

const SIZE: u64 = 512 << 10;
const VALUE_BYTES: usize = 4000;
/// About as many values as the cache has room for.
const FULL: u32 = 128;

fn key(number: u32) -> CacheKey {
    CacheKey::of(&[b"test", &number.to_le_bytes()])
}

fn value(number: u32) -> Vec<u8> {
    number.to_le_bytes().repeat(VALUE_BYTES / 4)
}

fn config(size_bytes: u64) -> CacheConfig {
    CacheConfig::new("test", "cache", 1, size_bytes, 1 << 20)
}

fn check<F>(story: impl FnOnce(Env, FaultDisk) -> F) -> World
where
    F: Future<Output = ()> + Send + 'static,
{
    let world = World::new(1);
    world.run(story(world.env(), world.disk().clone()));
    world
}

async fn started(env: &Env, config: CacheConfig) -> FlashCache {
    let cache = FlashCache::start(env, config);
    cache.flush().await;
    cache
}

/// Reads as a client does, and fills what is missing. Returns the hits.
async fn read(cache: &FlashCache, numbers: impl IntoIterator<Item = u32>) -> u32 {
    let mut hits = 0;
    for number in Vec::from_iter(numbers) {
        if let Some(found) = cache.get(key(number)).await {
            assert!(found == value(number), "value {number} is wrong");
            hits += 1;
        } else {
            cache.insert(key(number), &[&value(number)]);
            cache.flush().await;
        }
    }
    hits
}

fn problem(cache: &FlashCache) -> String {
    cache.status().problem.unwrap_or_default()
}

#[test]
fn a_value_is_read_from_the_queue_and_after_a_kill() {
    check(|env, _| async move {
        let cache = started(&env, config(SIZE)).await;
        assert!(cache.insert(key(0), &[b"one ", b"value"]));
        assert_eq!(cache.get(key(0)).await.unwrap(), "one value");
        assert!(cache.insert(key(0), &[b"ignored"]));
        assert_eq!(read(&cache, 1..40).await, 0);
        assert_eq!(cache.get(key(0)).await.unwrap(), "one value");
        assert!(cache.replace(key(0), &[b"another"]));
        env.sleep(Duration::from_secs(1)).await;
        drop(cache);

        let cache = started(&env, config(SIZE)).await;
        assert_eq!(read(&cache, 1..40).await, 39);
        assert_eq!(cache.get(key(0)).await.unwrap(), "another");
        cache.remove(key(0));
        assert!(!cache.contains(key(0)));
        assert_eq!(problem(&cache), "");
    });
}

#[test]
fn what_a_power_loss_tears_is_not_served() {
    for seed in 0..8 {
        let world = World::new(seed);
        for _ in 0..2 {
            let env = world.env();
            world.run(async move {
                let cache = started(&env, config(SIZE)).await;
                read(&cache, 0..30).await;
                assert_eq!(read(&cache, 0..30).await, 30);
                env.disk().sync_directory("cache").await.unwrap();
            });
            world.power_cut();
        }
    }
}

#[test]
fn the_files_keep_to_the_size_also_after_it_is_lowered() {
    check(|env, disk| async move {
        let cache = started(&env, config(SIZE)).await;
        let mut random = env.random("reads");
        for _ in 0..1500 {
            let number = u32::try_from(random.below((2 * FULL).into())).unwrap();
            read(&cache, [number]).await;
            assert!(disk.used() <= SIZE, "{} bytes", disk.used());
        }
        assert_eq!(cache.status().used_bytes, disk.used());
        assert!(disk.used() > SIZE / 2);
        cache.close().await;
        let _cache = started(&env, config(SIZE / 2)).await;
        assert!((1..=SIZE / 2).contains(&disk.used()));
    });
}

#[test]
fn memory_bounds_the_index_and_the_queue() {
    check(|env, disk| async move {
        let small = CacheConfig::new("test", "cache", 1, 1 << 30, 32 << 10);
        let cache = started(&env, small).await;
        assert!(cache.status().memory_bytes <= 32 << 10);
        let taken = (0..10).filter(|at| cache.insert(key(*at), &[&[0; 3000]]));
        assert_eq!(taken.count(), 2, "a quarter of the memory is queue");
        for number in 10..3000 {
            cache.insert(key(number), &[b"tiny"]);
            cache.flush().await;
        }
        assert!(disk.used() < 100 << 10, "no more than it can index");
        assert!((2900..3000).all(|number| cache.contains(key(number))));
    });
}

#[test]
fn a_scan_does_not_displace_what_is_read_again() {
    check(|env, _| async move {
        let (cache, hot) = (started(&env, config(SIZE)).await, 0..FULL / 2);
        // Hot and cold values share segments, so the hot ones have to be copied.
        let mixed = (0..FULL / 4).flat_map(|number| [number, 500 + number]);
        read(&cache, mixed.chain(FULL / 4..FULL / 2)).await;
        env.sleep(Duration::from_secs(2)).await;
        assert_eq!(read(&cache, hot.clone()).await, FULL / 2);
        // In small reads, each of which asks for the whole value.
        let scan = Vec::from_iter((1000..1000 + 6 * FULL).flat_map(|number| [number; 4]));
        read(&cache, scan).await;
        assert!(read(&cache, hot).await >= FULL / 2 - 4);
    });
}

#[test]
fn a_new_working_set_replaces_one_that_is_no_longer_read() {
    check(|env, _| async move {
        let cache = started(&env, config(SIZE)).await;
        for first in [0, 1000] {
            let mut hits = 0;
            for _ in 0..6 {
                env.sleep(Duration::from_secs(2)).await;
                hits = read(&cache, first..first + FULL / 2).await;
            }
            assert_eq!(hits, FULL / 2);
        }
    });
}

#[test]
fn damaged_records_and_entries_are_misses_and_are_reported() {
    let world = check(|env, disk| async move {
        let cache = started(&env, config(SIZE)).await;
        read(&cache, 0..10).await;
        let [data, index] = &disk.paths("cache/")[..] else {
            panic!("one segment");
        };
        disk.rot(data, 100, 1);
        disk.lose_page(data, 20_480);
        assert_eq!(read(&cache, 0..10).await, 7);
        assert_ne!(problem(&cache), "");
        env.sleep(Duration::from_secs(601)).await;
        assert_eq!(problem(&cache), "");
        cache.close().await;

        disk.rot(index, 32 + 7, 1);
        let cache = started(&env, config(SIZE)).await;
        assert!(problem(&cache).contains("damaged or truncated"));
        assert_eq!(read(&cache, 0..10).await, 9);
    });
    let logged = world.events().join("\n");
    assert!(logged.contains("the cache is degraded"), "{logged}");
}

#[test]
fn a_full_file_system_shrinks_the_cache() {
    check(|env, disk| async move {
        disk.limit(SIZE / 4 * 3);
        let cache = started(&env, config(SIZE)).await;
        read(&cache, 0..2 * FULL).await;
        assert!(problem(&cache).contains("has room for 384 KiB of its 512 KiB"));
        assert_eq!(read(&cache, 2 * FULL - 20..2 * FULL).await, 20);
        disk.limit(SIZE / 8);
        read(&cache, 1000..1000 + FULL).await;
        assert!(problem(&cache).contains("is full") && !cache.is_up());
        assert_eq!(disk.used(), 0, "its space is given back");
        disk.limit(u64::MAX);
        env.sleep(Duration::from_secs(2)).await;
        assert_eq!(read(&cache, [1, 1]).await, 1);
    });
}

#[test]
fn other_files_and_another_owners_cache_are_left_alone() {
    check(|env, disk| async move {
        let own = format!("cache/hedgerow-cache-1-{:032x}-00000000-new.data", 1);
        let others = [
            "cache/notes".into(),
            format!("{own}.old"),
            own.replace("-1-", "-2-"),
        ];
        for path in &others {
            env.disk().open(path, OpenMode::Create).await.unwrap();
        }
        let cache = started(&env, config(SIZE)).await;
        read(&cache, 0..3 * FULL).await;
        cache.close().await;
        let before = disk.paths("cache/");
        assert!(others.iter().all(|path| before.contains(path)));

        let mut foreign = config(SIZE / 4);
        foreign.owner = 2;
        let cache = started(&env, foreign).await;
        assert_eq!(read(&cache, 0..3 * FULL).await, 0);
        assert!(problem(&cache).contains("another cluster"));
        assert_eq!(disk.paths("cache/"), before);
    });
}

/// A disk or a file whose reads and writes never end while `hangs` is set.
struct Hanging<T>(T, Arc<AtomicBool>);

type Call<T> = BoxFuture<'static, Result<T, DiskError>>;

impl Disk for Hanging<FaultDisk> {
    fn open(&self, path: &str, mode: OpenMode) -> Call<Arc<dyn File>> {
        let (opening, hangs) = (self.0.open(path, mode), Arc::clone(&self.1));
        Box::pin(async move { Ok(Arc::new(Hanging(opening.await?, hangs)) as Arc<dyn File>) })
    }

    fn rename(&self, from: &str, to: &str) -> Call<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, path: &str) -> Call<()> {
        self.0.remove(path)
    }

    fn list(&self, directory: &str) -> Call<Vec<String>> {
        self.0.list(directory)
    }

    fn sync_directory(&self, directory: &str) -> Call<()> {
        self.0.sync_directory(directory)
    }

    fn free_bytes(&self, directory: &str) -> Call<u64> {
        self.0.free_bytes(directory)
    }

    fn open_blocking(
        &self,
        path: &str,
        mode: OpenMode,
    ) -> Result<Arc<dyn BlockingFile>, DiskError> {
        self.0.open_blocking(path, mode)
    }
}

impl File for Hanging<Arc<dyn File>> {
    fn read_at(&self, offset: u64, length: usize) -> Call<Bytes> {
        match self.1.load(SeqCst) {
            true => Box::pin(std::future::pending()),
            false => self.0.read_at(offset, length),
        }
    }

    fn read_uncached(&self, offset: u64, length: usize) -> Call<Bytes> {
        match self.1.load(SeqCst) {
            true => Box::pin(std::future::pending()),
            false => self.0.read_uncached(offset, length),
        }
    }

    fn write_at(&self, offset: u64, parts: Vec<Bytes>) -> Call<()> {
        match self.1.load(SeqCst) {
            true => Box::pin(std::future::pending()),
            false => self.0.write_at(offset, parts),
        }
    }

    fn sync(&self) -> Call<()> {
        self.0.sync()
    }

    fn resize(&self, length: u64) -> Call<()> {
        self.0.resize(length)
    }

    fn length(&self) -> Call<u64> {
        self.0.length()
    }
}

#[test]
fn a_device_that_hangs_holds_up_one_read_and_is_used_again_later() {
    check(|env, disk| async move {
        let hangs = Arc::new(AtomicBool::new(false));
        let disk = device(Arc::new(Hanging(disk, Arc::clone(&hangs))));
        let cache = FlashCache::start_on(&env, config(SIZE), disk);
        read(&cache, 0..10).await;
        hangs.store(true, SeqCst);
        let began = env.now();
        for number in 0..10 {
            assert_eq!(cache.get(key(number)).await, None);
        }
        assert_eq!(env.now().since(began), config(SIZE).read_timeout);
        assert!(cache.insert(key(10), &[&value(10)]));
        env.sleep(Duration::from_secs(3)).await;
        assert!(problem(&cache).contains("reads hung"));
        env.sleep(Duration::from_secs(13)).await;
        assert!(problem(&cache).contains("did not answer") && !cache.is_up());
        hangs.store(false, SeqCst);
        env.sleep(Duration::from_secs(60)).await;
        assert_eq!(read(&cache, 0..10).await, 10);
    });
}

#[test]
fn the_format_is_frozen() {
    check(|env, disk| async move {
        let cache = started(&env, config(SIZE)).await;
        cache.insert(
            CacheKey::unit(ClusterId(1), BlobName::default(), 2),
            &[b"abc"],
        );
        cache.close().await;
        let line = |path: &String| format!("{path} {}", hex::encode(disk.content(path)));
        let files: Vec<String> = disk.paths("cache/").iter().map(line).collect();
        assert_eq!(files.join("\n"), include_str!("golden.txt").trim_end());
    });
}
