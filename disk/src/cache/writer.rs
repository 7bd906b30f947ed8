//! The one task that changes a cache's files: it appends queued values, evicts, and reopens a
//! device that has failed.
//!
//! Invariants: the files never exceed the size, since a segment counts in full from its creation; a
//! record is written before its entry; a failed call ends all use of the device until it is loaded
//! again.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Backoff, ByteCount, Disk, DiskError, File, Instant, OpenMode, event};

use super::format::{ENTRY_BYTES, Location, Queue, SegmentName, put_entry, put_record};
use super::geometry::stored_bytes;
use super::queues::{Queues, Segment};
use super::shared::{CALL_TIMEOUT, PROBLEM_LIFETIME, Shared};
use super::{CacheKey, OpenDevice};

/// How long values gather for one write. A killed process loses them.
const LINGER: Duration = Duration::from_millis(50);
/// The pause before a failed device is opened again, which doubles while it keeps failing.
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// The cache leaves a twentieth of its file system free for others, and at most this.
const RESERVE_BYTES_MAX: u64 = 1 << 30;
/// With room for fewer segments nothing could be evicted.
const SEGMENTS_NEEDED: u64 = 4;
/// Reads in flight while reused records are copied.
const COPIES_AT_ONCE: usize = 8;

/// Why the device is not used.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("its device did not answer for {} s", CALL_TIMEOUT.as_secs())]
    Hung,
    #[error("its file system is full")]
    Full,
    #[error(
        "its directory holds the cache of another cluster or store ({0:032x}): delete the files \
         hedgerow-cache-* there, or choose another directory"
    )]
    Foreign(u128),
}

/// A value to be written.
struct Record {
    key: CacheKey,
    value: Bytes,
    source: Source,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    /// The queue, where it has this number.
    Queued(u64),
    /// A segment that is being evicted.
    Copied(Location),
}

/// A segment that is being written.
struct Head {
    segment: Segment,
    index: Arc<dyn File>,
}

pub(super) struct Writer {
    pub(super) shared: Arc<Shared>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) queues: Queues,
    pub(super) next_number: u32,
    /// By [`Queue`].
    heads: [Option<Head>; 2],
    /// When a write last found no space, and what the files held. A quota shows in no other way.
    ceiling: Option<(Instant, u64)>,
}

/// Runs until it is aborted.
pub(super) async fn run(shared: Arc<Shared>, device: OpenDevice) {
    let (env, mut backoff) = (&shared.env, Backoff::new(RETRY_FIRST, RETRY_MAX));
    loop {
        let began = env.now();
        let Err(failure) = serve(&shared, &device).await;
        shared.fail(&failure.to_string());
        if env.now().since(began) > 2 * RETRY_MAX {
            backoff.reset();
        }
        env.sleep(backoff.next_pause()).await;
    }
}

async fn serve(
    shared: &Arc<Shared>,
    device: &OpenDevice,
) -> Result<std::convert::Infallible, Failure> {
    let env = &shared.env;
    let disk = env.timeout(CALL_TIMEOUT, device()).await;
    let mut writer = Writer {
        shared: Arc::clone(shared),
        disk: disk.map_err(|_| Failure::Hung)??,
        queues: Queues::default(),
        next_number: 0,
        heads: [None, None],
        ceiling: None,
    };
    writer.load().await?;
    writer.make_room(0).await?;
    shared.come_up();
    let (cache, used) = (&shared.config.name, ByteCount(writer.file_bytes()));
    event!(
        env,
        Info,
        "cache",
        { cache = cache },
        "the cache is in use, and holds {used}"
    );
    loop {
        if !shared.has_queued() && !shared.is_urgent() {
            shared.work.notified().await;
        }
        let due = env.now() + LINGER;
        while !shared.is_urgent() && env.deadline(due, shared.work.notified()).await.is_ok() {}
        let flushes = shared.take_flushes();
        match writer.write_queued().await {
            Err(Failure::Disk(DiskError::NoSpace { .. })) => writer.shrink().await?,
            written => written?,
        }
        drop(flushes);
    }
}

impl Writer {
    pub(super) async fn call<T>(
        &self,
        call: impl Future<Output = Result<T, DiskError>>,
    ) -> Result<T, Failure> {
        let ended = self.shared.env.timeout(CALL_TIMEOUT, call).await;
        Ok(ended.map_err(|_| Failure::Hung)??)
    }

    fn segments(&self) -> impl Iterator<Item = &Segment> {
        let heads = self.heads.iter().flatten().map(|head| &head.segment);
        self.queues.iter().chain(heads)
    }

    fn file_bytes(&self) -> u64 {
        self.segments().map(|segment| segment.bytes).sum()
    }

    /// What counts against the size.
    fn cost(&self) -> u64 {
        let geometry = &self.shared.geometry;
        let full: u64 = self.queues.iter().map(|one| one.cost(geometry)).sum();
        full + self.heads.iter().flatten().count() as u64 * geometry.segment_bytes
    }

    /// Writes what is queued now, in the order of its arrival.
    async fn write_queued(&mut self) -> Result<(), Failure> {
        let (mut new, mut returning) = (Vec::new(), Vec::new());
        let (next, segments) = (self.next_number, self.shared.geometry.segments);
        self.shared.each_stripe(|stripe| {
            for (key, queued) in &stripe.queued {
                // With the whole cache for new values, this one would still have been there.
                let age = stripe.index.ghost(*key).map(|old| next.wrapping_sub(old));
                let returns = age.is_some_and(|age| u64::from(age) <= segments);
                let list = if returns { &mut returning } else { &mut new };
                list.push(Record {
                    key: *key,
                    value: queued.value.clone(),
                    source: Source::Queued(queued.number),
                });
            }
        });
        for (queue, mut records) in [(Queue::Protected, returning), (Queue::Probation, new)] {
            records.sort_unstable_by_key(|record| record.source);
            while let Some(first) = records.first() {
                if !self.fits(queue, first) {
                    self.seal(queue);
                    // The second is for what the next eviction copies.
                    self.make_room(2).await?;
                }
                if !self.fits(queue, first) {
                    self.seal(queue);
                    self.begin(queue).await?;
                }
                self.append(queue, &mut records).await?;
            }
        }
        Ok(())
    }

    fn fits(&self, queue: Queue, record: &Record) -> bool {
        let geometry = &self.shared.geometry;
        self.heads[queue as usize].as_ref().is_some_and(|head| {
            head.segment.records < geometry.segment_records
                && head.segment.bytes + stored_bytes(record.value.len()) <= geometry.segment_bytes
        })
    }

    fn seal(&mut self, queue: Queue) {
        if let Some(head) = self.heads[queue as usize].take() {
            self.queues.push(queue, head.segment);
        }
    }

    async fn begin(&mut self, queue: Queue) -> Result<(), Failure> {
        let mut number = self.next_number;
        while self.segments().any(|one| one.name.number == number) {
            number = number.wrapping_add(1);
        }
        self.next_number = number.wrapping_add(1);
        let name = SegmentName {
            owner: self.shared.config.owner,
            number,
            queue,
        };
        let [data, index] = name.paths(&self.shared.config.directory);
        let data = self.call(self.disk.open(&data, OpenMode::CreateNew));
        let segment = Segment {
            name,
            data: data.await?,
            bytes: 0,
            records: 0,
        };
        match self.call(self.disk.open(&index, OpenMode::CreateNew)).await {
            Ok(index) => {
                self.publish(&segment);
                self.heads[queue as usize] = Some(Head { segment, index });
                Ok(())
            }
            Err(failure) => {
                self.queues.push(queue, segment);
                Err(failure)
            }
        }
    }

    /// Lets readers use `segment`.
    pub(super) fn publish(&self, segment: &Segment) {
        let (number, data) = (segment.name.number, &segment.data);
        self.shared
            .each_stripe(|stripe| stripe.index.add_segment(number, Arc::clone(data)));
    }

    /// Writes as many of the first `records` as one write takes, and removes them. The first must
    /// fit.
    async fn append(&mut self, queue: Queue, records: &mut Vec<Record>) -> Result<(), Failure> {
        let head = self.heads[queue as usize].as_ref().expect("it was begun");
        let (data_file, index_file) = (Arc::clone(&head.segment.data), Arc::clone(&head.index));
        let index_offset = head.segment.records * ENTRY_BYTES as u64;
        let (segment, offset) = (head.segment.name.number, head.segment.bytes - index_offset);
        let (mut data, mut index, mut locations) = (Vec::new(), Vec::new(), Vec::new());
        for record in records.iter() {
            let start = data.len() as u64;
            let bytes = stored_bytes(record.value.len());
            let is_enough = start > 0 && start + bytes > self.shared.geometry.write_bytes;
            if is_enough || !self.fits(queue, record) {
                break;
            }
            put_record(&mut data, record.key, &record.value);
            let location = Location {
                segment,
                offset: offset + start,
                bytes: u32::try_from(data.len() as u64 - start).expect("values are bounded"),
            };
            put_entry(&mut index, record.key, location);
            locations.push(location);
            let head = self.heads[queue as usize].as_mut().expect("it was begun");
            head.segment.bytes += bytes;
            head.segment.records += 1;
        }
        assert!(!locations.is_empty(), "the first record fits");
        let shared = &self.shared;
        let bytes = (data.len() + index.len()) as u64;
        self.call(data_file.write_at(offset, vec![data.into()]))
            .await?;
        self.call(index_file.write_at(index_offset, vec![index.into()]))
            .await?;
        shared.counters.written_bytes.add(bytes);
        shared.used_bytes.store(self.file_bytes(), SeqCst);
        for (Record { key, source, .. }, to) in records.drain(..locations.len()).zip(locations) {
            match source {
                Source::Queued(number) => shared.written(key, number, to),
                Source::Copied(from) => {
                    let index = &mut shared.stripe(key).index;
                    if index.find(key).is_some_and(|(_, at)| at == from) {
                        index.insert(key, to);
                    }
                }
            }
        }
        Ok(())
    }

    /// Goes on in less space, after a write has found none.
    async fn shrink(&mut self) -> Result<(), Failure> {
        self.shared.drop_queued();
        self.seal(Queue::Probation);
        self.seal(Queue::Protected);
        self.ceiling = Some((self.shared.env.now(), self.file_bytes()));
        self.make_room(2).await
    }

    /// The size, or what the file system has room for.
    async fn limit_bytes(&self) -> Result<u64, Failure> {
        let (config, now) = (&self.shared.config, self.shared.env.now());
        let free = self.call(self.disk.free_bytes(&config.directory)).await?;
        let total = self.call(self.disk.total_bytes(&config.directory)).await?;
        let reserve = (total.unwrap_or(0) / 20).min(RESERVE_BYTES_MAX);
        let room = free.saturating_add(self.file_bytes());
        let mut room = room.saturating_sub(reserve);
        if let Some((at, bytes)) = self.ceiling
            && now.since(at) < PROBLEM_LIFETIME
        {
            room = room.min(bytes);
        }
        Ok(room.min(config.size_bytes))
    }

    /// Evicts until so many more segments fit.
    async fn make_room(&mut self, segments: u64) -> Result<(), Failure> {
        let (shared, limit) = (Arc::clone(&self.shared), self.limit_bytes().await?);
        let geometry = &shared.geometry;
        // Readers may mark records faster than a round of evictions clears them.
        let mut second_chances = 2 * geometry.segments;
        let is_short = self.cost() + segments * geometry.segment_bytes > limit;
        while self.cost() + segments * geometry.segment_bytes > limit
            && let Some(victim) = self.queues.pop(geometry, limit)
        {
            let mut reused = Vec::new();
            if second_chances > 0 && limit >= SEGMENTS_NEEDED * geometry.segment_bytes {
                second_chances -= 1;
                let number = victim.name.number;
                shared.each_stripe(|stripe| reused.extend(stripe.index.take_reused(number)));
            }
            self.evict(victim, reused, limit).await?;
        }
        shared.used_bytes.store(self.file_bytes(), SeqCst);
        if is_short && limit < SEGMENTS_NEEDED * geometry.segment_bytes {
            return Err(Failure::Full);
        }
        if is_short && limit < shared.config.size_bytes {
            let (room, size) = (ByteCount(limit), ByteCount(shared.config.size_bytes));
            shared.note_problem(format!("its file system has room for {room} of its {size}"));
        }
        Ok(())
    }

    /// Deletes `victim` and keeps its `reused` records. If they are most of it, it is kept whole.
    async fn evict(
        &mut self,
        victim: Segment,
        reused: Vec<Location>,
        limit_bytes: u64,
    ) -> Result<(), Failure> {
        let geometry = self.shared.geometry;
        let bytes = reused.iter().map(|record| u64::from(record.bytes)).sum();
        let cost = victim.cost(&geometry);
        if !reused.is_empty() && geometry.cost(bytes, reused.len() as u64) >= cost / 4 * 3 {
            self.queues.push(Queue::Protected, victim);
            return Ok(());
        }
        let copied = self.copy(&victim, reused, limit_bytes.saturating_sub(cost));
        let copied = copied.await;
        self.delete(victim.name).await?;
        self.shared.counters.evicted_bytes.add(victim.bytes);
        match copied {
            // The deletion has made some.
            Err(Failure::Disk(DiskError::NoSpace { .. })) => self.seal(Queue::Protected),
            copied => copied?,
        }
        Ok(())
    }

    /// Copies records of `victim` to the protected queue, as far as all other segments stay within
    /// `limit_bytes`.
    async fn copy(
        &mut self,
        victim: &Segment,
        mut locations: Vec<Location>,
        limit_bytes: u64,
    ) -> Result<(), Failure> {
        let (shared, queue) = (Arc::clone(&self.shared), Queue::Protected);
        locations.sort_unstable();
        for some in locations.chunks(COPIES_AT_ONCE) {
            let reads: Vec<_> = some
                .iter()
                .map(|at| shared.read(&*victim.data, *at))
                .collect();
            let mut records = Vec::new();
            for (read, at) in join_all(reads).await.into_iter().zip(some) {
                match read {
                    Ok(Some((key, value))) if shared.geometry.takes(value.len()) => {
                        let source = Source::Copied(*at);
                        records.push(Record { key, value, source });
                    }
                    Ok(_) => {}
                    Err(problem) => shared.note_problem(problem),
                }
            }
            while let Some(first) = records.first() {
                if !self.fits(queue, first) {
                    self.seal(queue);
                    if self.cost() + shared.geometry.segment_bytes > limit_bytes {
                        return Ok(());
                    }
                    self.begin(queue).await?;
                }
                self.append(queue, &mut records).await?;
            }
        }
        Ok(())
    }

    /// Removes a segment's files, the index file first.
    pub(super) async fn delete(&self, name: SegmentName) -> Result<(), Failure> {
        self.shared
            .each_stripe(|stripe| stripe.index.remove_segment(name.number));
        let [data, index] = name.paths(&self.shared.config.directory);
        let kept = usize::from(active(Mutant::EvictionKeepsFile));
        for path in [index, data].iter().take(2 - kept) {
            match self.call(self.disk.remove(path)).await {
                Ok(()) | Err(Failure::Disk(DiskError::NotFound { .. })) => {}
                Err(failure) => return Err(failure),
            }
        }
        Ok(())
    }
}
