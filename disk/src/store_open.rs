//! Opens a pool: superblock, journal, extents, and the index of what they hold.
//!
//! Invariants: the start count is raised above every session found and synced, with a nonce drawn
//! for this start, before anything else is written; what this returns is durable.
//! Does not: judge damage; it is reported to the owners.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, BoxFuture, DiskError, Env, NodeId, StoreId, event};
use tokio::sync::{Notify, mpsc};

use crate::admission::Admission;
use crate::codec::narrow;
use crate::direct::{self, Direct};
use crate::extent::{ByStream, Extents, Progress};
use crate::incarnation::Incarnation;
use crate::index::{DiskIndex, Garbage};
use crate::journal::{
    CopyForward, DamagedRange, Journal, JournalOpenError, JournalRecovery, Opening, Position,
    RecoveredRecord, StreamTag,
};
use crate::journal_place::witness::{self, Witness};
use crate::journal_place::{self, JournalPlace};
use crate::maintenance::{self, Worker};
use crate::replay::Replay;
use crate::room::Capacity;
use crate::store::{Inner, Store, StoreError};
use crate::store_config::{StoreConfig, copy_batch_bytes};
use crate::superblock::{Superblock, SuperblockContent};

/// What an open found.
#[derive(Debug, Default)]
pub struct Recovery {
    /// Control records of every stream, each in the journal's order. Some are superseded: their
    /// owner decides, and releases those.
    pub control: BTreeMap<StreamTag, Vec<RecoveredRecord>>,
    /// Acknowledged journal bytes that are lost. Records with a known header are named; when a
    /// range is not `complete`, any stream may have lost records in it.
    pub damaged: Vec<DamagedRange>,
    /// Blobs of which the only copy here is lost, by name. In a range that is not `complete` there
    /// may be more.
    pub damaged_blobs: Vec<BlobName>,
    /// There were more such blobs, whose names are not known: whoever has a list of what should be
    /// here compares it.
    pub names_lost: bool,
    /// How many blobs there are.
    pub blobs: usize,
    /// The start count of this start.
    pub session: u64,
    /// The journal position at which this start begins.
    pub began_at: Position,
    /// Whether the pool was blank.
    pub created: bool,
}

impl Store {
    /// Opens the pool in `directory`, or creates it when there is none.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub async fn open(
        env: &Env,
        directory: &str,
        config: StoreConfig,
    ) -> Result<(Self, Recovery), StoreError> {
        Self::open_with(env, directory, config, &JournalPlace::Unchanged).await
    }

    /// As [`Store::open`], and moves the journal to `place` if it can.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub async fn open_with(
        env: &Env,
        directory: &str,
        config: StoreConfig,
        place: &JournalPlace,
    ) -> Result<(Self, Recovery), StoreError> {
        Self::open_with_boxed(env, directory, config, place).await
    }

    #[inline(never)]
    fn open_with_boxed<'a>(
        env: &'a Env,
        directory: &'a str,
        mut config: StoreConfig,
        place: &'a JournalPlace,
    ) -> BoxFuture<'a, Result<(Self, Recovery), StoreError>> {
        Box::pin(async move {
            config.journal.check().map_err(StoreError::Configuration)?;
            config.limit_memory(env.tuning());
            let superblock = open_superblock(env, directory, &config).await?;
            let content = superblock.content();
            config.fit(content.journal);
            let (opening, placed) =
                journal_place::open(env, directory, &config.journal, &superblock, place).await?;
            let (journal, found, session) = begin_journal(env, opening, &superblock).await?;
            let witness = Witness::begin(placed, &superblock, &journal).await?;
            let start_nonce = superblock.content().starts[&session];

            let noted = ByStream::decode(found.notes);
            let (extents, index, mut replay) =
                open_extents(env, directory, &config, (&superblock, &journal), noted).await?;
            let (blobs, control): (Vec<_>, Vec<_>) = found
                .records
                .into_iter()
                .partition(|found| found.record.stream == StreamTag::BLOBS);
            replay
                .journal_records(&index, blobs, &found.damaged)
                .await?;
            settle(env, &replay, (&journal, &extents, &index), noted).await?;
            let recovery = Recovery {
                damaged_blobs: replay.damaged_blobs(&index),
                names_lost: replay.names_lost || found.damaged.iter().any(|range| !range.complete),
                damaged: found.damaged,
                blobs: count_of(&index),
                session,
                began_at: found.began_at,
                created: !content.journal_born,
                control: by_stream(control),
            };

            let free_bytes = env.disk().free_bytes(directory).await?;
            let requests = journal.copy_forward_requests(StreamTag::BLOBS);
            let inner = Arc::new(Inner {
                capacity: Mutex::new(Capacity::of(config.capacity_bytes.unwrap_or(0))),
                admission: Admission::default(),
                copy_batch_bytes: copy_batch_bytes(env.tuning()).into(),
                scrubbed: Mutex::default(),
                env: env.clone(),
                directory: directory.to_owned(),
                superblock,
                journal,
                witness,
                extents,
                direct: Direct::default(),
                reuse: crate::reuse::Reuse::default(),
                index,
                worker: tokio::sync::Mutex::new(Worker::default()),
                work: Notify::new(),
                reclaim: Notify::new(),
                untold: Mutex::default(),
                to_tell: Notify::new(),
                doomed: Mutex::default(),
                doomed_bytes: 0.into(),
                tombstones: Arc::new(Mutex::new(replay.tombstones)),
                damage: Arc::default(),
                session,
                start_nonce,
                began_at: recovery.began_at,
                config,
            });
            inner.see_free(free_bytes);
            crate::scrub::load(&inner).await;
            report(&inner, &recovery);
            let store = Self::start(inner, requests, noted, replay.unchecked);
            Ok((store, recovery))
        })
    }

    fn start(
        inner: Arc<Inner>,
        requests: mpsc::Receiver<CopyForward>,
        noted: ByStream<Progress>,
        unchecked: Vec<u64>,
    ) -> Self {
        leave_life(&inner);
        let worker = maintenance::run(Arc::clone(&inner), requests, unchecked);
        let worker = inner.env.spawn("store", worker).abort_on_drop();
        let tasks = Arc::new([
            Some(worker),
            direct::start(&inner, noted),
            witness::start(&inner),
        ]);
        Self {
            inner,
            _tasks: tasks,
        }
    }

    /// What [`Recovery::names_lost`] told is seen to, durably: no later start tells it again.
    ///
    /// # Errors
    /// [`StoreError::Disk`]: later starts tell it again.
    pub async fn forget_lost_names(&self) -> Result<(), StoreError> {
        Ok(self.inner.extents.forget_lost_names().await?)
    }
}

/// Opens the extents, and indexes those that no run lists.
async fn open_extents(
    env: &Env,
    directory: &str,
    config: &StoreConfig,
    (superblock, journal): (&Superblock, &Journal),
    noted: ByStream<Progress>,
) -> Result<(Arc<Extents>, DiskIndex, Replay), DiskError> {
    let directory = format!("{directory}/extents");
    let (store, witness) = (superblock.store(), superblock.file());
    let config = config.extent.clone();
    let (extents, listing) =
        Extents::open(env, &directory, store, config, (noted, witness)).await?;
    if superblock.content().feature_level >= hedgerow_protocol::LEVEL_GRAINS.into() {
        extents.number_grains();
    }
    if superblock.content().feature_level >= hedgerow_protocol::LEVEL_READ_MANY.into() {
        extents.align_payloads();
    }
    (extents.load_dead_log(superblock.content().start_count)).await?;
    let extents = Arc::new(extents);
    let index = DiskIndex::new(env, Arc::clone(&extents), journal.clone());
    let replay = Replay::of_extents(env, &extents, &index, listing, noted).await?;
    extents.end_opening().await?;
    Ok((extents, index, replay))
}

/// Raises the start count above every session in the journal, and begins this session.
async fn begin_journal(
    env: &Env,
    opening: Opening,
    superblock: &Superblock,
) -> Result<(Journal, JournalRecovery, u64), StoreError> {
    let content = superblock.content();
    let session = content.start_count.max(opening.highest_session()) + 1;
    let nonce = env.random("store-start").bits();
    superblock
        .update(move |content| content.begin_start(session, nonce))
        .await?;
    let (journal, found) = opening.begin(session).await?;
    if content.feature_level >= hedgerow_protocol::LEVEL_SAFE_DEFAULTS.into() {
        // The pool may have a segment of any stream, though no frame has told of it.
        journal.carry_all_notes();
    }
    if !content.journal_born {
        superblock
            .update(|content| content.journal_born = true)
            .await?;
    }
    Ok((journal, found, session))
}

/// Gives up what no blob needs any more.
async fn settle(
    env: &Env,
    replay: &Replay,
    (journal, extents, index): (&Journal, &Extents, &DiskIndex),
    noted: ByStream<Progress>,
) -> Result<(), StoreError> {
    // Among runs, copies are found only later.
    if replay.has_copies || index.has_runs() {
        note_copies(journal, extents, noted).await?;
    }
    for (place, sizes) in &replay.trimmed {
        extents.take_trims(*place, sizes);
    }
    for place in &replay.garbage {
        match *place {
            Garbage::Journal(position) => journal.release(position),
            Garbage::Extent(place) => extents.kill(place),
        }
    }
    if replay.deletes_without_record {
        extents.sync_dead().await?;
    }
    if env.events().is_judged() {
        index.begin_audit().await?;
    }
    // The index stops the journal if it cannot be written.
    let stopped = journal.is_stopped().filter(|_| index.has_runs());
    stopped.map_or(Ok(()), |stopped| Err(stopped.into()))
}

fn count_of(index: &DiskIndex) -> usize {
    narrow(index.memtable().count())
}

fn by_stream(records: Vec<RecoveredRecord>) -> BTreeMap<StreamTag, Vec<RecoveredRecord>> {
    let mut streams: BTreeMap<StreamTag, Vec<RecoveredRecord>> = BTreeMap::new();
    for found in records {
        streams.entry(found.record.stream).or_default().push(found);
    }
    streams
}

impl From<JournalOpenError> for StoreError {
    fn from(error: JournalOpenError) -> Self {
        match error {
            JournalOpenError::Disk(error) => Self::Disk(error),
            JournalOpenError::Stopped(stopped) => Self::Stopped(stopped),
        }
    }
}

/// Lets whoever judges compare this life of the pool with the next one.
fn leave_life(inner: &Inner) {
    if inner.env.events().is_judged() {
        let durable = inner.journal.durable_end();
        let life = Incarnation::begin(
            &inner.superblock.content(),
            &inner.index.memtable,
            &inner.tombstones,
            &durable,
            &inner.damage,
        )
        .with_arriving(&inner.direct.arriving);
        inner.env.events().leave(Arc::new(life));
    }
}

fn report(inner: &Inner, recovery: &Recovery) {
    event!(
        inner.env,
        Info,
        "disk",
        "{}: session {} begins at {}, {} blobs",
        inner.directory,
        recovery.session,
        recovery.began_at,
        recovery.blobs
    );
    for range in &recovery.damaged {
        event!(
            inner.env,
            Error,
            "disk",
            "{}: journal {}..{} is damaged, {} records known there",
            inner.directory,
            range.start,
            range.end,
            range.records.len()
        );
    }
}

async fn open_superblock(
    env: &Env,
    directory: &str,
    config: &StoreConfig,
) -> Result<Superblock, StoreError> {
    let superblock = Superblock::open_or_create(env, directory, || {
        let mut random = env.random("store-identity");
        let store = StoreId(random.bits());
        SuperblockContent {
            store,
            node: config.node.unwrap_or_else(|| NodeId(random.bits())),
            cluster: None,
            pool: config.pool,
            is_system: config.is_system,
            start_count: 0,
            starts: BTreeMap::new(),
            rolled_back: false,
            journal_born: false,
            feature_level: 0,
            journal: config.journal.geometry(),
            peers: BTreeMap::new(),
            retired: BTreeSet::new(),
            values: BTreeMap::new(),
        }
    })
    .await?;
    let content = superblock.content();
    let expected_node = config.node.unwrap_or(content.node);
    // A data pool may take another's place in the node's list.
    let is_own = (content.node, content.pool == 0) == (expected_node, config.pool == 0);
    if !is_own && !active(Mutant::ForeignPoolServed) {
        return Err(StoreError::Foreign {
            directory: directory.to_owned(),
            found: format!("node {} pool {}", content.node, content.pool),
            expected: format!("node {expected_node} pool {}", config.pool),
        });
    }
    Ok(superblock)
}

/// A compaction was cut short: as there, what was copied may die when the journal tells of the copies.
async fn note_copies(
    journal: &Journal,
    extents: &Extents,
    noted: ByStream<Progress>,
) -> Result<(), StoreError> {
    let progress = extents.progress();
    if progress.is_beyond(noted) {
        journal.note(progress.encode());
        // The frame that is being built may have only the first note.
        journal.noted().await?;
        journal.noted().await?;
    }
    Ok(())
}
