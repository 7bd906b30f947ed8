//! A replay after a loss, against every moment of a holder's life.
//!
//! The replay gets any subset of the log's blobs, and the map as it was at any earlier time. Each block
//! must then have the newest acknowledged write among those, and keep what the map has if that is later.

use std::collections::BTreeSet;
use std::time::Duration;

use hedgerow_env::{BlobName, ContainerIndex, Instant, Random, Sequence, WriterId};
use hedgerow_protocol::{Digest, LogScope, MapTarget, Version};

use super::budget::Allowance;
use super::record::{BLOCK_BYTES, Position, Record, Write};
use super::replay::Replay;
use super::suspect::{Evidence, Verdict};
use super::write_log::{Effect, LogOutcome, Offered, WriteLog};
use crate::container::KnownExtent;

const BLOCKS: u32 = 6;
const INDEX: ContainerIndex = ContainerIndex(0);
const WRITER: WriterId = WriterId(4);

fn version(sequence: u64) -> Version {
    Version {
        writer: WRITER,
        sequence: Sequence(sequence),
    }
}

/// Changes are numbered in their order, and a write has its number as its data.
fn write(block: u32, number: u32, floor: u64) -> Write {
    Write {
        index: INDEX,
        first_block: block,
        data: number.to_le_bytes().repeat(BLOCK_BYTES / 4).into(),
        floor: Sequence(floor),
        is_lost: false,
    }
}

fn number(write: &Write) -> u32 {
    u32::from_le_bytes(*write.data.first_chunk().unwrap())
}

fn extent(block: u32, version: Option<Version>, target: MapTarget) -> KnownExtent {
    KnownExtent {
        first_block: block,
        blocks: 1,
        target,
        version,
        missing: None,
    }
}

fn data() -> MapTarget {
    MapTarget::Data {
        blob: BlobName {
            sequence: Sequence(1),
            ..BlobName::default()
        },
        unit: 0,
        unit_offset_blocks: 0,
        digest: Digest(0),
    }
}

/// One container's map, in which holes vanish at once.
#[derive(Debug, Clone, Default)]
struct Map {
    /// The version of each block's entry, and the number of its last change.
    blocks: [(Option<Version>, u32); BLOCKS as usize],
    zeroed: Option<Version>,
}

impl Map {
    /// The number of each block's last change after a replay of `replay`.
    fn after(&self, mut replay: Replay) -> [u32; BLOCKS as usize] {
        let evidence = Evidence {
            writer: WRITER,
            has_positions: false,
            zeroed: self.zeroed,
        };
        let entries = (0..).zip(self.blocks);
        let extents = Vec::from_iter(entries.map(|(block, it)| extent(block, it.0, data())));
        for suspect in replay.take_suspects() {
            if suspect.judge(&extents, evidence)[0].1 == Verdict::Replayed {
                replay.restore(suspect.blob, suspect.write);
            }
        }
        let mut numbers = self.blocks.map(|it| it.1);
        for write in replay.drains(Some(LogScope::default())).concat() {
            numbers[write.first_block as usize] = number(&write);
        }
        numbers
    }
}

enum Job {
    Store(Sequence),
    /// What is left of a drain. Each write has a commit of its own.
    Drain(Vec<Write>),
    Zero(u32, u32),
}

#[derive(Default)]
struct Holder {
    log: WriteLog<Write>,
    now: Instant,
    last_number: u32,
    last_sequence: u64,
    locked: BTreeSet<u32>,
    jobs: Vec<Job>,
    blobs: Vec<(Sequence, Record)>,
    acknowledged: BTreeSet<u32>,
    map: Map,
}

impl Holder {
    fn take_version(&mut self) -> Version {
        self.last_sequence += 1;
        version(self.last_sequence)
    }

    fn change(&mut self, block: u32, random: &mut Random) {
        if self.locked.contains(&block) {
            return;
        }
        self.last_number += 1;
        let write = write(block, self.last_number, 0);
        if random.chance(1, 12) {
            self.locked.insert(block);
            self.log.begin_zeroing(INDEX);
            self.log.flush(INDEX, &write.blocks());
            return self.jobs.push(Job::Zero(block, self.last_number));
        }
        match self.log.offer(self.now, true, || (write.clone(), write)) {
            Offered::Queued => _ = self.locked.insert(block),
            Offered::BypassAndOpen => self.log.opened(self.now),
            Offered::Bypass => {}
        }
    }

    fn run(&mut self, job: Job) {
        match job {
            Job::Store(blob) => self.log.stored(blob),
            Job::Drain(mut writes) => match writes.pop() {
                Some(write) => {
                    let entry = (Some(self.take_version()), number(&write));
                    self.map.blocks[write.first_block as usize] = entry;
                    self.jobs.push(Job::Drain(writes));
                }
                None => _ = self.log.drained(INDEX, Sequence(self.last_sequence + 1)),
            },
            Job::Zero(block, number) => {
                let logged = self.log.overlay().newest_in(INDEX, &(block..block + 1));
                if logged.is_some() || !self.log.is_drained(INDEX) {
                    return self.jobs.push(Job::Zero(block, number));
                }
                self.map.zeroed = Some(self.take_version());
                self.map.blocks[block as usize] = (None, number);
                self.log.end_zeroing(INDEX);
                self.locked.remove(&block);
            }
        }
    }

    fn step(&mut self) {
        let allowance = Allowance {
            limit_bytes: 1 << 30,
            overlay_bytes: 1 << 30,
            is_exhausted: false,
        };
        self.now = self.now + Duration::from_millis(2);
        for effect in self.log.step(self.now, allowance).0 {
            match effect {
                Effect::Answer(write, outcome) => {
                    self.locked.remove(&write.first_block);
                    let is_logged = outcome == LogOutcome::Logged;
                    self.acknowledged.extend(is_logged.then(|| number(&write)));
                }
                Effect::Append(blob, mut record) => {
                    for write in &mut record.writes {
                        write.floor = Sequence(self.last_sequence + 1);
                    }
                    self.blobs.push((blob, record));
                    self.jobs.push(Job::Store(blob));
                }
                Effect::Drain(writes) => self.jobs.push(Job::Drain(writes)),
                Effect::Trim(_) => self.log.trimmed(self.now),
            }
        }
    }

    /// Replays some of the blobs into `map`.
    fn check(&self, map: &Map, random: &mut Random) {
        let (mut replay, mut wanted) = (Replay::default(), map.blocks.map(|it| it.1));
        for (blob, record) in self.blobs.iter().filter(|_| random.chance(3, 4)) {
            replay.add(*blob, record.clone());
            for write in &record.writes {
                let newest = &mut wanted[write.first_block as usize];
                if self.acknowledged.contains(&number(write)) {
                    *newest = number(write).max(*newest);
                }
            }
        }
        let found = map.after(replay);
        let is_right = found.iter().zip(wanted).all(|(found, it)| *found >= it);
        assert!(is_right, "{found:?} instead of {wanted:?}, from {map:?}");
    }
}

#[test]
fn a_replay_after_a_loss_returns_every_logged_write_and_undoes_no_later_one() {
    let mut acknowledged = 0;
    for seed in 0..40 {
        let (mut holder, mut maps) = (Holder::default(), Vec::new());
        let random = &mut Random::from_seed(seed);
        for _ in 0..300 {
            let block = u32::try_from(random.below(BLOCKS.into())).unwrap();
            match random.below(10) {
                0..4 => holder.change(block, random),
                4 => _ = holder.log.flush(INDEX, &(block..block + 1)),
                _ if holder.jobs.is_empty() => {}
                _ => {
                    let at = random.index(holder.jobs.len());
                    let job = holder.jobs.swap_remove(at);
                    holder.run(job);
                }
            }
            holder.step();
            maps.push(holder.map.clone());
            holder.check(&holder.map, random);
            holder.check(&maps[random.index(maps.len())], random);
        }
        acknowledged += holder.acknowledged.len();
    }
    assert!(acknowledged > 400, "{acknowledged} writes were logged");
}

/// The verdict on a write of floor 7 in blob 1. Blob 3 has the position of a drain of blobs 1 and 2,
/// which ended below sequence 9. Only `blobs` have survived.
fn verdict(is_exact: bool, blobs: &[u64], entry: &KnownExtent, zeroed: Option<Version>) -> Verdict {
    let position = Position {
        index: INDEX,
        first: Sequence(1),
        last: Sequence(2),
        ceiling: Sequence(9),
    };
    let mut replay = Replay::default();
    for blob in blobs.iter().copied() {
        let record = Record {
            is_exact,
            writes: Vec::from_iter((blob == 1).then(|| write(0, 1, 7))),
            positions: Vec::from_iter((blob == 3).then_some(position)),
            previous: Vec::new(),
        };
        replay.add(Sequence(blob), record);
    }
    let evidence = Evidence {
        writer: WRITER,
        has_positions: false,
        zeroed,
    };
    replay.take_suspects()[0].judge(std::slice::from_ref(entry), evidence)[0].1
}

#[test]
fn a_lost_block_is_restored_only_if_the_log_proves_that_it_had_no_later_write() {
    let lost = MapTarget::lost(BlobName::default().container);
    for (blobs, sequence, wanted) in [
        (&[1][..], 6, Verdict::Replayed),
        (&[1, 2, 3], 8, Verdict::Replayed),
        (&[1, 2, 3], 9, Verdict::Skipped),
        (&[1, 3], 8, Verdict::Skipped),
        (&[1, 2], 8, Verdict::Skipped),
    ] {
        let entry = extent(0, Some(version(sequence)), lost);
        assert_eq!(verdict(true, blobs, &entry, None), wanted, "{blobs:?}");
    }
}

#[test]
fn a_stale_log_does_not_undo_a_revert() {
    let revert = Version {
        writer: WriterId(WRITER.0 + 1),
        sequence: Sequence(1),
    };
    let entry = extent(0, Some(version(6)), data());
    assert_eq!(verdict(true, &[1], &entry, None), Verdict::Replayed);
    assert_eq!(verdict(true, &[1], &entry, Some(revert)), Verdict::Skipped);
}

#[test]
fn a_floor_of_the_first_release_decides_only_for_older_versions() {
    for (blobs, entry, wanted) in [
        (
            &[1][..],
            extent(0, Some(version(6)), data()),
            Verdict::Replayed,
        ),
        (&[1], extent(0, None, MapTarget::Hole), Verdict::Replayed),
        (
            &[1],
            extent(0, Some(version(7)), data()),
            Verdict::Undecided,
        ),
        (
            &[1],
            extent(0, Some(version(7)), MapTarget::Hole),
            Verdict::Skipped,
        ),
        (
            &[1, 3],
            extent(0, Some(version(7)), data()),
            Verdict::Skipped,
        ),
        (&[1, 3], extent(0, None, MapTarget::Hole), Verdict::Skipped),
    ] {
        assert_eq!(verdict(false, blobs, &entry, None), wanted, "{entry:?}");
    }
}
