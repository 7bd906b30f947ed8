//! Imports of databases that a small writer makes. `xtask e2e old-store` imports those of real releases.

use std::collections::BTreeMap;
use std::sync::Arc;

use hedgerow_disk::sorted::SortedFile;
use hedgerow_disk::testing::{VerifiedWriter, World};
use hedgerow_env::{ByteCount, OpenMode};
use redb::backends::InMemoryBackend;
use redb::{BackendError, Database, StorageBackend, TableDefinition};

use super::tree::{APPLIED, META, REDO, STATE};
use super::{Import, ImportError};
use crate::raft::host_config::HostError;
use crate::raft::state_files::open_runs;
use crate::raft_types::LogId;
use crate::state::{Pair, StateError, View as _};
use crate::store::runs::sorted_config;
use crate::store::state_store::{Applied, StateStore};

const PATH: &str = "pages/g1-r1.state";
const RUNS: &str = "pages/g1-r1.state.runs";

/// Bytes that can be read while redb has them open.
#[derive(Debug, Clone, Default)]
struct Shared(Arc<InMemoryBackend>);

impl StorageBackend for Shared {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.len()
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read(offset, out)
    }
    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.0.set_len(length)
    }
    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }
    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.0.write(offset, data)
    }
}

/// A state of an older release whose process is killed, so that redb has to repair it.
struct OldWriter {
    bytes: Shared,
    database: Database,
    file: VerifiedWriter,
    index: u64,
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// The applied index and the rows.
type Contents = (u64, Vec<Pair>);

fn key(number: u32) -> Vec<u8> {
    format!("key{number:05}").into_bytes()
}

impl OldWriter {
    /// Has the even keys from 2 to 200 at its checkpoint.
    fn new() -> Self {
        let bytes = Shared::default();
        let database = Database::builder().create_with_backend(bytes.clone());
        let mut writer = Self {
            bytes,
            database: database.unwrap(),
            file: VerifiedWriter::new(&[]),
            index: 0,
            rows: BTreeMap::new(),
        };
        writer.commit((1..=100).map(|number| 2 * number), &[]);
        writer.file = VerifiedWriter::new(&writer.image());
        writer
    }

    fn image(&self) -> Vec<u8> {
        let mut image = vec![0; usize::try_from(self.bytes.len().unwrap()).unwrap()];
        self.bytes.read(0, &mut image).unwrap();
        image
    }

    /// Sets `keys`, and stores each of `pieces` in `redo`: its keys, with whether they are set or deleted.
    fn commit(&mut self, keys: impl Iterator<Item = u32>, pieces: &[&[(u32, bool)]]) {
        self.index += 1;
        let (index, transaction) = (self.index, self.database.begin_write().unwrap());
        let value = |number: u32| format!("{index}:{number};").repeat(200).into_bytes();
        let insert = |table: TableDefinition<'_, &'static [u8], &'static [u8]>, row: &Pair| {
            let mut table = transaction.open_table(table).unwrap();
            table.insert(&row.0[..], &row.1[..]).unwrap();
        };
        for number in keys {
            insert(STATE, &(key(number), value(number)));
            self.rows.insert(key(number), value(number));
        }
        for (position, piece) in (0_u32..).zip(pieces) {
            let mut bytes = Vec::new();
            for (number, is_set) in piece.iter().copied() {
                let (key, value) = (key(number), is_set.then(|| value(number)));
                let length = |it: &Vec<u8>| u32::try_from(it.len()).unwrap();
                bytes.extend(length(&key).to_be_bytes());
                bytes.extend(value.as_ref().map_or(u32::MAX, length).to_be_bytes());
                bytes.extend(key.iter().chain(value.iter().flatten()));
                self.rows.remove(&key);
                self.rows.extend(value.map(|value| (key, value)));
            }
            insert(REDO, &(position.to_be_bytes().to_vec(), bytes));
        }
        let applied = Applied {
            log_id: Some(LogId::new(1.into(), index)),
            ..Applied::default()
        };
        insert(META, &(APPLIED.to_vec(), applied.encode()));
        let incoming = TableDefinition::new("incoming");
        insert(incoming, &(key(999), Vec::new()));
        transaction.commit().unwrap();
        let image = self.image();
        self.file.write(&image);
    }

    fn contents(&self) -> Contents {
        (self.index, self.rows.clone().into_iter().collect())
    }

    fn store(self, world: &World, path: &'static str) {
        let (env, file) = (world.env(), self.file);
        world.run(async move { file.store(&env, path).await.unwrap() });
    }
}

fn world_with_old_state(seed: u64) -> (World, Contents) {
    let (world, writer) = (World::new(seed), OldWriter::new());
    let contents = writer.contents();
    writer.store(&world, PATH);
    (world, contents)
}

/// `None` if the disk has crashed.
fn import(world: &World) -> Option<Result<(), ImportError>> {
    let env = world.env();
    world.run_or_crash(async move { Import::plan(&env, "pages").await?.run().await })
}

fn open(world: &World) -> Result<Contents, HostError> {
    let env = world.env();
    world.run(async move {
        let file = open_runs(&env, PATH, sorted_config(1 << 20)).await?;
        let view = StateStore::open(&env, file, 0)?.view()?;
        let rows = view.reading.scan(&[0], &[0xff], usize::MAX)?;
        Ok((view.applied.index(), rows))
    })
}

/// Imports, cuts the power, and finds only a sorted file with the `expected` contents.
#[track_caller]
fn check(world: &World, expected: &Contents) {
    assert_eq!(import(world), Some(Ok(())));
    world.power_cut();
    assert_eq!(world.disk().paths(PATH), [RUNS]);
    assert!(open(world).unwrap() == *expected, "the contents differ");
}

fn files(world: &World) -> Vec<(Vec<u8>, String)> {
    let paths = world.disk().paths("pages/").into_iter();
    Vec::from_iter(paths.map(|path| (world.disk().content(&path), path)))
}

#[test]
fn an_import_has_the_rows_of_the_last_sync() {
    let (world, mut writer) = (World::new(1), OldWriter::new());
    writer.commit(150..250, &[]);
    writer.file.sync();
    let synced = writer.contents();
    writer.commit(0..20, &[]);
    writer.store(&world, PATH);
    check(&world, &synced);
    let said = world.events().join("\n");
    assert!(said.contains("converted to sorted runs"), "{said}");
}

#[test]
fn an_import_finishes_a_commit_in_steps() {
    let (world, mut writer) = (World::new(1), OldWriter::new());
    let first = [(1, true), (2, false), (3, false), (4, true), (51, true)];
    writer.commit(0..1, &[&first, &[(52, false), (198, true), (300, true)]]);
    writer.file = VerifiedWriter::new(&writer.image());
    let expected = writer.contents();
    writer.store(&world, PATH);
    check(&world, &expected);
}

#[test]
fn a_crash_at_any_call_of_an_import_loses_no_row() {
    for crash_at in 0.. {
        let (world, expected) = world_with_old_state(crash_at);
        world.disk().crash_in(crash_at);
        import(&world);
        let has_crashed = world.disk().is_crashed();
        world.power_cut();
        check(&world, &expected);
        if !has_crashed {
            return assert!(crash_at > 10, "an import took {crash_at} calls");
        }
    }
}

/// Its copy counts from its first root on, and may have later commits than the old files by then.
#[test]
fn an_import_takes_over_a_conversion_that_was_under_way() {
    for has_root in [false, true] {
        let (world, old) = world_with_old_state(1);
        let env = world.env();
        world.run(async move {
            let file = SortedFile::create(&env, RUNS, sorted_config(0)).await;
            let (file, row) = (file.unwrap(), (&b"k"[..], Some(&b"newer"[..])));
            file.commit([row].into_iter(), Vec::new()).unwrap();
            if has_root {
                file.persist().unwrap();
            }
        });
        let newer = (0, vec![(b"k".to_vec(), b"newer".to_vec())]);
        check(&world, if has_root { &newer } else { &old });
    }
}

#[test]
fn a_state_that_was_only_just_created_is_imported_as_empty() {
    let world = World::new(1);
    let env = world.env();
    world.run(async move { drop(env.disk().open(PATH, OpenMode::Create).await.unwrap()) });
    check(&world, &(0, Vec::new()));
}

#[test]
fn without_room_for_all_states_none_is_changed_and_the_room_that_is_named_suffices() {
    let (world, expected) = world_with_old_state(1);
    OldWriter::new().store(&world, "pages/g2-r1.state");
    let (before, used) = (files(&world), world.disk().used());
    let free = used * 3 / 4;
    world.disk().limit(used + free);
    let refusal = import(&world).unwrap().unwrap_err();
    let ImportError::NoRoom { needed_bytes, .. } = &refusal else {
        panic!("{refusal}");
    };
    let sizes = format!(
        "{} free, {} needed",
        ByteCount(free),
        ByteCount(*needed_bytes)
    );
    let text = refusal.to_string();
    assert!(
        text.starts_with("pages: ") && text.contains(&sizes),
        "{text}"
    );
    assert!(files(&world) == before, "a file has changed");
    world.disk().limit(used + needed_bytes);
    check(&world, &expected);
}

#[test]
fn a_damaged_state_is_left_for_a_repair_and_the_others_are_imported() {
    for (file, offset) in [(PATH, 0), (PATH, 4096), ("pages/g1-r1.state.table1", 0)] {
        let (world, mut writer) = (World::new(1), OldWriter::new());
        writer.file.sync();
        writer.store(&world, PATH);
        world.disk().rot(file, offset, 1 << 30);
        let before = files(&world);
        OldWriter::new().store(&world, "pages/g2-r1.state");
        assert_eq!(import(&world), Some(Ok(())));
        let mut after = files(&world);
        assert_eq!(after.pop().unwrap().1, "pages/g2-r1.state.runs");
        assert!(after == before, "a damaged file has changed");
        let opened = open(&world);
        assert!(matches!(
            opened,
            Err(HostError::State(StateError::Damaged(_)))
        ));
    }
}

#[test]
fn one_wrong_read_costs_no_state() {
    let (world, expected) = world_with_old_state(1);
    world.disk().misread(PATH, 100, 1);
    check(&world, &expected);
}
