//! [`WriteLog`]: decides when a disk's log opens, appends, answers, drains, trims and closes.
//!
//! It is a synchronous core. Its driver reports what has happened, calls [`WriteLog::step`], and
//! performs the effects. `W` stands for a writer that waits for its answer.
//!
//! Invariants: blobs enter the overlay in order, at their quorum, and only then are their writes
//! answered; a write leaves the overlay only when a durable position, a release or the close keeps a
//! replay from writing it again; the mark never passes a write that the map lacks; a write that was sent
//! is redone only after its container's release or the close; a close raises the mark above every blob that was sent.
//! Floors stay exact: a block is never in a drain and in a blob that is being appended at the same
//! time, and a container has no pending write while it is zeroed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerIndex, Instant, Sequence};

use super::budget::Allowance;
use super::overlay::Overlay;
use super::record::{Position, Record, Write};

/// The log opens at so many writes within [`IDLE`], and closes after that long without one.
const BUSY_WRITES: u32 = 4;
const IDLE: Duration = Duration::from_secs(1);
/// A member that has lost records cannot vouch for a log that was opened before, so none lives longer.
const LIFETIME: Duration = Duration::from_mins(5);
/// A drain or a waiting writer that takes this long closes the log.
const STALL: Duration = Duration::from_secs(1);
/// How long a log stays closed after a fault, and after it was found not to pay.
const FAULT_PAUSE: Duration = Duration::from_secs(1);
pub(super) const LONG_PAUSE: Duration = Duration::from_mins(1);

/// The most data in a blob of several writes, which keeps it in the stores' journals.
const APPEND_BYTES: u64 = 128 << 10;
const APPEND_POSITIONS_MAX: usize = 1024;
/// How long a blob holds the next one back. To distant stores, blobs leave at this interval.
const HOLD_MAX: Duration = Duration::from_millis(4);
/// A blob counts as at least this fraction of the limit, which bounds what a replay has to fetch.
const BLOBS_MAX: u64 = 4096;

/// A container is drained once it has a whole blob's worth, or a write of this age.
const DRAIN_BYTES: usize = 1 << 20;
const DRAIN_AGE: Duration = Duration::from_secs(30);
/// Drains at a time, apart from those that somebody waits for.
const DRAINS_MAX: usize = 64;
/// The same during a close, which competes with the writes that bypass the log.
const CLOSING_DRAINS_MAX: usize = 256;
/// The overlay keeps as much as was logged in this time, or else [`BACKLOG_BYTES_MIN`]. Draining is
/// faster than logging, so a close or a replay then takes about a second on any hardware.
const BACKLOG_TIME: Duration = Duration::from_secs(2);
const BACKLOG_BYTES_MIN: u64 = 16 << 20;
/// The log does not pay if so many drains have had fewer than two writes each.
const SAMPLE_DRAINS: usize = 64;
/// Between two trims, unless a quarter of the limit can be freed.
const TRIM_PERIOD: Duration = Duration::from_secs(1);
/// Between two trims of a broken log that release its drained containers.
const RELEASE_PERIOD: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LogPhase {
    Closed,
    Opening,
    Open,
    /// It takes no more writes, and still appends positions.
    Closing,
    /// It closes, and can append nothing.
    Broken,
}

/// What becomes of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Offered {
    /// It gets an [`Effect::Answer`].
    Queued,
    Bypass,
    /// It bypasses the log, and the caller starts a driver to open it.
    BypassAndOpen,
}

/// The answer to a queued write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LogOutcome {
    Logged,
    /// It has had no effect and never will, so it has to be written without the log.
    Declined,
}

/// Frees the blobs from `from` to `below`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Trim {
    pub(super) from: Sequence,
    pub(super) below: Sequence,
    pub(super) closes: bool,
    /// Releases all other containers: no replay writes to them. They ascend.
    pub(super) keeps: Option<Vec<ContainerIndex>>,
}

/// What the driver has to do.
#[derive(Debug)]
pub(super) enum Effect<W> {
    Answer(W, LogOutcome),
    /// Give its writes their floors, and store the blob on a quorum; then call [`WriteLog::stored`] or [`WriteLog::fail`].
    Append(Sequence, Record),
    /// Commit these writes, which ascend in one container; then call [`WriteLog::drained`].
    Drain(Vec<Write>),
    /// Have the shard apply this; then call [`WriteLog::trimmed`].
    Trim(Trim),
}

/// A blob on its way to a quorum.
struct Appending<W> {
    sequence: Sequence,
    record: Record,
    writers: Vec<W>,
    is_stored: bool,
}

/// The log of one attachment.
pub(super) struct WriteLog<W> {
    phase: LogPhase,
    /// It does not open before either.
    paused_until: Instant,
    suspended_until: Instant,
    /// While it is closed: when the count of writes began, and that count.
    activity: (Instant, u32),
    opened_at: Instant,
    last_write_at: Instant,
    allowance: Allowance,

    queue: VecDeque<(Write, W, Instant)>,
    /// The queued writes that wait for the drain of their blocks' older data.
    held: VecDeque<(Write, W, Instant)>,
    /// Of the drains that have ended since the last append.
    positions: Vec<Position>,
    appending: VecDeque<Appending<W>>,
    /// The writers whose blobs may or may not be in the log.
    in_doubt: Vec<(ContainerIndex, W)>,

    /// The shard's low-water mark. Sequences continue across reopenings.
    mark: Sequence,
    /// For each blob from the mark on: `sent_bytes` before it, and when it was sent.
    blobs: VecDeque<(u64, Instant)>,
    sent_bytes: u64,
    trimming: Option<Trim>,
    trimmed_at: Instant,

    overlay: Overlay,
    /// The containers to drain at once, each up to some sequence.
    wanted: BTreeMap<ContainerIndex, Sequence>,
    /// The drains under way, and when each began.
    draining: BTreeMap<ContainerIndex, Instant>,
    /// The drains that begin as soon as no blob on its way replaces any of their writes.
    postponed: BTreeSet<ContainerIndex>,
    /// The container of each zeroing under way.
    zeroings: Vec<ContainerIndex>,
    /// Recent drains, and their writes.
    sample: (usize, usize),
    effects: Vec<Effect<W>>,
}

impl<W> Default for WriteLog<W> {
    fn default() -> Self {
        let never = Instant::default();
        Self {
            phase: LogPhase::Closed,
            paused_until: never,
            suspended_until: never,
            activity: (never, 0),
            opened_at: never,
            last_write_at: never,
            allowance: Allowance {
                limit_bytes: 0,
                overlay_bytes: 0,
                is_exhausted: false,
            },
            queue: VecDeque::new(),
            held: VecDeque::new(),
            positions: Vec::new(),
            appending: VecDeque::new(),
            in_doubt: Vec::new(),
            mark: Sequence(1),
            blobs: VecDeque::new(),
            sent_bytes: 0,
            trimming: None,
            trimmed_at: never,
            overlay: Overlay::default(),
            wanted: BTreeMap::new(),
            draining: BTreeMap::new(),
            postponed: BTreeSet::new(),
            zeroings: Vec::new(),
            sample: (0, 0),
            effects: Vec::new(),
        }
    }
}

/// What clients, pauses and releases ask.
impl<W> WriteLog<W> {
    pub(super) fn is_closed(&self) -> bool {
        self.phase == LogPhase::Closed
    }

    pub(super) fn overlay(&self) -> &Overlay {
        &self.overlay
    }

    /// Offers a small write, whose blocks no other change has locked. `is_ready` says that its
    /// container is fenced, placed and not nearly full.
    pub(super) fn offer(
        &mut self,
        now: Instant,
        is_ready: bool,
        write: impl FnOnce() -> (Write, W),
    ) -> Offered {
        let is_ready = is_ready || active(Mutant::LoggedBeforeFence);
        match self.phase {
            LogPhase::Open if is_ready && !self.allowance.is_exhausted => {
                let (write, writer) = write();
                if self.zeroings.contains(&write.index) {
                    return Offered::Bypass;
                }
                self.queue.push_back((write, writer, now));
                self.last_write_at = now;
                Offered::Queued
            }
            LogPhase::Closed if is_ready && now >= self.paused_until.max(self.suspended_until) => {
                if now.since(self.activity.0) >= IDLE {
                    self.activity = (now, 0);
                }
                self.activity.1 += 1;
                if self.activity.1 < BUSY_WRITES {
                    return Offered::Bypass;
                }
                (self.phase, self.activity.1) = (LogPhase::Opening, 0);
                Offered::BypassAndOpen
            }
            _ => Offered::Bypass,
        }
    }

    /// Has the logged writes to `blocks` drained, if there are any. The map may be used or changed
    /// there once the overlay has evicted the returned sequence.
    pub(super) fn flush(&mut self, index: ContainerIndex, blocks: &Range<u32>) -> Option<Sequence> {
        let newest = self.overlay.newest_in(index, blocks)?;
        self.want(index, newest);
        Some(newest)
    }

    /// Drains the container, and logs no write to it until [`Self::end_zeroing`].
    pub(super) fn begin_zeroing(&mut self, index: ContainerIndex) {
        self.zeroings.push(index);
    }

    pub(super) fn end_zeroing(&mut self, index: ContainerIndex) {
        let at = self.zeroings.iter().position(|it| *it == index);
        self.zeroings.swap_remove(at.expect("a zeroing ends once"));
    }

    /// Whether the map has every write to the container that was or may yet be acknowledged.
    pub(super) fn is_drained(&self, index: ContainerIndex) -> bool {
        let queued = self.held.iter().chain(&self.queue).map(|(write, ..)| write);
        let mut unanswered = queued.chain(self.appending_writes());
        (!self.overlay.has_pending(index) && unanswered.all(|write| write.index != index))
            || active(Mutant::ZeroingPassesLoggedWrite)
    }

    /// Drains and closes the log, and keeps it closed until then or [`Self::resume`].
    pub(super) fn suspend(&mut self, until: Instant) {
        self.suspended_until = self.suspended_until.max(until);
        self.stop(Instant::default());
    }

    pub(super) fn resume(&mut self) {
        self.suspended_until = Instant::default();
    }
}

/// What the driver reports.
impl<W> WriteLog<W> {
    /// The shard has opened the range.
    pub(super) fn opened(&mut self, now: Instant) {
        if self.phase == LogPhase::Opening {
            (self.phase, self.sample) = (LogPhase::Open, (0, 0));
            (self.opened_at, self.last_write_at) = (now, now);
            self.allowance.is_exhausted = false;
        }
    }

    /// The shard was not asked to open the range, so there is nothing to close.
    pub(super) fn not_opened(&mut self, now: Instant) {
        (self.phase, self.paused_until) = (LogPhase::Closed, now + FAULT_PAUSE);
    }

    /// Drains and closes the log, and keeps it closed until then.
    pub(super) fn stop(&mut self, until: Instant) {
        self.paused_until = self.paused_until.max(until);
        if matches!(self.phase, LogPhase::Opening | LogPhase::Open) {
            self.phase = LogPhase::Closing;
            let queued = self.held.drain(..).chain(self.queue.drain(..));
            let writers = queued.map(|(_, writer, _)| writer);
            (self.effects).extend(writers.map(|it| Effect::Answer(it, LogOutcome::Declined)));
        }
    }

    /// The opening or an append has failed, or has an unknown outcome, or the lease has lapsed.
    pub(super) fn fail(&mut self, now: Instant) {
        self.stop(now + FAULT_PAUSE);
        self.phase = LogPhase::Broken;
        for blob in self.appending.drain(..) {
            let containers = blob.record.writes.iter().map(|write| write.index);
            self.in_doubt.extend(containers.zip(blob.writers));
        }
    }

    /// The attachment is lost. Nothing is answered or admitted any more.
    pub(super) fn abandon(&mut self) {
        self.fail(Instant::default());
        self.in_doubt.clear();
        self.effects.clear();
    }

    /// Whether the answer of the blob's stores still matters.
    pub(super) fn is_appending(&self, sequence: Sequence) -> bool {
        self.appending.iter().any(|blob| blob.sequence == sequence)
    }

    /// A quorum has stored the blob, and the lease still holds.
    pub(super) fn stored(&mut self, sequence: Sequence) {
        let mut blobs = self.appending.iter_mut();
        if let Some(blob) = blobs.find(|blob| blob.sequence == sequence) {
            blob.is_stored = true;
        }
        while let Some(blob) = self.appending.pop_front_if(|blob| blob.is_stored) {
            for position in blob.record.positions {
                self.overlay.evict(position.index, position.last);
            }
            for write in blob.record.writes {
                let index = write.index;
                if self.overlay.insert(write, blob.sequence) >= DRAIN_BYTES {
                    self.wanted.entry(index).or_insert(blob.sequence);
                }
            }
            let writers = blob.writers.into_iter();
            (self.effects).extend(writers.map(|it| Effect::Answer(it, LogOutcome::Logged)));
        }
    }

    /// The map has all writes of the container's drain, and `ceiling` is the container's next sequence.
    /// Returns the last blob that the drain has covered.
    pub(super) fn drained(&mut self, index: ContainerIndex, ceiling: Sequence) -> Sequence {
        self.draining.remove(&index);
        let (first, last) = self.overlay.end_drain(index);
        self.positions.push(Position {
            index,
            first,
            last,
            ceiling,
        });
        if active(Mutant::BypassBeforePosition) {
            self.overlay.evict(index, last);
        }
        last
    }

    /// The shard has applied the trim.
    pub(super) fn trimmed(&mut self, now: Instant) {
        let trim = self.trimming.take().expect("a trim ends once");
        let below = if trim.closes { self.next() } else { trim.below };
        self.blobs.drain(..self.distance(below));
        (self.mark, self.trimmed_at) = (below, now);
        if trim.closes {
            (self.phase, self.overlay) = (LogPhase::Closed, Overlay::default());
            self.positions.clear();
            self.wanted.clear();
        }
        if let Some(keeps) = trim.keeps.or(trim.closes.then(Vec::new)) {
            self.overlay.retain(&keeps);
            let is_released = |(index, _): &mut (_, W)| keeps.binary_search(index).is_err();
            let writers = self.in_doubt.extract_if(.., is_released);
            (self.effects).extend(writers.map(|(_, it)| Effect::Answer(it, LogOutcome::Declined)));
        }
    }

    /// The data in its overlay, and on its way there.
    pub(super) fn held_bytes(&self) -> u64 {
        let appending = self.appending.front();
        self.overlay.bytes() + appending.map_or(0, |blob| self.bytes_from(blob.sequence))
    }

    /// Whether writers or the close wait for its drains.
    pub(super) fn is_pressed(&self) -> bool {
        self.phase != LogPhase::Open
            || !self.held.is_empty()
            || (!self.queue.is_empty() && !self.has_room())
    }

    /// The writes that wait for a blob.
    pub(super) fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Returns what is to be done, and when to step again if a queued write waits for its turn. The
    /// other timers need a step only every so often.
    pub(super) fn step(
        &mut self,
        now: Instant,
        allowance: Allowance,
    ) -> (Vec<Effect<W>>, Option<Instant>) {
        self.allowance = allowance;
        if let Some(pause) = self.reason_to_stop(now) {
            self.stop(now + pause);
        }
        if matches!(self.phase, LogPhase::Open | LogPhase::Closing) {
            self.hold_back();
            while self.append(now) {}
        }
        if !matches!(self.phase, LogPhase::Closed | LogPhase::Opening) {
            self.start_drains(now);
            self.start_trim(now);
        }
        let due = self.held_until(now).filter(|_| !self.queue.is_empty());
        (std::mem::take(&mut self.effects), due)
    }
}

/// The decisions of a step.
impl<W> WriteLog<W> {
    fn next(&self) -> Sequence {
        Sequence(self.mark.0 + self.blobs.len() as u64)
    }

    fn distance(&self, sequence: Sequence) -> usize {
        usize::try_from(sequence.0.saturating_sub(self.mark.0)).expect("a log is short")
    }

    fn bytes_from(&self, sequence: Sequence) -> u64 {
        let blob = self.blobs.get(self.distance(sequence));
        blob.map_or(0, |(before, _)| self.sent_bytes - before)
    }

    fn sent_at(&self, sequence: Sequence) -> Instant {
        self.blobs[self.distance(sequence)].1
    }

    fn oldest_needed(&self) -> Sequence {
        let is_needed = |(_, index): &(Sequence, ContainerIndex)| {
            !(active(Mutant::LogTrimmedBeforeCommit) && self.draining.contains_key(index))
        };
        let oldest = self.overlay.pending().find(is_needed).map(|(it, _)| it);
        let appending = self.appending.front().map(|blob| blob.sequence);
        oldest.or(appending).unwrap_or_else(|| self.next())
    }

    fn has_room(&self) -> bool {
        let limit = self.allowance.limit_bytes;
        self.held_bytes() < self.allowance.overlay_bytes
            && self.bytes_from(self.oldest_needed()) < limit
            && self.bytes_from(self.mark) < limit + limit / 2
    }

    fn want(&mut self, index: ContainerIndex, sequence: Sequence) {
        let wanted = self.wanted.entry(index).or_insert(sequence);
        *wanted = sequence.max(*wanted);
    }

    /// If the open log is to close: how long it then stays closed.
    fn reason_to_stop(&self, now: Instant) -> Option<Duration> {
        if self.phase != LogPhase::Open {
            return None;
        }
        let (drains, writes) = self.sample;
        let waiting_since = self.queue.front().map(|(_, _, since)| since);
        let mut waits = waiting_since.into_iter().chain(self.draining.values());
        if drains >= SAMPLE_DRAINS
            && writes < 2 * drains
            && waiting_since.is_some()
            && !self.has_room()
        {
            Some(LONG_PAUSE)
        } else if waits.any(|since| now.since(*since) >= STALL) {
            Some(FAULT_PAUSE)
        } else {
            let is_over =
                now.since(self.last_write_at) >= IDLE || now.since(self.opened_at) >= LIFETIME;
            is_over.then_some(Duration::ZERO)
        }
    }

    fn appending_writes(&self) -> impl Iterator<Item = &Write> {
        self.appending.iter().flat_map(|blob| &blob.record.writes)
    }

    /// Whether a drain of `write`'s container would give older data a version above the write's floor.
    fn conflicts_with_drain(&self, write: &Write) -> bool {
        self.overlay.is_replaced_by(write) && !active(Mutant::DrainPassesLoggedWrite)
    }

    /// Takes the writes that have to wait for a drain out of the queue, and puts the others back.
    fn hold_back(&mut self) {
        let waits = |log: &Self, write: &Write| {
            (log.draining.contains_key(&write.index) || log.postponed.contains(&write.index))
                && log.conflicts_with_drain(write)
        };
        if !self.held.is_empty() || self.queue.iter().any(|(write, ..)| waits(self, write)) {
            let queued = std::mem::take(&mut self.held).into_iter();
            let queued = queued.chain(std::mem::take(&mut self.queue));
            (self.held, self.queue) = queued.partition(|(write, ..)| waits(self, write));
        }
    }

    /// Until when the last blob with writes holds the next one back, so that writes share it.
    fn held_until(&self, now: Instant) -> Option<Instant> {
        let last = (self.appending.iter()).rfind(|blob| !blob.writers.is_empty())?;
        Some(self.sent_at(last.sequence) + HOLD_MAX).filter(|until| now < *until)
    }

    /// How many of the queued writes go into a blob now.
    fn writes_due(&self, now: Instant) -> usize {
        let most = APPEND_BYTES.min(self.allowance.limit_bytes / 2).max(1);
        let mut bytes = 0;
        let fitting = self.queue.iter().take_while(|(write, ..)| {
            let is_first = bytes == 0;
            bytes += write.data.len() as u64;
            is_first || bytes <= most
        });
        let count = fitting.count();
        let is_due = count > 0 && (bytes >= most || self.held_until(now).is_none());
        if is_due && self.has_room() { count } else { 0 }
    }

    /// Sends one blob, if one is due.
    fn append(&mut self, now: Instant) -> bool {
        let count = self.writes_due(now);
        if count == 0 && (self.positions.is_empty() || !self.appending.is_empty()) {
            return false;
        }
        let taken = self.queue.drain(..count);
        let (writes, writers) = taken.map(|(write, writer, _)| (write, writer)).unzip();
        let positions = self.positions.len().min(APPEND_POSITIONS_MAX);
        let positions = self.positions.drain(..positions).collect();
        let sequence = self.next();
        let record = Record {
            is_exact: true,
            writes,
            positions,
            previous: Vec::new(),
        };
        self.blobs.push_back((self.sent_bytes, now));
        self.sent_bytes +=
            (record.encoded_bytes() as u64).max(self.allowance.limit_bytes / BLOBS_MAX);
        self.effects.push(Effect::Append(sequence, record.clone()));
        self.appending.push_back(Appending {
            sequence,
            record,
            writers,
            is_stored: false,
        });
        true
    }

    /// The overlay's size from which on its oldest containers are drained.
    fn backlog_bytes(&self, now: Instant) -> u64 {
        let older = (self.blobs).partition_point(|(_, sent_at)| now.since(*sent_at) > BACKLOG_TIME);
        let recent_bytes = self.bytes_from(Sequence(self.mark.0 + older as u64));
        (recent_bytes.max(BACKLOG_BYTES_MIN)).min(self.allowance.overlay_bytes / 8 * 7)
    }

    fn start_drains(&mut self, now: Instant) {
        let overlay = &self.overlay;
        (self.wanted).retain(|index, sequence| !overlay.is_committed(*index, *sequence));
        // What would stay in the overlay if the containers so far were drained.
        let (mut staying_bytes, backlog_bytes) = (overlay.bytes(), self.backlog_bytes(now));
        let is_due = |(oldest, index): &(Sequence, ContainerIndex)| {
            let is_crowded = staying_bytes >= backlog_bytes;
            staying_bytes -= overlay.bytes_of(*index);
            is_crowded
                || self.phase != LogPhase::Open
                || self.bytes_from(*oldest) >= self.allowance.limit_bytes / 4 * 3
                || now.since(self.sent_at(*oldest)) >= DRAIN_AGE
        };
        let oldest = overlay.pending().take_while(is_due).map(|(_, index)| index);
        let oldest = oldest.filter(|index| !self.draining.contains_key(index));
        let drains_max = match self.phase {
            LogPhase::Open => DRAINS_MAX,
            _ => CLOSING_DRAINS_MAX,
        };
        let oldest = oldest.take(drains_max.saturating_sub(self.draining.len()));
        let awaited = (self.wanted.keys()).chain(self.in_doubt.iter().map(|(index, _)| index));
        let zeroed = (self.zeroings.iter()).filter(|_| !active(Mutant::ZeroingPassesLoggedWrite));
        let awaited = awaited.chain(zeroed).chain(&self.postponed);
        let due = Vec::from_iter(awaited.copied().chain(oldest));
        self.postponed.clear();
        for index in due {
            let conflicts =
                |write: &Write| write.index == index && self.conflicts_with_drain(write);
            if !self.draining.contains_key(&index) && self.appending_writes().any(conflicts) {
                self.postponed.insert(index);
            } else if let Some(writes) = self.overlay.begin_drain(index) {
                if self.sample.0 >= 2 * SAMPLE_DRAINS {
                    self.sample = (self.sample.0 / 2, self.sample.1 / 2);
                }
                self.sample = (self.sample.0 + 1, self.sample.1 + writes.len());
                self.draining.insert(index, now);
                self.effects.push(Effect::Drain(writes));
            }
        }
    }

    /// The containers that a broken log still needs, if it is time to release others. It can record no
    /// positions, and its close waits for every drain.
    fn keeps(&self, now: Instant) -> Option<Vec<ContainerIndex>> {
        if self.phase != LogPhase::Broken || now.since(self.trimmed_at) < RELEASE_PERIOD {
            return None;
        }
        let mut keeps = Vec::from_iter(self.overlay.pending().map(|(_, index)| index));
        keeps.sort_unstable();
        let mut held = (self.overlay.containers()).chain(self.in_doubt.iter().map(|it| it.0));
        let releases = held.any(|index| keeps.binary_search(&index).is_err());
        releases.then_some(keeps)
    }

    fn start_trim(&mut self, now: Instant) {
        if self.trimming.is_some() {
            return;
        }
        let closes = match self.phase {
            LogPhase::Closing => self.overlay.is_empty() && self.appending.is_empty(),
            LogPhase::Broken => self.overlay.pending().next().is_none(),
            _ => false,
        };
        let (from, mut below) = (self.mark, self.oldest_needed());
        let free_bytes = self.bytes_from(from) - self.bytes_from(below);
        let is_due = now.since(self.trimmed_at) >= TRIM_PERIOD
            || free_bytes >= self.allowance.limit_bytes / 4;
        if closes && active(Mutant::LogReopensBelowMark) {
            below = from;
        }
        let keeps = self.keeps(now).filter(|_| !closes);
        if closes || keeps.is_some() || (is_due && below > from) {
            let trim = Trim {
                from,
                below,
                closes,
                keeps,
            };
            self.trimming = Some(trim.clone());
            self.effects.push(Effect::Trim(trim));
        }
    }
}
