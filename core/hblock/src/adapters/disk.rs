//! A disk store behind the [`BlobStore`] port, with HBlock's control records in its journal.
//!
//! A control record is a key and a value; the newest of a key counts. Layout:
//! docs/format/hblock-records.md.
//!
//! Invariants: a record is released only when its successor is durable; records that hold back the
//! journal's oldest segment are copied forward; the order of one key's records is the order in
//! which they were put.
//! Does not: interpret records or blobs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hedgerow_disk::journal::{
    AppendError, Class, CopyForward, Journal, Position, Receipt, Record, RecoveredRecord, Stopped,
    StreamTag,
};
use hedgerow_disk::{
    ReadError, Recovery, Store, StoreError, StructureCursor, StructureReport, WriteClass,
};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{AbortOnDrop, BlobName, BoxFuture, DiskError, Env, StoreId, Timeslice};
use hedgerow_protocol::{BlobGrains, BlobHeader, GrainMask, LOG_INDEX, UnitRecord, decode, encode};

use super::ReadCache;
use super::control_keys::{decode_key, encode_key};
use crate::member::ContainerRecord;
use crate::ports::{BlobStore, ControlKey, ScrubStretch, StoreFault, StoreUsage};
use crate::pull::FeedRecord;

/// How long a blob waits for the flush to make room in the journal before it is *busy*: a client
/// that writes faster than the disks is slowed down, not sent away with all of its bytes.
const JOURNAL_ROOM_WAIT: Duration = Duration::from_millis(200);

/// How often an append waits for room in the journal's queue before it is *busy*.
const QUEUE_ATTEMPTS: usize = 8;

/// About how long it takes to trim a blob of 256 grains, and to delete one.
const TRIM_US: usize = 10;
const DELETION_US: usize = 4;

/// One disk store, with its recovered control records.
pub struct DiskStore {
    shared: Arc<Shared>,
    /// Copies that were found lost when the store was opened.
    lost: Vec<BlobName>,
    lost_records: bool,
    read_cache: Option<ReadCache>,
    _copier: AbortOnDrop,
    _settler: Option<AbortOnDrop>,
}

struct Shared {
    env: Env,
    store: Store,
    records: Mutex<Records>,
}

#[derive(Default)]
struct Records {
    newest: BTreeMap<ControlKey, (Position, Bytes)>,
    /// Superseded records, by the position of their successors.
    superseded: BTreeMap<Position, Position>,
}

impl DiskStore {
    /// The empty value of a superblock whose store deletes nothing: a recovery is not finished.
    pub const HELD_KEY: &[u8] = b"cluster.held";

    /// Resets the record of every container and feed, durably and in `recovery`: their epochs and
    /// positions are those of a cluster that was superseded.
    ///
    /// # Errors
    /// The journal has stopped.
    pub async fn forget_cluster(store: &Store, recovery: &mut Recovery) -> Result<(), StoreError> {
        let stream = recovery.control.entry(StreamTag::HBLOCK).or_default();
        let keyed = |it: &RecoveredRecord| {
            let key = decode_key(it.record.kind, &it.record.header)?;
            Some((key, it.record.payload.clone()))
        };
        let mut last = None;
        for (key, former) in BTreeMap::from_iter(stream.iter().filter_map(keyed)) {
            let payload = match key {
                ControlKey::Feed(group) => encode(&FeedRecord { group, handled: 0 }),
                ControlKey::DamagedLogs | ControlKey::Findings(_) => continue,
                ControlKey::Container(container) => encode(&ContainerRecord {
                    container,
                    ..ContainerRecord::default()
                }),
            };
            if payload == former {
                continue;
            }
            let (kind, header) = encode_key(key);
            let record = Record {
                stream: StreamTag::HBLOCK,
                kind,
                header,
                payload,
            };
            let receipt = store.journal().append_when_ready(record.clone()).await?;
            stream.push(RecoveredRecord {
                position: receipt.position(),
                record,
                class: Class::Control,
            });
            last = Some(receipt);
        }
        match last {
            Some(receipt) => Ok(receipt.durable().await?),
            None => Ok(()),
        }
    }

    /// Takes HBlock's part out of `recovery`.
    #[must_use]
    pub fn new(env: &Env, store: Store, recovery: &mut Recovery) -> Self {
        let mut records = Records::default();
        let mut released = Vec::new();
        let found = recovery.control.remove(&StreamTag::HBLOCK);
        for found in found.unwrap_or_default() {
            // A kind of a newer build is kept for it.
            let Some(key) = decode_key(found.record.kind, &found.record.header) else {
                continue;
            };
            let value = (found.position, found.record.payload);
            if let Some((older, _)) = records.newest.insert(key, value) {
                released.push(older);
            }
        }
        let mut copies = recovery
            .damaged
            .iter()
            .flat_map(|range| range.records.iter());
        let records_lost = copies.any(|copy| copy.stream == StreamTag::HBLOCK);
        let lost_records = records_lost || recovery.names_lost;
        let mut anew = Vec::new();
        if lost_records {
            // Some container's record, or blobs whose names are not known, may be lost: reading
            // every feed from its beginning brings back what the shards know.
            anew = records
                .newest
                .keys()
                .copied()
                .filter_map(feed_anew)
                .collect();
        }
        store.release_control(released);
        let requests = store.copy_forward_requests(StreamTag::HBLOCK);
        let shared = Arc::new(Shared {
            env: env.clone(),
            store,
            records: Mutex::new(records),
        });
        let mut appended = Vec::new();
        for (key, value) in anew {
            let receipt = shared.append(key, &value, None);
            if receipt.is_err() {
                shared.forget(key);
            }
            appended.push(receipt);
        }
        // Until then the damage is found again at every start.
        let settler = recovery.names_lost.then(|| {
            let settled = settle_lost_names(Arc::clone(&shared), appended);
            env.spawn("hblock-lost-names", settled).abort_on_drop()
        });
        let copier = env.spawn(
            "hblock-copy-forward",
            copy_forward(Arc::clone(&shared), requests),
        );
        Self {
            shared,
            lost: std::mem::take(&mut recovery.damaged_blobs),
            lost_records,
            read_cache: None,
            _copier: copier.abort_on_drop(),
            _settler: settler,
        }
    }

    /// Has clients' reads go through `cache`.
    #[must_use]
    pub fn with_read_cache(mut self, cache: ReadCache) -> Self {
        self.read_cache = Some(cache);
        self
    }

    fn read_through_cache(
        &self,
        name: BlobName,
        units: Vec<u16>,
        verifies: bool,
    ) -> BoxFuture<'static, Result<(Vec<UnitRecord>, Bytes), StoreFault>> {
        let store = self.shared.store.clone();
        let Some(cache) = self.read_cache.clone() else {
            return Box::pin(async move { read_from_pool(&store, name, &units, verifies).await });
        };
        Box::pin(async move {
            let from_pool = read_from_pool(&store, name, &units, verifies);
            cache.read(&store, name, &units, from_pool).await
        })
    }
}

/// Has the store forget that names were lost once it is durable that all feeds are read anew.
async fn settle_lost_names(
    shared: Arc<Shared>,
    appended: Vec<Result<Option<Receipt>, AppendError>>,
) {
    for receipt in appended {
        let Ok(receipt) = receipt else { return };
        if let Some(receipt) = receipt
            && receipt.durable().await.is_err()
        {
            return;
        }
    }
    // The next start finds the note again if it is still there.
    drop(shared.store.forget_lost_names().await);
}

impl Shared {
    fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock().expect("no panic under this lock")
    }

    fn forget(&self, key: ControlKey) {
        self.records().newest.remove(&key);
    }

    fn journal(&self) -> &Journal {
        self.store.journal()
    }

    /// Appends `value` as the newest record of `key`, unless `only_over` is no longer that.
    fn append(
        &self,
        key: ControlKey,
        value: &Bytes,
        only_over: Option<Position>,
    ) -> Result<Option<Receipt>, AppendError> {
        let (kind, header) = encode_key(key);
        // The lock is held over the append: the order of one key's records is its history.
        let mut records = self.records();
        let older = records.newest.get(&key).map(|(position, _)| *position);
        if only_over.is_some() && older != only_over {
            return Ok(None);
        }
        let receipt = self.journal().append(Record {
            stream: StreamTag::HBLOCK,
            kind,
            header,
            payload: value.clone(),
        })?;
        let position = receipt.position();
        records.newest.insert(key, (position, value.clone()));
        if let Some(older) = older {
            records.superseded.insert(position, older);
        }
        Ok(Some(receipt))
    }

    /// Frees the records whose successors are durable.
    fn release_superseded(&self) {
        let durable = self.journal().durable();
        let free: Vec<Position> = {
            let mut records = self.records();
            // A record that begins at the durable end is not durable yet.
            let later = records.superseded.split_off(&durable);
            let free = std::mem::replace(&mut records.superseded, later);
            free.into_values().collect()
        };
        self.store.release_control(free);
    }

    async fn put(
        &self,
        key: ControlKey,
        value: Bytes,
        only_over: Option<Position>,
    ) -> Result<(), StoreFault> {
        let mut attempts = 0;
        let receipt = loop {
            match self.append(key, &value, only_over) {
                Ok(Some(receipt)) => break receipt,
                Ok(None) => return Ok(()),
                Err(AppendError::Busy) if attempts < QUEUE_ATTEMPTS => {
                    attempts += 1;
                    self.store.ready().await;
                }
                Err(error) => return Err(fault(error.into())),
            }
        };
        receipt.durable().await.map_err(stopped)?;
        self.release_superseded();
        Ok(())
    }
}

/// Copies forward what holds back the journal's oldest segment.
async fn copy_forward(shared: Arc<Shared>, mut requests: tokio::sync::mpsc::Receiver<CopyForward>) {
    while let Some(request) = requests.recv().await {
        let mut newest = BTreeMap::new();
        for (key, (position, value)) in &shared.records().newest {
            newest.insert(*position, (*key, value.clone()));
        }
        for position in request.positions {
            match newest.remove(&position) {
                Some((key, value)) => {
                    // Full or stopped: the journal asks again, or is beyond asking.
                    let _copied = shared.put(key, value, Some(position)).await;
                }
                None => shared.release_superseded(),
            }
        }
    }
}

impl BlobStore for DiskStore {
    fn id(&self) -> StoreId {
        self.shared.store.id()
    }

    fn is_system(&self) -> bool {
        self.shared.store.superblock().content().is_system
    }

    fn is_held(&self) -> bool {
        self.shared.store.superblock().has_value(Self::HELD_KEY)
    }

    fn usage(&self) -> StoreUsage {
        let usage = self.shared.store.usage();
        StoreUsage {
            capacity_bytes: usage.capacity,
            used_bytes: usage.used,
            blobs: usage.blobs,
        }
    }

    fn space(&self) -> hedgerow_protocol::PoolSpace {
        self.shared.store.space()
    }

    fn stopped(&self) -> BoxFuture<'static, StoreFault> {
        let store = self.shared.store.clone();
        Box::pin(async move { stopped(store.stopped().await) })
    }

    fn header(&self, name: BlobName) -> Result<BlobHeader, StoreFault> {
        decode_header(name, self.shared.store.load_blocking(name))
    }

    fn read_header(&self, name: BlobName) -> BoxFuture<'static, Result<BlobHeader, StoreFault>> {
        let store = self.shared.store.clone();
        Box::pin(async move { header(&store, name).await })
    }

    fn is_durable(&self, name: BlobName) -> Option<bool> {
        self.shared.store.is_durable(name)
    }

    fn damaged(&self) -> Vec<BlobName> {
        let mut names = self.lost.clone();
        names.extend(self.shared.store.damaged_blobs());
        names
    }

    fn damage_met(&self) -> BoxFuture<'static, Vec<BlobName>> {
        let store = self.shared.store.clone();
        Box::pin(async move { Vec::from_iter(store.damage_met().await) })
    }

    fn has_lost_records(&self) -> bool {
        self.lost_records
    }

    fn may_lack_blobs(&self) -> bool {
        self.shared.store.journal_may_be_old()
    }

    fn note_compared(&self) {
        self.shared.store.trust_journal();
    }

    fn put(
        &self,
        header: BlobHeader,
        payload: Bytes,
    ) -> BoxFuture<'static, Result<(), StoreFault>> {
        self.put_as(WriteClass::Client, header, payload)
    }

    fn put_as(
        &self,
        class: WriteClass,
        header: BlobHeader,
        payload: Bytes,
    ) -> BoxFuture<'static, Result<(), StoreFault>> {
        Box::pin(put(self.shared.store.clone(), class, header, payload, None))
    }

    fn enable_trims(&self) -> BoxFuture<'static, Result<(), StoreFault>> {
        let store = self.shared.store.clone();
        Box::pin(async move { store.enable_trims().await.map_err(fault) })
    }

    fn enable_alignment(&self) -> BoxFuture<'static, Result<(), StoreFault>> {
        let store = self.shared.store.clone();
        Box::pin(async move { store.enable_alignment().await.map_err(fault) })
    }

    fn trim(&self, blobs: Vec<BlobGrains>) -> BoxFuture<'static, Result<(), StoreFault>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move {
            let (store, mut slice) = (&shared.store, Timeslice::new(&shared.env));
            for BlobGrains { blob, grains } in blobs {
                store.trim_blob(blob, &grains).await.map_err(unreadable)?;
                slice.spend(TRIM_US).await;
            }
            Ok(())
        })
    }

    fn put_direct(
        &self,
        class: WriteClass,
        header: BlobHeader,
        payload: Bytes,
        grain_sums: Vec<u64>,
    ) -> BoxFuture<'static, Result<(), StoreFault>> {
        let (store, direct) = (self.shared.store.clone(), Some(grain_sums));
        Box::pin(put(store, class, header, payload, direct))
    }

    fn read_units(
        &self,
        name: BlobName,
        units: Vec<u16>,
    ) -> BoxFuture<'static, Result<(Vec<UnitRecord>, Bytes), StoreFault>> {
        self.read_through_cache(name, units, true)
    }

    fn read_units_unverified(
        &self,
        name: BlobName,
        units: Vec<u16>,
    ) -> BoxFuture<'static, Result<(Vec<UnitRecord>, Bytes), StoreFault>> {
        self.read_through_cache(name, units, false)
    }

    fn read_grains(
        &self,
        name: BlobName,
        unit: u16,
        wanted: GrainMask,
    ) -> BoxFuture<'_, Option<(UnitRecord, Bytes)>> {
        // A read cache holds whole units, and is faster than its pool.
        let store = self.read_cache.is_none().then_some(&self.shared.store);
        Box::pin(async move { super::units::read_grains(store?, name, unit, wanted).await })
    }

    fn read_blob(
        &self,
        name: BlobName,
    ) -> BoxFuture<'static, Result<(BlobHeader, Bytes), StoreFault>> {
        let store = self.shared.store.clone();
        Box::pin(async move {
            let whole = |encoded: &[u8]| {
                let header = decode::<BlobHeader>(encoded).ok();
                let length = header.and_then(|one| usize::try_from(one.payload_bytes()).ok());
                Vec::from_iter(length.map(|length| 0..length))
            };
            let (encoded, mut parts) = store.read_ranges(name, &whole).await.map_err(read_fault)?;
            let header = decode_header(name, Ok(Some(encoded)))?;
            Ok((header, parts.pop().ok_or(StoreFault::Damaged)?))
        })
    }

    fn delete(&self, names: Vec<BlobName>) -> BoxFuture<'static, Result<(), StoreFault>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move {
            let (store, mut last) = (&shared.store, None);
            let mut slice = Timeslice::new(&shared.env);
            for name in names {
                slice.spend(DELETION_US).await;
                let mut attempts = 0;
                while store.load(name).await.map_err(unreadable)?.is_some() {
                    match store.delete_blob(name) {
                        Ok(receipt) => last = Some(receipt),
                        Err(StoreError::Busy) if attempts < QUEUE_ATTEMPTS => {
                            attempts += 1;
                            store.ready().await;
                        }
                        Err(error) => return Err(fault(error)),
                    }
                }
            }
            // Durability is of a prefix: the last receipt speaks for all.
            if let Some(receipt) = last {
                receipt.durable().await.map_err(stopped)?;
                store.reclaim();
            }
            Ok(())
        })
    }

    fn names(&self, after: Option<BlobName>, limit: usize) -> Vec<BlobName> {
        self.shared.store.blobs(after, limit)
    }

    fn list(
        &self,
        after: Option<BlobName>,
        limit: usize,
    ) -> BoxFuture<'static, Result<Vec<BlobName>, StoreFault>> {
        let store = self.shared.store.clone();
        Box::pin(async move { store.list(after, limit).await.map_err(unreadable) })
    }

    fn put_record(
        &self,
        key: ControlKey,
        value: Bytes,
    ) -> BoxFuture<'static, Result<(), StoreFault>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.put(key, value, None).await })
    }

    fn records(&self) -> BoxFuture<'static, Result<Vec<(ControlKey, Bytes)>, StoreFault>> {
        let records = self.shared.records();
        let all = records.newest.iter();
        let all: Vec<_> = all.map(|(key, (_, value))| (*key, value.clone())).collect();
        Box::pin(async move { Ok(all) })
    }

    fn scrub(&self, bytes: u64) -> BoxFuture<'static, Result<ScrubStretch, StoreFault>> {
        let store = self.shared.store.clone();
        Box::pin(async move {
            let report = store.scrub(bytes).await.map_err(fault)?;
            Ok(ScrubStretch {
                bytes: report.bytes,
                damaged: report.bad,
                finished: report.wrapped,
            })
        })
    }

    fn scrub_progress(&self) -> hedgerow_protocol::PeriodicScrub {
        self.shared.store.scrub_progress()
    }

    fn verify(&self, name: BlobName) -> BoxFuture<'static, Result<(), StoreFault>> {
        let store = self.shared.store.clone();
        Box::pin(async move { store.verify_blob(name).await.map_err(read_fault) })
    }

    fn scrub_blob(&self, name: BlobName) -> BoxFuture<'static, Result<(), StoreFault>> {
        let store = self.shared.store.clone();
        Box::pin(async move { store.scrub_blob(name).await.map_err(read_fault) })
    }

    fn scrub_structures(
        &self,
        from: StructureCursor,
        bytes: u64,
    ) -> BoxFuture<'static, Result<StructureReport, StoreFault>> {
        let store = self.shared.store.clone();
        Box::pin(async move { store.scrub_structures(from, bytes).await.map_err(fault) })
    }

    fn write_mark(&self) -> u64 {
        self.shared.journal().end().0
    }

    fn was_put_before(&self, name: BlobName, mark: u64) -> bool {
        self.shared.store.was_put_before(name, Position(mark))
    }

    fn is_backlogged(&self) -> bool {
        let journal = self.shared.journal().usage();
        journal.live_data_bytes > journal.capacity_bytes / 2
    }
}

/// With `direct`, which has what is known of its grains' checksums, the blob may bypass the journal.
async fn put(
    store: Store,
    class: WriteClass,
    header: BlobHeader,
    payload: Bytes,
    direct: Option<Vec<u64>>,
) -> Result<(), StoreFault> {
    let bytes = payload.len() as u64;
    let is_logged = class == WriteClass::Client && header.name.container.index == LOG_INDEX;
    if is_logged && !store.has_room_to_drain(bytes) {
        return Err(StoreFault::Full);
    }
    store.admit(class, bytes).await.map_err(fault)?;
    let encoded = encode(&header);
    if let Some(sums) = direct {
        let direct =
            store.put_direct_as(class, header.name, encoded.clone(), payload.clone(), &sums);
        if direct.await.map_err(fault)? {
            return Ok(());
        }
    }
    let mut attempts = 0;
    let mut waited = false;
    let receipt = loop {
        store.load(header.name).await.map_err(unreadable)?;
        match store.put_blob_as(class, header.name, encoded.clone(), payload.clone()) {
            Ok(receipt) => break receipt,
            // Only live data fills a pool. The flush empties a journal.
            Err(StoreError::Full) if store.is_full_for(class, bytes) => {
                return Err(StoreFault::Full);
            }
            Err(StoreError::Full) if waited => return Err(fault(StoreError::Busy)),
            Err(StoreError::Full) => {
                waited = true;
                store.journal_room(JOURNAL_ROOM_WAIT).await;
            }
            Err(StoreError::Busy) if attempts < QUEUE_ATTEMPTS => {
                attempts += 1;
                store.ready().await;
            }
            Err(error) => return Err(fault(error)),
        }
    };
    if active(Mutant::HeldBeforeSync) {
        return Ok(());
    }
    receipt.durable().await.map_err(stopped)
}

/// The record of a feed that is read from its beginning.
fn feed_anew(key: ControlKey) -> Option<(ControlKey, Bytes)> {
    let ControlKey::Feed(group) = key else {
        return None;
    };
    let record = FeedRecord { group, handled: 0 };
    Some((key, encode(&record)))
}

async fn header(store: &Store, name: BlobName) -> Result<BlobHeader, StoreFault> {
    decode_header(name, store.load(name).await)
}

/// An index that cannot be read now says nothing of the blob.
fn unreadable(error: DiskError) -> StoreFault {
    fault(error.into())
}

fn decode_header(
    name: BlobName,
    loaded: Result<Option<Bytes>, DiskError>,
) -> Result<BlobHeader, StoreFault> {
    let bytes = loaded.map_err(unreadable)?.ok_or(StoreFault::Missing)?;
    let header: BlobHeader = decode(&bytes).map_err(|_| StoreFault::Damaged)?;
    if header.name == name {
        Ok(header)
    } else {
        Err(StoreFault::Damaged)
    }
}

async fn read_from_pool(
    store: &Store,
    name: BlobName,
    units: &[u16],
    verifies: bool,
) -> Result<(Vec<UnitRecord>, Bytes), StoreFault> {
    if !verifies && let Some(read) = super::units::read_unverified(store, name, units).await {
        return Ok(read);
    }
    Box::pin(read_units(store, name, units)).await
}

/// The ranges of the payload that hold `units`, with neighbours joined; none if one is not there.
fn runs_of(header: &BlobHeader, units: &[u16]) -> Option<Vec<Range<usize>>> {
    let mut runs: Vec<Range<usize>> = Vec::new();
    for unit in units {
        let (offset, length) = header.unit_range(*unit)?;
        let plain_offset = u64::from(*unit) * u64::from(hedgerow_protocol::UNIT_BYTES_MAX);
        let is_planted = offset != plain_offset && active(Mutant::UnitOffsetIgnoresCompression);
        let start = usize::try_from(if is_planted { plain_offset } else { offset }).ok()?;
        match runs.last_mut() {
            _ if length == 0 => {}
            Some(run) if run.end == start => run.end += length as usize,
            _ => runs.push(start..start + length as usize),
        }
    }
    Some(runs)
}

/// Reads units in the order asked for.
async fn read_units(
    store: &Store,
    name: BlobName,
    units: &[u16],
) -> Result<(Vec<UnitRecord>, Bytes), StoreFault> {
    let choose = |encoded: &[u8]| {
        let header = decode::<BlobHeader>(encoded).ok();
        (header.and_then(|header| runs_of(&header, units))).unwrap_or_default()
    };
    let (encoded, mut parts) = store.read_ranges(name, &choose).await.map_err(read_fault)?;
    let header = decode_header(name, Ok(Some(encoded)))?;
    let record = |unit: &u16| header.units.get(usize::from(*unit)).copied();
    // A unit that the blob does not have: whoever asks means another blob.
    let records: Option<Vec<_>> = units.iter().map(record).collect();
    let records = records.ok_or(StoreFault::Missing)?;
    if parts.len() == 1 {
        return Ok((records, parts.remove(0)));
    }
    let mut payload = BytesMut::with_capacity(parts.iter().map(Bytes::len).sum());
    for part in &parts {
        payload.extend_from_slice(part);
    }
    Ok((records, payload.freeze()))
}

fn stopped(stopped: Stopped) -> StoreFault {
    if stopped.is_clean {
        return StoreFault::Closed;
    }
    StoreFault::Stopped {
        reason: stopped.reason,
    }
}

fn fault(error: StoreError) -> StoreFault {
    match error {
        StoreError::Stopped(reason) => stopped(reason),
        StoreError::Full => StoreFault::Full,
        error => StoreFault::Busy {
            reason: error.to_string(),
        },
    }
}

fn read_fault(error: ReadError) -> StoreFault {
    match error {
        ReadError::Missing(_) => StoreFault::Missing,
        // A sector that cannot be read is as bad as one that reads wrong; and a payload that is
        // shorter than its header says is not that blob's.
        ReadError::Damaged(_) | ReadError::OutOfRange { .. } | ReadError::Device(_) => {
            StoreFault::Damaged
        }
    }
}
