//! The pacer against a model of containers, with a writer far faster than compaction.

use hedgerow_env::Random;
use hedgerow_protocol::RowPosition;

use super::*;

const MIB: u64 = 1 << 20;
/// The model's block, and the blocks of its largest blob.
const BLOCK: u64 = 4096;
const BLOB: usize = 256;
/// Blocks of a container: 1 GiB.
const CONTAINER: usize = 1 << 18;
const FIRST: ContainerIndex = ContainerIndex(0);

#[derive(Default)]
struct Container {
    /// The blob of each block.
    map: BTreeMap<usize, usize>,
    /// Stored and live blocks of each blob.
    blobs: Vec<(u64, u64)>,
}

impl Container {
    fn is_sparse(&self, blob: usize, crowding: Crowding) -> bool {
        let (stored, live) = self.blobs[blob];
        live > 0 && live * 100 <= stored * u64::from(crowding.live_percent())
    }
}

#[derive(Default)]
struct Disk {
    pacer: Pacer,
    containers: BTreeMap<ContainerIndex, Container>,
    /// In blocks.
    stored: u64,
    live: u64,
    moved: u64,
    /// Writes that had to wait.
    delayed: u64,
}

impl Disk {
    fn put(&mut self, index: ContainerIndex, blocks: &[usize]) {
        let container = self.containers.entry(index).or_default();
        let count = blocks.len() as u64;
        container.blobs.push((count, count));
        self.stored += count;
        for block in blocks {
            let Some(old) = container.map.insert(*block, container.blobs.len() - 1) else {
                self.live += 1;
                continue;
            };
            let (stored, live) = &mut container.blobs[old];
            *live -= 1;
            self.stored -= if *live == 0 { *stored } else { 0 };
        }
    }

    /// Compaction gets a turn only while the writer waits. The bound holds after each write.
    fn write(&mut self, first: usize, blocks: usize) {
        self.delayed += u64::from(self.pacer.is_over_limit());
        while self.pacer.is_over_limit() {
            assert_eq!(self.step(), Some(Pace::Full));
        }
        let index = ContainerIndex(u32::try_from(first / CONTAINER).unwrap());
        self.put(index, &Vec::from_iter(first..first + blocks));
        self.pacer
            .note(index, Changed::Written(blocks as u64 * BLOCK));
        let (stored, live) = (self.stored * BLOCK, self.live * BLOCK);
        assert!(
            stored <= 5 * live + DEBT_BYTES_MAX + MIB,
            "{stored} for {live}"
        );
    }

    fn step(&mut self) -> Option<Pace> {
        let (index, pace) = self.pacer.plan(Instant::default(), false)?;
        let outcome = match self.pacer.begin(index) {
            CompactionStep::Count { .. } => self.count(index),
            CompactionStep::Move { from } => self.relocate(index, from.row.first_block as usize),
        };
        self.pacer.end(index, outcome, Instant::default());
        Some(pace)
    }

    fn count(&self, index: ContainerIndex) -> StepOutcome {
        let container = &self.containers[&index];
        let mut count = GarbageCount::default();
        for (blob, (stored, live)) in container.blobs.iter().enumerate() {
            count.live_bytes += live * BLOCK;
            count.garbage_bytes +=
                u64::from(container.is_sparse(blob, self.pacer.crowding)) * (stored - live) * BLOCK;
        }
        StepOutcome::Counted { count, next: None }
    }

    fn relocate(&mut self, index: ContainerIndex, first: usize) -> StepOutcome {
        let container = &self.containers[&index];
        let sparse = container.map.range(first..);
        let sparse = sparse.filter(|(_, blob)| container.is_sparse(**blob, self.pacer.crowding));
        let mut blocks: Vec<usize> = sparse.map(|(block, _)| *block).take(BLOB + 1).collect();
        let next = blocks.get(BLOB).map(|block| Cursor {
            row: RowPosition {
                first_block: u32::try_from(*block).unwrap(),
                overwritten: None,
            },
            ..Cursor::FIRST
        });
        blocks.truncate(BLOB);
        self.put(index, &blocks);
        self.moved += blocks.len() as u64;
        StepOutcome::Moved {
            bytes: blocks.len() as u64 * BLOCK,
            next,
            skipped: false,
            is_cut: false,
        }
    }
}

#[test]
fn writes_of_which_one_block_survives_stay_within_the_bound() {
    for containers in [1, 50] {
        let mut disk = Disk::default();
        for round in 0..1000 {
            disk.write(round % containers * CONTAINER + round / containers, BLOB);
        }
        assert!(disk.delayed > 0);
        while disk.step().is_some() {}
        assert!(disk.stored <= 4 * disk.live);
    }
}

#[test]
fn random_overwrites_of_large_blobs_stay_within_the_bound_and_move_little() {
    let (mut disk, mut random) = (Disk::default(), Random::from_seed(1));
    let (blobs, writes) = (64, 100_000);
    (0..blobs).for_each(|blob| disk.write(blob * BLOB, BLOB));
    for _ in 0..writes {
        disk.write(random.index(blobs * BLOB), 1);
    }
    assert!((1..writes / 3).contains(&disk.moved), "{}", disk.moved);
}

/// The peak of stored bytes and the moved bytes, in percent of the live and of the written ones, when
/// 256 MiB are overwritten twice in batches of 32 random blocks.
fn overwritten_in_batches(crowding: Crowding) -> (u64, u64) {
    let (mut disk, mut random) = (Disk::default(), Random::from_seed(1));
    disk.pacer.crowding = crowding;
    let (blocks, mut peak) = (256 * BLOB, 0);
    (0..256).for_each(|blob| disk.write(blob * BLOB, BLOB));
    for _ in 0..2 * blocks / 32 {
        disk.put(FIRST, &[(); 32].map(|()| random.index(blocks)));
        disk.pacer.note(FIRST, Changed::Written(32 * BLOCK));
        // One step for each batch, which is what a brisk pace gets beside a queue of 32.
        if let Some((_, Pace::Brisk | Pace::Full)) = disk.pacer.plan(Instant::default(), false) {
            disk.step();
        }
        assert!(!disk.pacer.is_over_limit());
        peak = peak.max(disk.stored);
    }
    (peak * 100 / disk.live, disk.moved * 50 / disk.live)
}

#[test]
fn crowded_stores_keep_less_garbage_and_move_more() {
    let (peak, moved) = overwritten_in_batches(Crowding::Roomy);
    assert!(peak > 200 && moved <= 33, "{peak} {moved}");
    let (peak, moved) = overwritten_in_batches(Crowding::Tight);
    assert!(peak < 155 && moved <= 233, "{peak} {moved}");
}

#[test]
fn critical_stores_hold_a_writer_to_what_is_freed() {
    let (mut disk, mut random) = (Disk::default(), Random::from_seed(1));
    let blocks = 512 * BLOB;
    (0..512).for_each(|blob| disk.write(blob * BLOB, BLOB));
    disk.pacer.set_crowding(Crowding::Critical);
    let bound = disk.live * 10 / 9 + DEBT_BYTES_MAX / BLOCK + BLOB as u64;
    for _ in 0..blocks / 2 {
        disk.write(random.index(blocks), 1);
        assert!(disk.stored <= bound, "{} of {bound}", disk.stored);
    }
    assert!(disk.delayed > 0);
}

#[test]
fn fuller_stores_bring_a_pass_over_unchanged_containers() {
    let mut disk = Disk::default();
    disk.write(0, BLOB);
    disk.write(0, BLOB / 3);
    while disk.step().is_some() {}
    assert!(disk.stored > disk.live);
    disk.pacer.set_crowding(Crowding::Tight);
    while disk.step().is_some() {}
    assert_eq!(disk.stored, disk.live);
}

#[test]
fn the_pace_follows_the_garbage() {
    let mut disk = Disk::default();
    disk.write(0, BLOB);
    assert_eq!([disk.step(), disk.step()], [Some(Pace::Gentle), None]);
    for round in 0..1000 {
        disk.write(round, BLOB);
        // Brisk compaction that keeps up makes no writer wait.
        while let Some((_, Pace::Brisk)) = disk.pacer.plan(Instant::default(), false) {
            disk.step();
        }
    }
    assert_eq!(disk.delayed, 0);
    assert!(disk.stored * BLOCK < 32 * MIB);
    assert!(disk.pacer.steps < 200, "{}", disk.pacer.steps);
}

#[test]
fn a_discard_hurries_compaction_and_makes_no_writer_wait() {
    let (mut pacer, now) = (Pacer::default(), Instant::default());
    assert!(pacer.note(FIRST, Changed::Discarded(960 * MIB)));
    pacer.begin(FIRST);
    let count = GarbageCount {
        live_bytes: 64 * MIB,
        garbage_bytes: 960 * MIB,
    };
    pacer.end(FIRST, StepOutcome::Counted { count, next: None }, now);
    pacer.note(FIRST, Changed::Written(MIB));
    assert_eq!(pacer.plan(now, false), Some((FIRST, Pace::Brisk)));
    assert!(!pacer.is_over_limit());
}

#[test]
fn no_writer_waits_for_a_container_that_cannot_be_compacted() {
    let now = Instant::default();
    let mut pacer = Pacer::default();
    pacer.note(FIRST, Changed::Written(1 << 30));
    assert!(pacer.is_over_limit());
    pacer.begin(FIRST);
    pacer.end(FIRST, StepOutcome::Failed(Setback::Read), now);
    assert!(!pacer.is_over_limit());
    assert!(pacer.plan(now, false).is_none());
    assert!(pacer.plan(now + RETRY_PAUSE, false).is_some());
}

/// Takes every step that is due at `now`, with these counts; no move frees anything.
fn passes(pacer: &mut Pacer, now: Instant, live_bytes: u64, garbage_bytes: u64) -> u32 {
    let mut passes = 0;
    while let Some((index, _)) = pacer.plan(now, true) {
        let outcome = match pacer.begin(index) {
            CompactionStep::Count { .. } => {
                passes += 1;
                let count = GarbageCount {
                    live_bytes,
                    garbage_bytes,
                };
                StepOutcome::Counted { count, next: None }
            }
            CompactionStep::Move { .. } => StepOutcome::Moved {
                bytes: 0,
                next: None,
                skipped: false,
                is_cut: false,
            },
        };
        pacer.end(index, outcome, now);
        assert!(passes <= 1, "it spins");
    }
    passes
}

#[test]
fn little_garbage_is_moved_briskly_only_on_a_nearly_full_store() {
    let (mut pacer, now) = (Pacer::default(), Instant::default());
    pacer.know(FIRST);
    pacer.begin(FIRST);
    let count = GarbageCount {
        live_bytes: MIB,
        garbage_bytes: MIB,
    };
    pacer.end(FIRST, StepOutcome::Counted { count, next: None }, now);
    pacer.begin(FIRST);
    let mut next = Cursor::FIRST;
    next.row.first_block = 8;
    let moved = StepOutcome::Moved {
        bytes: BLOCK,
        next: Some(next),
        skipped: false,
        is_cut: false,
    };
    pacer.end(FIRST, moved, now);
    assert_eq!(pacer.plan(now, false), Some((FIRST, Pace::Gentle)));
    pacer.set_crowding(Crowding::Critical);
    assert_eq!(pacer.plan(now, false), Some((FIRST, Pace::Brisk)));
}

/// A reverted clone can refer to a mostly dead blob of its parent.
#[test]
fn garbage_that_no_move_frees_costs_one_pass_and_keeps_no_writer_waiting() {
    let (mut pacer, now) = (Pacer::default(), Instant::default());
    pacer.expect_history(now);
    pacer.note(FIRST, Changed::Written(1 << 30));
    assert_eq!(passes(&mut pacer, now, MIB, 1 << 30), 1);
    pacer.note(FIRST, Changed::Written(MIB));
    assert!(!pacer.is_over_limit());
    assert_eq!(pacer.plan(now, false), Some((FIRST, Pace::Gentle)));
}

#[test]
fn overwrites_whose_old_data_a_snapshot_keeps_are_no_debt_after_one_count() {
    let (mut pacer, now) = (Pacer::default(), Instant::default());
    pacer.expect_history(now);
    pacer.note(FIRST, Changed::Written(1 << 30));
    assert_eq!(passes(&mut pacer, now, 2 << 30, 0), 1);
    pacer.note(FIRST, Changed::Written(2 << 30));
    assert!(!pacer.is_over_limit());
}

#[test]
fn only_a_disk_with_history_is_recounted_and_ever_more_rarely_while_nothing_changes() {
    let counted_at = |has_history: bool| {
        let mut pacer = Pacer::default();
        pacer.know(FIRST);
        if has_history {
            pacer.expect_history(Instant::default());
        }
        let is_counted = |second: &u64| {
            let now = Instant::default() + Duration::from_secs(*second);
            let is_pruned = *second > 400;
            passes(&mut pacer, now, if is_pruned { MIB } else { 2 * MIB }, 0) > 0
        };
        (0..510).filter(is_counted).collect::<Vec<u64>>()
    };
    assert_eq!(counted_at(false), [0]);
    assert_eq!(counted_at(true), [0, 10, 30, 70, 150, 310, 470, 480, 500]);
}

#[test]
fn whole_grains_are_debt_only_where_a_count_has_found_garbage() {
    let mut pacer = Pacer::default();
    pacer.note(FIRST, Changed::WrittenInGrains(1024 * MIB));
    let now = Instant::default();
    assert_eq!(pacer.plan(now, false), Some((FIRST, Pace::Gentle)));
    pacer.begin(FIRST);
    let count = GarbageCount {
        live_bytes: MIB,
        garbage_bytes: MIB,
    };
    pacer.end(FIRST, StepOutcome::Counted { count, next: None }, now);
    assert!(!pacer.is_over_limit());
    pacer.note(FIRST, Changed::WrittenInGrains(1024 * MIB));
    assert!(pacer.is_over_limit());
}
