//! A sorted file against a map in memory: through merges, crashes, damage and a full disk.

use std::collections::BTreeMap;

use hedgerow_env::Random;

use super::*;
use crate::testing::World;

const PATH: &str = "pages/runs";

type Model = BTreeMap<Vec<u8>, Vec<u8>>;
type Changes = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

fn config() -> SortedConfig {
    SortedConfig {
        table_bytes: 4 << 10,
        cache_bytes: 16 << 10,
    }
}

fn key(number: usize) -> Vec<u8> {
    format!("key{number:05}").into_bytes()
}

/// Scattered writes and deletions, or one range that is filled or deleted.
fn draw(random: &mut Random) -> Changes {
    let (kind, first, count) = (random.index(5), random.index(3000), random.index(400));
    let change = |at| {
        let number = if kind < 2 {
            first + at
        } else {
            random.index(3000)
        };
        let mut value = vec![7; [0, 9, 40, 40, 40, 300][random.index(6)]];
        let half = value.len() / 2;
        random.fill(&mut value[..half]);
        let is_deleted = kind == 0 || kind > 1 && random.index(4) == 0;
        (key(number), (!is_deleted).then_some(value))
    };
    (0..count).map(change).collect()
}

fn apply(model: &mut Model, changes: &Changes) {
    for (key, value) in changes.clone() {
        match value {
            Some(value) => model.insert(key, value),
            None => model.remove(&key),
        };
    }
}

fn commit(file: &SortedFile, changes: &Changes, note: u8) -> Result<(), FileError> {
    let rows = changes.iter().map(|(key, it)| (&key[..], it.as_deref()));
    file.commit(rows, vec![note])
}

fn settle(file: &SortedFile) -> Result<(), FileError> {
    while file.merge_step()? || file.shrink_step(false)? {}
    Ok(())
}

fn contents(snapshot: &Snapshot) -> Result<Model, FileError> {
    snapshot.scan(&[], None, Direction::Ascending).collect()
}

fn compare(snapshot: &Snapshot, model: &Model, random: &mut Random) {
    for _ in 0..12 {
        let from = random.index(3400);
        let (from, to) = (key(from), key(from + random.index(600)));
        assert_eq!(snapshot.get(&from).unwrap().as_ref(), model.get(&from));
        let range = model.range(from.clone()..to.clone());
        let mut expected = Vec::from_iter(range.map(|(key, it)| (key.clone(), it.clone())));
        for direction in [Direction::Ascending, Direction::Descending] {
            let found = snapshot.scan(&from, Some(&to), direction).take(40);
            let found = Vec::from_iter(found.map(Result::unwrap));
            assert_eq!(found, expected[..expected.len().min(40)], "{direction:?}");
            expected.reverse();
        }
    }
}

async fn open(env: &Env) -> SortedFile {
    let opened = SortedFile::open(env, PATH, config()).await;
    opened.unwrap().expect("it has a root")
}

async fn create(env: &Env) -> SortedFile {
    let file = SortedFile::create(env, PATH, config()).await.unwrap();
    file.persist().unwrap();
    file
}

#[test]
fn a_sorted_file_and_its_snapshots_read_like_a_map() {
    for seed in 0..6 {
        let world = World::new(seed);
        let env = world.env();
        world.run(async move {
            let (mut random, mut file) = (Random::from_seed(seed), create(&env).await);
            let (mut model, mut kept) = (Model::new(), None);
            for _ in 0..80 {
                let changes = draw(&mut random);
                apply(&mut model, &changes);
                commit(&file, &changes, 0).unwrap();
                match random.index(10) {
                    0 => {
                        file.persist().unwrap();
                        (file, kept) = (open(&env).await, None);
                    }
                    1 => kept = Some((file.snapshot(), model.clone())),
                    2..=4 => settle(&file).unwrap(),
                    5..=7 => drop(file.merge_step().unwrap()),
                    _ => {}
                }
                compare(&file.snapshot(), &model, &mut random);
                if let Some((snapshot, model)) = &kept {
                    compare(snapshot, model, &mut random);
                }
            }
            assert_eq!(contents(&file.snapshot()), Ok(model));
        });
    }
}

/// The rows after the first `commits` of the workload of seed 1.
fn model_after(commits: u8) -> Model {
    let (mut random, mut model) = (Random::from_seed(1), Model::new());
    (0..commits).for_each(|_| apply(&mut model, &draw(&mut random)));
    model
}

/// Commits, merges, shrinks and loads. `durable` counts the commits that were persisted.
fn work(file: &SortedFile, durable: &Mutex<u8>) -> Result<(), FileError> {
    let mut random = Random::from_seed(1);
    for number in 1..=8 {
        let changes = draw(&mut random);
        if number == 6 {
            let mut load = file.bulk_load();
            (model_after(6).iter()).try_for_each(|(key, value)| load.add(key, value))?;
            file.replace(&load.snapshot()?, vec![number])?;
        } else {
            commit(file, &changes, number)?;
        }
        if number % 2 == 0 {
            file.persist()?;
            *locked(durable) = number;
        }
        settle(file)?;
    }
    Ok(())
}

/// Checks that the file has the rows of one commit, and returns its number.
fn surviving_commit(world: &World) -> u8 {
    let env = world.env();
    world.run(async move {
        let snapshot = open(&env).await.snapshot();
        let number = snapshot.note().first().copied().unwrap_or(0);
        assert_eq!(contents(&snapshot), Ok(model_after(number)));
        number
    })
}

#[test]
fn a_crash_at_any_call_leaves_the_rows_of_one_commit() {
    for crash_at in 0.. {
        let (world, durable) = (World::new(crash_at), Arc::new(Mutex::new(0)));
        let (env, disk, reported) = (world.env(), world.disk().clone(), Arc::clone(&durable));
        world.run_or_crash(async move {
            let file = create(&env).await;
            disk.crash_in(crash_at);
            work(&file, &reported).ok();
        });
        let has_crashed = world.disk().is_crashed();
        world.power_cut();
        assert!(surviving_commit(&world) >= *locked(&durable), "{crash_at}");
        if !has_crashed {
            return assert!(*locked(&durable) == 8 && crash_at > 100, "{crash_at}");
        }
    }
}

#[test]
fn a_full_disk_loses_no_commit() {
    for limit in [64 << 10, 128 << 10] {
        let (world, durable) = (World::new(limit), Arc::new(Mutex::new(0)));
        let (env, disk, reported) = (world.env(), world.disk().clone(), Arc::clone(&durable));
        let outcome = world.run(async move {
            let file = create(&env).await;
            disk.limit(limit);
            work(&file, &reported)
        });
        let is_full = matches!(outcome, Err(FileError::Disk(DiskError::NoSpace { .. })));
        assert!(
            is_full || limit > 64 << 10 && outcome.is_ok(),
            "{outcome:?}"
        );
        world.power_cut();
        assert!(surviving_commit(&world) >= *locked(&durable));
    }
}

#[test]
fn damage_to_any_page_is_harmless_or_reported() {
    let world = World::new(1);
    let env = world.env();
    world.run(async move { work(&create(&env).await, &Mutex::new(0)).unwrap() });
    let (intact, mut reported) = (world.disk().content(PATH), 0);
    for page in 0..intact.len() / 4096 {
        let (env, offset) = (world.env(), page as u64 * 4096);
        world.disk().rot(PATH, offset + 20, 1);
        let read = world.run(async move {
            let file = SortedFile::open(&env, PATH, config()).await?;
            contents(&file.expect("one root is left").snapshot())
        });
        match read {
            Ok(rows) => assert_eq!(rows, model_after(8), "page {page}"),
            Err(FileError::Damaged { .. }) if page > 1 => reported += 1,
            Err(error) => panic!("page {page}: {error}"),
        }
        world.disk().overwrite(PATH, 0, &intact);
    }
    assert!(reported > 3);
}

#[test]
fn a_scrub_mends_the_roots_and_reports_damaged_tables_that_nobody_reads() {
    let world = World::new(1);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let file = create(&env).await;
        work(&file, &Mutex::new(0)).unwrap();
        let scrub = || (0..100).try_for_each(|position| file.scrub_step(position).map(drop));
        disk.overwrite(PATH, 0, &[0; 8192]);
        assert_eq!(scrub(), Ok(()));
        assert_eq!(contents(&open(&env).await.snapshot()), Ok(model_after(8)));
        let table = Arc::clone(&file.snapshot().runs()[0][0]);
        disk.rot(PATH, u64::from(table.pages.extents[0].start) * 4096 + 20, 1);
        assert!(matches!(scrub(), Err(FileError::Damaged { .. })));
    });
}

#[test]
fn a_scrub_rewrites_tables_that_have_rotted_beneath_the_page_cache() {
    let world = World::new(1);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let file = create(&env).await;
        work(&file, &Mutex::new(0)).unwrap();
        file.persist().unwrap();
        let worst = || {
            let mut cursor = ScrubCursor::default();
            let steps = std::iter::from_fn(|| file.scrub_next(&mut cursor).unwrap());
            steps.map(|checked| checked.finding).max()
        };
        assert_eq!(worst(), Some(crate::Finding::Intact));
        for table in file.snapshot().runs().iter().flatten() {
            let offset = u64::from(table.pages.extents[0].start) * 4096;
            disk.rot_beneath_cache(PATH, offset + 2, 1);
        }
        assert_eq!(worst(), Some(crate::Finding::Rewritten));
        disk.drop_cache();
        assert_eq!(contents(&open(&env).await.snapshot()), Ok(model_after(8)));
    });
}

#[test]
fn the_file_shrinks_after_a_deletion_and_scans_do_not_pass_its_tombstones_twice() {
    let world = World::new(1);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let (file, mut random) = (create(&env).await, Random::from_seed(1));
        let row = |number| (key(number), Some(random.bits().to_le_bytes().repeat(8)));
        commit(&file, &(0..10_000).map(row).collect(), 0).unwrap();
        settle(&file).unwrap();
        file.persist().unwrap();
        let before = file.file_bytes();
        commit(&file, &(0..9500).map(|it| (key(it), None)).collect(), 0).unwrap();
        let snapshot = file.snapshot();
        let first = || snapshot.scan(&[], None, Direction::Ascending).next();
        assert_eq!(first().unwrap().unwrap().0, key(9500));
        // The second scan would meet this damage if it read the deleted rows again.
        let (oldest, intact) = (&snapshot.runs()[0], disk.content(PATH));
        let page = oldest[oldest.len() / 2].pages.extents[0].start;
        disk.rot(PATH, device::bytes_of(page), 1);
        assert_eq!(first().unwrap().unwrap().0, key(9500));
        disk.overwrite(PATH, 0, &intact);
        drop(snapshot);
        settle(&file).unwrap();
        assert_eq!(file.snapshot().estimated_rows(), 500);
        assert!(
            file.file_bytes() < before / 4,
            "{} of {before}",
            file.file_bytes()
        );
    });
}

#[test]
fn the_format_has_its_golden_bytes() {
    let world = World::new(1);
    let env = world.env();
    world.run(async move {
        let file = create(&env).await;
        let rows = [
            (key(1), Some(vec![0, 0, 5, 0])),
            (key(2), Some(vec![0, 0, 5, 6])),
        ];
        commit(&file, &rows.into(), 9).unwrap();
        file.persist().unwrap();
    });
    let bytes = world.disk().content(PATH);
    let block = b"\0\x08key00001\x0a\x04\x05\x07\x012\x0a\x08\x06\0\0\0\0\x01\0\0\0";
    assert_eq!(bytes[3 * 4096..][..block.len()], block[..]);
    assert_eq!(
        xxhash_rust::xxh3::xxh3_64(&bytes),
        10_664_983_207_639_166_710
    );
}
