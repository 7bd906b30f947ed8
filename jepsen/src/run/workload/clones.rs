//! The workload `clones`: the requests of `block` to disks of random policies, which are
//! snapshotted, cloned, reverted, flattened and deleted meanwhile.
//!
//! A *volume* is a disk from its creation or its last revert on. Each has block numbers of its own
//! in the history, so the model `block` judges them all: a snapshot is a read of the hot blocks, and
//! a clone or a revert writes what that read found to a new volume.
//!
//! Invariants: one change of disks is under way at a time; no tag is written twice to one volume;
//! a volume or snapshot whose creation has an unknown outcome is not used.

use std::collections::BTreeMap;

use hedgerow_env::Random;

use super::Generator;
use super::block::{BlockPlan, Span, operation, write_and_read};
use super::disk_change::{DiskChange, DrawnPolicy};
use crate::run::plan::PlanError;
use crate::run::target::{Completion, Operation};

/// The most that one request reads of a snapshot.
const SNAPSHOT_BYTES_MAX: u64 = 4 << 20;
const VOLUMES_MAX: usize = 4;
const SNAPSHOTS_MAX: usize = 5;
/// While no change is under way, one operation in so many begins one.
const ONE_CHANGES_OF: u64 = 12;
/// One write in so many is repeated on another volume, where it may be deduplicated.
const ONE_IS_REPEATED_OF: u64 = 4;

/// Whether the workload can use this plan.
pub(super) fn check(plan: &BlockPlan) -> Result<(), PlanError> {
    plan.check()?;
    let most = SNAPSHOT_BYTES_MAX / u64::from(plan.block_size);
    match plan.hot[..] {
        [span] if span.count <= most => Ok(()),
        _ => Err(PlanError(format!(
            "hot (--blocks): the workload clones has one span, of at most {most} blocks"
        ))),
    }
}

struct Snapshot {
    /// The first volume of its disk.
    disk: u64,
    tags: Vec<u64>,
}

/// Hands out the operations of the workload.
pub(super) struct CloneGenerator {
    plan: BlockPlan,
    /// The volumes in use, each with the first volume of its disk.
    volumes: BTreeMap<u64, u64>,
    snapshots: BTreeMap<u64, Snapshot>,
    /// The last number of a volume, a snapshot or a tag.
    numbers: u64,
    is_changing: bool,
    /// The volume that a revert under way replaces.
    reverting: Option<u64>,
    /// A write that is handed out next.
    repeated: Option<Operation>,
    /// How many clones and reverts have succeeded, the prepared ones included.
    clones: u64,
    reverts: u64,
}

fn any<T>(random: &mut Random, mut items: impl ExactSizeIterator<Item = T>) -> Option<T> {
    let count = items.len();
    (count > 0).then(|| items.nth(random.index(count)))?
}

impl CloneGenerator {
    pub(super) fn new(plan: &BlockPlan) -> Self {
        Self {
            plan: plan.clone(),
            volumes: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            numbers: 0,
            is_changing: false,
            reverting: None,
            repeated: None,
            clones: 0,
            reverts: 0,
        }
    }

    fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    fn hot(&self, volume: u64) -> Span {
        self.plan.in_volume(volume, self.plan.hot[0])
    }

    fn change(&mut self, random: &mut Random) -> DiskChange {
        let (new, policy) = (self.number(), DrawnPolicy::draw(random));
        let volume = any(random, self.volumes.keys().copied());
        let Some(volume) = volume.filter(|_| self.volumes.len() > 1) else {
            return DiskChange::Create(new, policy);
        };
        let Some((&number, snapshot)) = any(random, self.snapshots.iter()) else {
            return DiskChange::Snapshot(self.hot(volume), new);
        };
        let (tags, has_room) = (snapshot.tags.clone(), self.volumes.len() < VOLUMES_MAX);
        // A test needs a clone and a revert under load, and a slow machine makes few changes.
        let draw = match (self.clones, self.reverts) {
            (..2, _) => 6,
            (_, ..2) => 15,
            _ => random.below(16),
        };
        match draw {
            0..5 if self.snapshots.len() < SNAPSHOTS_MAX => {
                DiskChange::Snapshot(self.hot(volume), new)
            }
            0..5 => DiskChange::DeleteSnapshot(number),
            5 if has_room => DiskChange::Create(new, policy),
            6..9 if has_room => DiskChange::Clone(self.hot(new), tags, number, policy),
            5..9 => DiskChange::Delete(volume),
            9..11 => DiskChange::SetPolicy(volume, policy),
            11 => DiskChange::Flatten(volume),
            _ => {
                let mut volumes = self.volumes.iter();
                let reverted = volumes.find(|(_, disk)| **disk == snapshot.disk);
                self.reverting = reverted.map(|(volume, _)| *volume);
                DiskChange::Revert(self.hot(new), tags, number)
            }
        }
    }

    /// Forgets a disk with its snapshots.
    fn forget(&mut self, disk: u64) {
        self.volumes.retain(|_, of| *of != disk);
        self.snapshots.retain(|_, snapshot| snapshot.disk != disk);
    }

    fn learn_change(&mut self, change: &DiskChange, completion: &Completion) -> Option<()> {
        let volume_of = |span: &Span| self.plan.volume_of(*span).0;
        match (change, completion) {
            (_, Completion::Fail(_)) => {}
            (DiskChange::Create(new, _), Completion::Ok(_)) => _ = self.volumes.insert(*new, *new),
            (DiskChange::Clone(span, ..), Completion::Ok(_)) => {
                self.volumes.insert(volume_of(span), volume_of(span));
                self.clones += 1;
            }
            (DiskChange::Snapshot(span, number), Completion::Ok(answer)) => {
                let tags = answer.sequence()?.last()?.sequence()?.iter();
                let tags = tags.map(|tag| u64::try_from(tag.int()?).ok());
                let (disk, tags) = (
                    *self.volumes.get(&volume_of(span))?,
                    tags.collect::<Option<_>>()?,
                );
                self.snapshots.insert(*number, Snapshot { disk, tags });
            }
            (DiskChange::Revert(span, _, number), _) => {
                let (disk, new) = (self.snapshots.get(number)?.disk, volume_of(span));
                self.volumes.retain(|_, of| *of != disk);
                match completion {
                    Completion::Ok(_) => {
                        self.volumes.insert(new, disk);
                        self.reverts += 1;
                    }
                    _ => self.forget(disk),
                }
            }
            (DiskChange::Delete(volume), _) => self.forget(*self.volumes.get(volume)?),
            (DiskChange::DeleteSnapshot(number), _) => _ = self.snapshots.remove(number),
            _ => {}
        }
        Some(())
    }
}

impl Generator for CloneGenerator {
    /// Every kind of change once, so that a short test has them all.
    fn prepare(&mut self) -> Vec<Operation> {
        let [first, tag, snapshot, clone, reverted, spare] = [(); 6].map(|()| self.number());
        let (hot, policy) = (self.hot(first), DrawnPolicy::default());
        let tags = vec![tag; usize::try_from(hot.count).expect("a checked plan")];
        let changes = [
            DiskChange::Snapshot(hot, snapshot),
            DiskChange::Clone(self.hot(clone), tags.clone(), snapshot, policy),
            DiskChange::Revert(self.hot(reverted), tags, snapshot),
            DiskChange::SetPolicy(clone, policy),
            DiskChange::Flatten(clone),
            DiskChange::DeleteSnapshot(snapshot),
            DiskChange::Create(spare, policy),
            DiskChange::Delete(spare),
        ];
        let writes = self.plan.pieces(hot).into_iter();
        let writes = writes.map(|span| operation("write", span, Some(tag)));
        let created = [DiskChange::Create(first, policy).operation()].into_iter();
        (created
            .chain(writes)
            .chain(changes.map(|change| change.operation())))
        .collect()
    }

    fn next(&mut self, random: &mut Random, _process: u64) -> Operation {
        if let Some(write) = self.repeated.take() {
            return write;
        }
        let mut usable = Vec::from_iter(self.volumes.keys().copied());
        usable.retain(|volume| Some(*volume) != self.reverting);
        if !self.is_changing && (usable.is_empty() || random.chance(1, ONE_CHANGES_OF)) {
            self.is_changing = true;
            return self.change(random).operation();
        }
        // Without a volume the request fails.
        let [volume, other] = [(); 2].map(|()| any(random, usable.iter().copied()).unwrap_or(0));
        let blocks = self.plan.range(random);
        let span = self.plan.in_volume(volume, blocks);
        if random.chance(u64::from(self.plan.reads_percent), 100) {
            return operation("read", span, None);
        }
        if random.chance(1, 10) {
            return operation("zero", span, None);
        }
        let tag = Some(self.number());
        if other != volume && random.chance(1, ONE_IS_REPEATED_OF) {
            self.repeated = Some(operation("write", self.plan.in_volume(other, blocks), tag));
        }
        operation("write", span, tag)
    }

    fn learn(&mut self, operation: &Operation, completion: &Completion) {
        if let Some(change) = DiskChange::of(operation) {
            self.learn_change(&change, completion);
            (self.is_changing, self.reverting) = (false, None);
        }
    }

    fn finale(&mut self) -> Vec<Operation> {
        let spans = (self.volumes.keys()).flat_map(|volume| self.plan.pieces(self.hot(*volume)));
        spans.map(|span| operation("read", span, None)).collect()
    }

    fn final_writes(&mut self) -> Vec<Operation> {
        let mut operations = Vec::new();
        let mut volumes = Vec::from_iter(self.volumes.keys().copied());
        // Changes of unknown outcome may have left no volume.
        if volumes.is_empty() {
            let new = self.number();
            operations.push(DiskChange::Create(new, DrawnPolicy::default()).operation());
            volumes.push(new);
        }
        for volume in volumes {
            let tag = self.number();
            operations.extend(write_and_read(self.hot(volume), tag));
        }
        operations
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::block::{Request, answer, content};
    use super::*;

    fn succeed(generator: &mut CloneGenerator, own: &Operation) {
        let found = match DiskChange::of(own) {
            Some(DiskChange::Snapshot(span, _)) => answer(span, &content(span, 2, 512), 512),
            _ => own.argument.clone(),
        };
        generator.learn(own, &Completion::Ok(found));
    }

    #[test]
    fn the_first_changes_under_load_are_a_clone_and_a_revert() {
        for seed in 0..20 {
            let mut random = Random::from_seed(seed);
            let mut plan = BlockPlan::draw(&mut random, Some(512), 30);
            plan.hot.truncate(1);
            let mut generator = CloneGenerator::new(&plan);
            for own in generator.prepare() {
                succeed(&mut generator, &own);
            }
            let mut changes = Vec::new();
            while changes.len() < 3 {
                let own = generator.next(&mut random, 0);
                changes.extend(DiskChange::of(&own).map(|_| own.function));
                succeed(&mut generator, &own);
            }
            assert_eq!(changes, ["snapshot-read", "clone", "revert"]);
        }
    }

    #[test]
    fn every_change_is_drawn_and_no_volume_gets_a_tag_twice() {
        let mut random = Random::from_seed(3);
        let mut plan = BlockPlan::draw(&mut random, Some(512), 30);
        check(&plan).unwrap_err();
        plan.hot.truncate(1);
        check(&plan).unwrap();
        let mut generator = CloneGenerator::new(&plan);
        let (mut functions, mut written) = (BTreeSet::new(), BTreeSet::new());
        for _ in 0..5_000 {
            let own = generator.next(&mut random, 0);
            functions.insert(own.function);
            if let Some(Request::Write(span, tag)) = Request::of(&own) {
                assert!(written.insert((plan.volume_of(span).0, tag)));
            }
            let change = DiskChange::of(&own);
            assert!(change.iter().all(|change| change.operation() == own));
            succeed(&mut generator, &own);
        }
        assert_eq!(functions.len(), 3 + DiskChange::FUNCTIONS.len());
        assert!((2..=VOLUMES_MAX).contains(&generator.finale().len()));
    }
}
