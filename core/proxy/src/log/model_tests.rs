//! [`WriteLog`] and [`Replay`] against a byte array.
//!
//! Holders write, with and without the log, while their requests and replies are delayed, reordered and
//! lost. A holder may crash, or lose its lease and go on beside its successor. The newest holder must
//! read what was last acknowledged, or a write whose outcome is open and which no read has missed yet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hedgerow_env::{ContainerIndex, Instant, Random, Sequence};
use hedgerow_protocol::LogScope;

use super::budget::Allowance;
use super::record::{BLOCK_BYTES, Record, Write};
use super::replay::Replay;
use super::write_log::{Effect, LogOutcome, Offered, Trim, WriteLog};

const CONTAINERS: u32 = 3;
const BLOCKS: u32 = 4;

/// Holders are numbered in the order of their attachments.
type HolderId = usize;
type RangeId = (HolderId, u32);
type Block = (ContainerIndex, u32);

/// The number of a write, which fills each of its blocks.
fn value(data: &[u8]) -> u32 {
    u32::from_le_bytes(*data.first_chunk().unwrap())
}

fn blocks(write: &Write) -> impl Iterator<Item = Block> + use<> {
    let index = write.index;
    write.blocks().map(move |block| (index, block))
}

/// A request or reply on its way, or the next step of a task.
enum Job {
    Open,
    Opened(bool),
    Append(Sequence, bytes::Bytes),
    Appended(Sequence, bool),
    /// What is left of a drain.
    Drain(ContainerIndex, Vec<Write>),
    Trim(RangeId, Trim),
    Trimmed,
    /// It waits for the overlay to evict this sequence.
    Bypass(Write, Option<Sequence>),
    Seal,
    Fence(RangeId, Replay, BTreeSet<ContainerIndex>),
    Replay(RangeId, Trim, Vec<Write>),
}

#[derive(Default)]
struct Holder {
    log: WriteLog<Write>,
    ranges: u32,
    is_serving: bool,
    /// Its driver does not step the core meanwhile.
    is_opening: bool,
    is_dead: bool,
    fenced: BTreeSet<ContainerIndex>,
    claimed: BTreeSet<Block>,
}

/// The shards and stores.
#[derive(Default)]
struct Cluster {
    map: BTreeMap<Block, u32>,
    fences: BTreeMap<ContainerIndex, HolderId>,
    log_fence: HolderId,
    open: Option<RangeId>,
    keeps: BTreeMap<RangeId, Vec<ContainerIndex>>,
    closed: RangeId,
    marks: BTreeMap<HolderId, Sequence>,
    sealed: BTreeSet<HolderId>,
    /// With whether a quorum has each.
    blobs: BTreeMap<(HolderId, Sequence), (bytes::Bytes, bool)>,
}

impl Cluster {
    fn mark(&self, (writer, _): RangeId) -> Sequence {
        self.marks.get(&writer).copied().unwrap_or_default()
    }

    /// Frees only some blobs, as if the stores were late.
    fn trim(&mut self, id: RangeId, trim: &Trim) {
        if self.open == Some(id) {
            if let Some(keeps) = &trim.keeps {
                let kept = self.keeps.entry(id).or_insert_with(|| keeps.clone());
                kept.retain(|index| keeps.contains(index));
            }
            self.marks.insert(id.0, trim.below.max(self.mark(id)));
            let is_freed =
                |(writer, at): &(_, Sequence)| *writer == id.0 && *at < trim.below && at.0 % 3 == 0;
            self.blobs.retain(|name, _| !is_freed(name));
        }
        if trim.closes {
            self.open.take_if(|open| *open == id);
            self.closed = self.closed.max(id);
        }
    }
}

struct World {
    seed: u64,
    random: Random,
    now: Instant,
    cluster: Cluster,
    holders: Vec<Holder>,
    jobs: Vec<(HolderId, Job)>,
    /// Drains of this container do not end.
    stalled: Option<ContainerIndex>,
    last_value: u32,
    acknowledged: BTreeMap<Block, u32>,
    /// The writes with an open outcome.
    open: BTreeMap<Block, Vec<(HolderId, u32)>>,
    counts: BTreeMap<&'static str, u32>,
}

impl World {
    fn new(seed: u64) -> Self {
        Self {
            seed,
            random: Random::from_seed(seed),
            now: Instant::default(),
            cluster: Cluster::default(),
            holders: vec![Holder::default()],
            jobs: vec![(0, Job::Seal)],
            stalled: None,
            last_value: 0,
            acknowledged: BTreeMap::new(),
            open: BTreeMap::new(),
            counts: BTreeMap::new(),
        }
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn below(&mut self, end: u32) -> u32 {
        u32::try_from(self.random.below(end.into())).unwrap()
    }

    /// The only one with a lease.
    fn newest(&self) -> HolderId {
        self.holders.len() - 1
    }

    /// False if a later holder's fence stands, which ends this one.
    fn fence(&mut self, id: HolderId, index: ContainerIndex) -> bool {
        let fence = self.cluster.fences.entry(index).or_default();
        *fence = id.max(*fence);
        self.holders[id].is_dead |= *fence > id;
        self.holders[id].fenced.insert(index);
        *fence == id
    }

    fn commit(&mut self, id: HolderId, write: &Write) -> bool {
        let is_admitted = self.fence(id, write.index);
        if is_admitted {
            (self.cluster.map).extend(blocks(write).map(|block| (block, value(&write.data))));
        }
        is_admitted
    }

    /// No write of an earlier holder may take effect after this.
    fn observe(&mut self, id: HolderId, block: Block, value: u32) {
        self.acknowledged.insert(block, value);
        let open = self.open.entry(block).or_default();
        open.retain(|(holder, other)| *holder >= id && *other != value);
    }

    fn acknowledge(&mut self, id: HolderId, write: &Write) {
        for block in blocks(write) {
            self.holders[id].claimed.remove(&block);
            self.observe(id, block, value(&write.data));
        }
    }

    fn write(&mut self, id: HolderId) {
        let (index, first_block) = (ContainerIndex(self.below(CONTAINERS)), self.below(BLOCKS));
        let length = (1 + self.below(2)).min(BLOCKS - first_block) as usize * BLOCK_BYTES;
        self.last_value += 1;
        let data = self.last_value.to_le_bytes().repeat(length / 4).into();
        let write = Write {
            index,
            first_block,
            data,
            floor: Sequence::default(),
            is_lost: false,
        };
        let is_large = self.random.chance(1, 5);
        let holder = &mut self.holders[id];
        if !holder.is_serving || blocks(&write).any(|block| holder.claimed.contains(&block)) {
            return;
        }
        holder.claimed.extend(blocks(&write));
        for block in blocks(&write) {
            self.open
                .entry(block)
                .or_default()
                .push((id, self.last_value));
        }
        let is_ready = holder.fenced.contains(&index);
        let admission = match is_large {
            true => Offered::Bypass,
            false => (holder.log).offer(self.now, is_ready, || (write.clone(), write.clone())),
        };
        if admission == Offered::BypassAndOpen {
            holder.ranges += 1;
            holder.is_opening = true;
            self.jobs.push((id, Job::Open));
        }
        if admission != Offered::Queued {
            self.bypass(id, write);
        }
    }

    fn bypass(&mut self, id: HolderId, write: Write) {
        let awaited = self.holders[id].log.flush(write.index, &write.blocks());
        self.jobs.push((id, Job::Bypass(write, awaited)));
    }

    fn read(&mut self) {
        let id = self.newest();
        let block @ (index, at) = (ContainerIndex(self.below(CONTAINERS)), self.below(BLOCKS));
        let holder = &self.holders[id];
        if !holder.is_serving || holder.claimed.contains(&block) {
            return;
        }
        let found = match holder.log.overlay().read(index, &(at..at + 1)).first() {
            Some(logged) => value(&logged.data),
            None => {
                assert!(self.fence(id, index));
                self.cluster.map.get(&block).copied().unwrap_or(0)
            }
        };
        let wanted = self.acknowledged.get(&block).copied().unwrap_or(0);
        let mut open = self.open.get(&block).into_iter().flatten();
        assert!(
            found == wanted || open.any(|(_, value)| *value == found),
            "seed {}: {block:?} read write {found} instead of {wanted}",
            self.seed
        );
        self.observe(id, block, found);
    }

    fn step(&mut self, id: HolderId) {
        let allowance = Allowance {
            limit_bytes: 4_096 << (self.seed % 4),
            overlay_bytes: 2_048 << (self.seed % 3),
            is_exhausted: self.random.chance(1, 50),
        };
        let holder = &mut self.holders[id];
        if holder.is_opening {
            return;
        }
        let range = (id, holder.ranges);
        for effect in holder.log.step(self.now, allowance).0 {
            let job = match effect {
                Effect::Answer(write, LogOutcome::Logged) => {
                    self.count("logged");
                    self.acknowledge(id, &write);
                    continue;
                }
                Effect::Answer(write, LogOutcome::Declined) => {
                    self.count("declined");
                    self.bypass(id, write);
                    continue;
                }
                Effect::Append(sequence, _) if id != self.newest() => {
                    Job::Appended(sequence, false)
                }
                Effect::Append(sequence, record) => Job::Append(sequence, record.encode()),
                Effect::Drain(writes) => Job::Drain(writes[0].index, writes),
                Effect::Trim(trim) => {
                    trim.keeps.iter().for_each(|_| self.count("released"));
                    Job::Trim(range, trim)
                }
            };
            self.jobs.push((id, job));
        }
    }

    fn append(&mut self, id: HolderId, sequence: Sequence, bytes: bytes::Bytes) -> Job {
        let is_taken = !self.cluster.sealed.contains(&id) && !self.random.chance(1, 60);
        let has_quorum = is_taken && !self.random.chance(1, 60);
        if is_taken {
            (self.cluster.blobs).insert((id, sequence), (bytes, has_quorum));
        }
        Job::Appended(sequence, has_quorum && !self.random.chance(1, 60))
    }

    /// Returns the job that follows.
    fn run(&mut self, id: HolderId, job: Job) -> Option<Job> {
        let (now, has_lease) = (self.now, id == self.newest());
        let holder = &mut self.holders[id];
        holder.is_opening &= !matches!(job, Job::Opened(_));
        let (log, range) = (&mut holder.log, (id, holder.ranges));
        match job {
            Job::Open => {
                let is_open = self.cluster.log_fence == id && self.cluster.closed < range;
                self.cluster.open = if is_open {
                    Some(range)
                } else {
                    self.cluster.open
                };
                return Some(Job::Opened(is_open && !self.random.chance(1, 10)));
            }
            Job::Opened(true) => log.opened(now),
            Job::Append(sequence, bytes) => return Some(self.append(id, sequence, bytes)),
            Job::Appended(sequence, _) if !log.is_appending(sequence) => {}
            Job::Appended(sequence, true) if has_lease => log.stored(sequence),
            Job::Opened(false) | Job::Appended(..) => log.fail(now),
            Job::Drain(index, mut writes) => match writes.pop() {
                Some(write) => return self.commit(id, &write).then_some(Job::Drain(index, writes)),
                None => _ = log.drained(index, Sequence(0)),
            },
            Job::Trim(range, trim) => {
                self.cluster.trim(range, &trim);
                let is_lost = self.random.chance(1, 10);
                return Some(if is_lost {
                    Job::Trim(range, trim)
                } else {
                    Job::Trimmed
                });
            }
            Job::Trimmed => log.trimmed(now),
            Job::Bypass(write, Some(at)) if !log.overlay().is_evicted(write.index, at) => {
                return Some(Job::Bypass(write, Some(at)));
            }
            Job::Bypass(write, _) => {
                if self.commit(id, &write) {
                    self.acknowledge(id, &write);
                }
            }
            replay => return self.replay(id, replay),
        }
        None
    }

    fn replay(&mut self, id: HolderId, job: Job) -> Option<Job> {
        self.holders[id].is_dead |= self.cluster.log_fence > id;
        match job {
            _ if self.holders[id].is_dead => None,
            Job::Seal => self.seal(id),
            Job::Fence(range, replay, mut left) => {
                if let Some(index) = left.pop_first() {
                    return self
                        .fence(id, index)
                        .then_some(Job::Fence(range, replay, left));
                }
                let (from, below) = replay.span();
                let scope = (self.cluster.open == Some(range)).then(|| LogScope {
                    low_water: self.cluster.mark(range),
                    keeps: self.cluster.keeps.get(&range).cloned(),
                });
                let trim = Trim {
                    from,
                    below,
                    closes: true,
                    keeps: None,
                };
                Some(Job::Replay(range, trim, replay.drains(scope).concat()))
            }
            Job::Replay(range, trim, mut writes) => {
                let Some(write) = writes.pop() else {
                    self.cluster.trim(range, &trim);
                    return Some(Job::Seal);
                };
                self.count("replayed");
                self.commit(id, &write)
                    .then_some(Job::Replay(range, trim, writes))
            }
            _ => unreachable!("it is no step of a replay"),
        }
    }

    /// Fences the log, or else lists its open range. A blob without a quorum may be missed.
    fn seal(&mut self, id: HolderId) -> Option<Job> {
        let Some(range) = self.cluster.open else {
            (self.cluster.log_fence, self.holders[id].is_serving) = (id, true);
            return None;
        };
        self.cluster.sealed.insert(range.0);
        let (mut replay, first) = (Replay::default(), (range.0, self.cluster.mark(range)));
        let listed = self.cluster.blobs.range(first..(range.0 + 1, Sequence(0)));
        for ((_, sequence), (bytes, has_quorum)) in listed {
            if *has_quorum || self.random.chance(1, 2) {
                replay.add(*sequence, Record::decode(bytes.clone()).unwrap());
            }
        }
        let containers = replay.containers();
        Some(Job::Fence(range, replay, containers))
    }

    /// Runs some job. The jobs of `slow` mostly wait.
    fn deliver(&mut self, slow: Option<HolderId>) {
        if self.jobs.is_empty() {
            return;
        }
        let at = self.random.index(self.jobs.len());
        if slow == Some(self.jobs[at].0) && !self.random.chance(1, 8) {
            return;
        }
        if matches!(self.jobs[at].1, Job::Drain(index, _) if Some(index) == self.stalled) {
            return;
        }
        let (id, job) = self.jobs.swap_remove(at);
        // What a dead holder has sent still arrives.
        if !self.holders[id].is_dead || matches!(job, Job::Append(..) | Job::Trim(..) | Job::Open) {
            let next = self.run(id, job);
            self.jobs.extend(next.map(|job| (id, job)));
        }
        if !self.holders[id].is_dead {
            self.step(id);
        }
    }

    fn take_over(&mut self) {
        let former = self.newest();
        self.holders[former].is_dead = self.random.chance(1, 2);
        self.holders.push(Holder::default());
        self.jobs.push((former + 1, Job::Seal));
    }

    fn turn(&mut self) {
        self.now = self.now + Duration::from_millis(self.random.below(8));
        let newest = self.newest();
        let id = newest - usize::from(newest > 0 && self.random.chance(1, 3));
        let is_alive = !self.holders[id].is_dead;
        match self.below(300) {
            0 => self.take_over(),
            1 => self.holders[id].log.stop(self.now),
            2 => self.now = self.now + Duration::from_secs(1),
            3 => self.stalled = self.stalled.xor(Some(ContainerIndex(0))),
            4..60 if is_alive => {
                self.write(id);
                self.step(id);
            }
            4..90 => self.read(),
            _ => self
                .deliver((newest % 2 == 1 && !self.holders[newest].is_serving).then_some(newest)),
        }
    }

    fn wait(&mut self) {
        for _ in 0..2_000 {
            self.now = self.now + Duration::from_millis(5);
            self.step(self.newest());
            self.deliver(None);
        }
    }

    /// Without new writes or faults, every write ends and the log closes. A stalled container holds up
    /// only its own writes.
    fn come_to_rest(&mut self) {
        let id = self.newest();
        self.wait();
        let mut waiting = self.holders[id].claimed.iter().map(|(index, _)| *index);
        let is_confined = waiting.all(|index| Some(index) == self.stalled);
        assert!(is_confined, "seed {}", self.seed);
        self.stalled = None;
        self.wait();
        let holder = &self.holders[id];
        let is_at_rest = holder.is_serving && holder.log.is_closed() && holder.claimed.is_empty();
        assert!(
            is_at_rest && self.cluster.open.is_none(),
            "seed {}",
            self.seed
        );
        (0..100).for_each(|_| self.read());
    }
}

#[test]
fn the_log_reads_as_a_byte_array_through_faults_and_takeovers() {
    let mut counts = BTreeMap::<_, u32>::new();
    for seed in 0..150 {
        let mut world = World::new(seed);
        (0..4_000).for_each(|_| world.turn());
        world.come_to_rest();
        for (what, count) in world.counts {
            *counts.entry(what).or_default() += count;
        }
    }
    for what in ["logged", "declined", "replayed", "released"] {
        assert!(counts[what] > 300, "{counts:?}");
    }
}

/// What the overlay holds after 3 s in which `rate` writes of 128 KiB a second went to 1,000 containers.
fn backlog_mib(rate: u32) -> u64 {
    let allowance = Allowance {
        limit_bytes: 512 << 20,
        overlay_bytes: 256 << 20,
        is_exhausted: false,
    };
    let (mut log, mut now) = (WriteLog::<()>::default(), Instant::default());
    let data = bytes::Bytes::from(vec![0; 128 << 10]);
    for number in 0..3 * rate {
        now = now + Duration::from_secs(1) / rate;
        let write = Write {
            index: ContainerIndex(number % 1000),
            first_block: 0,
            data: data.clone(),
            floor: Sequence::default(),
            is_lost: false,
        };
        if log.offer(now, true, || (write, ())) == Offered::BypassAndOpen {
            log.opened(now);
        }
        for effect in log.step(now, allowance).0 {
            match effect {
                Effect::Append(sequence, _) => log.stored(sequence),
                Effect::Drain(writes) => _ = log.drained(writes[0].index, Sequence(0)),
                Effect::Trim(_) => log.trimmed(now),
                Effect::Answer(..) => {}
            }
        }
    }
    log.held_bytes() >> 20
}

#[test]
fn the_backlog_follows_the_rate_of_writes() {
    assert_eq!([50, 200].map(backlog_mib), [16, 50]);
}
