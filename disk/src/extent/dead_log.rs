//! The dead log: a copy of all dead maps of a large pool in one file, so that a start need not read
//! each segment.
//!
//! Invariants: a batch of maps is durable in the log before it is written to the segments, and is in
//! the segments before the next one is logged, so only the last batch can be ahead of them. A log counts
//! only if all of it is sound and the start before this one kept it; one that cannot be kept is removed.
//! Does not: replace the maps in the segments, which serve without it. Layout: `docs/format/extent.md`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{DiskError, File, Knob, OpenMode, StoreId, event};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Extents;
use super::format::DeadMap;
use super::trims::Trims;
use crate::codec::{Reader, Writer, narrow, wide, word};
use crate::descriptors;
use crate::structures::Checked;
use crate::uncached_file::UncachedFile;

/// A pool with fewer segments keeps no log: it opens in a moment anyway.
const SEGMENTS_MIN: usize = 256;
/// Maps in one frame.
pub(super) const BATCH_MAPS: usize = 256;
/// No map is larger than its slot in a segment.
const FRAME_BYTES_MAX: usize = BATCH_MAPS * (16 << 10);
/// A frame's length and checksum.
const HEAD_BYTES: usize = 4 + 8;
/// The log is rewritten when it has doubled, and grown by this much for each of [`SEGMENTS_MIN`].
const GROWTH_BYTES: u64 = 16 << 10;

/// Dead maps by segment. `None`: only the segment itself tells. A segment that is absent has none.
pub(super) type Logged = BTreeMap<u64, Option<DeadMap>>;

/// The log as this start keeps it.
#[derive(Default)]
pub(super) struct DeadLog {
    session: u64,
    /// `None` while there is no log that counts.
    file: Option<Arc<dyn File>>,
    end: u64,
    /// A rewrite is due beyond this length.
    end_max: u64,
    /// Every segment is open, so that a rewrite misses none.
    is_complete: bool,
    /// It could not be written, and is not tried again in this start.
    has_failed: bool,
}

fn encode<'a>(
    store: StoreId,
    session: u64,
    maps: impl IntoIterator<Item = (u64, Option<&'a DeadMap>)>,
) -> Bytes {
    let mut body = Writer::with_capacity(4096);
    body.u64(session);
    for (number, map) in maps {
        body.u64(number).u8(map.is_some().into());
        if let Some(map) = map {
            body.u64(map.sequence).u32(map.trims.bytes);
            body.u32(word(map.bits.len())).bytes(&map.bits);
            body.u32(word(map.trims.bits.len())).bytes(&map.trims.bits);
        }
    }
    let mut frame = Writer::with_capacity(HEAD_BYTES + body.0.len());
    let checksum = xxh3_64_with_seed(&body.0, store.0);
    frame.u32(word(body.0.len())).u64(checksum).bytes(&body.0);
    frame.0.into()
}

/// The session and the maps of a frame's body.
fn decode(body: &[u8]) -> Option<(u64, Logged)> {
    let (mut reader, mut maps) = (Reader(body), Logged::new());
    let session = reader.u64()?;
    while !reader.0.is_empty() {
        let number = reader.u64()?;
        let mut map = None;
        if reader.u8()? != 0 {
            let (sequence, bytes) = (reader.u64()?, reader.u32()?);
            let bits = reader.sized()?.to_vec();
            let grains = reader.sized()?.to_vec();
            let trims = Trims {
                bytes,
                bits: grains,
            };
            map = Some(DeadMap {
                sequence,
                bits,
                trims,
            });
        }
        maps.insert(number, map);
    }
    Some((session, maps))
}

/// The maps of all frames but the last, and the segments of that; `None` unless all are sound and the
/// last is of `session`.
async fn read(file: &dyn File, store: StoreId, session: u64) -> Option<(Logged, Vec<u64>, u64)> {
    let length = file.length().await.ok()?;
    let (mut all, mut last, mut at) = (Logged::new(), None, 0);
    while at < length {
        let head = file.read_at(at, HEAD_BYTES).await.ok()?;
        let mut reader = Reader(&head);
        let (bytes, checksum) = (narrow(reader.u32()?.into()), reader.u64()?);
        at += wide(HEAD_BYTES);
        let body = file.read_at(at, bytes.min(FRAME_BYTES_MAX)).await.ok()?;
        if body.len() != bytes || xxh3_64_with_seed(&body, store.0) != checksum {
            return None;
        }
        at += wide(bytes);
        if let Some((_, maps)) = last.replace(decode(&body)?) {
            all.extend(maps);
        }
    }
    let is_current = |(of, _): &(u64, Logged)| *of == session || active(Mutant::OldDeadLogCounts);
    let (_, unsure) = last.filter(is_current)?;
    Some((all, unsure.into_keys().collect(), length))
}

impl Extents {
    pub(crate) fn dead_log_path(&self) -> String {
        format!("{}.dead-log", self.directory)
    }

    /// Reads the log, if the start before `session` kept one, and goes on with it.
    pub(crate) async fn load_dead_log(&self, session: u64) -> Result<(), DiskError> {
        let mut log = self.dead_log.lock().await;
        log.session = session;
        let path = self.dead_log_path();
        let Ok(file) = descriptors::open(&self.env, &path, OpenMode::Existing).await else {
            return Ok(());
        };
        let Some((mut maps, unsure, end)) = read(&*file, self.store, session - 1).await else {
            event!(self.env, Info, "disk", "{path} is of no use to this start");
            return Ok(());
        };
        maps.extend(unsure.iter().map(|number| (*number, None)));
        let needed = |map: &DeadMap| wide(map.bits.len() + map.trims.bits.len() + 29);
        let needed = maps.values().flatten().map(needed).sum();
        (log.file, log.end, log.end_max) = (Some(file), end, end_max(needed));
        self.state().logged = Some(maps);
        let frame = encode(self.store, session, unsure.into_iter().map(|it| (it, None)));
        self.append_frame(&mut log, frame).await
    }

    /// Checks on the drive that the next start could use the log, if there is one.
    pub(crate) async fn check_dead_log(&self) -> Checked<()> {
        let log = self.dead_log.lock().await;
        let Some(file) = log.file.clone().map(UncachedFile) else {
            return Checked::whole(0, true);
        };
        let is_sound = read(&file, self.store, log.session).await.is_some();
        Checked::whole(log.end, is_sound)
    }

    /// Has the next round write the log anew.
    pub(crate) async fn mark_dead_log_damaged(&self) {
        self.dead_log.lock().await.end_max = 0;
    }

    /// The dead map of a segment that is being opened, if the log has it.
    pub(super) fn take_logged(&self, number: u64) -> Option<DeadMap> {
        let logged = self.state().logged.as_mut()?.remove(&number);
        logged.unwrap_or(Some(DeadMap::default()))
    }

    /// Every segment is open. Begins a log if the pool is large and has none.
    pub(crate) async fn end_opening(&self) -> Result<(), DiskError> {
        self.state().logged = None;
        let mut log = self.dead_log.lock().await;
        log.is_complete = true;
        self.rewrite_dead_log_if_due(&mut log).await
    }

    /// Makes `maps` durable in the log. The caller writes them to their segments before it unlocks that.
    pub(super) async fn log_dead_maps(
        &self,
        log: &mut DeadLog,
        maps: Vec<(u64, Option<&DeadMap>)>,
    ) -> Result<(), DiskError> {
        if log.file.is_none() || active(Mutant::DeadMapNotLogged) {
            return Ok(());
        }
        let frame = encode(self.store, log.session, maps);
        self.append_frame(log, frame).await
    }

    async fn append_frame(&self, log: &mut DeadLog, frame: Bytes) -> Result<(), DiskError> {
        let file = Arc::clone(log.file.as_ref().expect("the caller has looked"));
        let at = log.end;
        log.end += wide(frame.len());
        let written = async {
            file.write_at(at, vec![frame]).await?;
            file.sync().await
        };
        match written.await {
            Ok(()) => Ok(()),
            Err(error) => self.give_dead_log_up(log, &error).await,
        }
    }

    /// Removes the log, durably, so that maps may be written without it.
    pub(super) async fn give_dead_log_up(
        &self,
        log: &mut DeadLog,
        cause: &DiskError,
    ) -> Result<(), DiskError> {
        let path = self.dead_log_path();
        event!(self.env, Info, "disk", "{cause}: {path} is given up");
        for path in [format!("{path}-tmp"), path] {
            match self.env.disk().remove(&path).await {
                Ok(()) | Err(DiskError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        self.sync_pool_directory().await?;
        (log.file, log.has_failed) = (None, true);
        // A device that fails is no less failed for that.
        match cause {
            DiskError::Device { .. } => Err(cause.clone()),
            _ => Ok(()),
        }
    }

    async fn sync_pool_directory(&self) -> Result<(), DiskError> {
        let pool = self.directory.rsplit_once('/').map_or("", |(pool, _)| pool);
        descriptors::sync_directory(&self.env, pool).await
    }

    pub(super) async fn rewrite_dead_log_if_due(&self, log: &mut DeadLog) -> Result<(), DiskError> {
        let is_due = match log.file {
            Some(_) => log.end > log.end_max,
            None => self.state().segments.len() >= Knob::DeadLogSegments.of(SEGMENTS_MIN),
        };
        if !is_due || !log.is_complete || log.has_failed {
            return Ok(());
        }
        match self.write_dead_log(log.session).await {
            Ok((file, end)) => {
                (log.file, log.end, log.end_max) = (Some(file), end, end_max(end));
                Ok(())
            }
            Err(error) => self.give_dead_log_up(log, &error).await,
        }
    }

    /// Replaces the log by one with the maps as they are in the segments. Returns it with its length.
    async fn write_dead_log(&self, session: u64) -> Result<(Arc<dyn File>, u64), DiskError> {
        let path = self.dead_log_path();
        let temporary = format!("{path}-tmp");
        let file = descriptors::open(&self.env, &temporary, OpenMode::Create).await?;
        file.resize(0).await?;
        let (mut end, mut next) = (0, Some(0));
        // The last frame is empty, since a start does not rely on that one.
        while let Some(first) = next {
            let maps: Logged = {
                let state = self.state();
                let some = state.segments.range(first..).take(BATCH_MAPS);
                let maps = some.map(|(number, segment)| (*number, segment.written_dead_map()));
                maps.collect()
            };
            next = maps.last_key_value().map(|(number, _)| number + 1);
            let maps = maps.iter().map(|(number, map)| (*number, map.as_ref()));
            let frame = encode(self.store, session, maps);
            let at = end;
            end += wide(frame.len());
            file.write_at(at, vec![frame]).await?;
        }
        file.sync().await?;
        self.env.disk().rename(&temporary, &path).await?;
        self.sync_pool_directory().await?;
        Ok((file, end))
    }
}

fn end_max(needed_bytes: u64) -> u64 {
    2 * needed_bytes + GROWTH_BYTES * wide(Knob::DeadLogSegments.of(SEGMENTS_MIN))
}
