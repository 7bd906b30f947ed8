//! A family of disks under random transactions, snapshots, clones, prunes, reverts, flattening, a
//! split and delayed duplicates, against a model that keeps a full copy for each view.
//!
//! One counter gives writer ids, generations and revisions, as in the other stories.

use std::collections::BTreeMap;

use hedgerow_env::Random;

use super::super::reverts::{revert, revert_step};
use super::*;
use crate::shard::tests::splits::{both, cleared, copied, goes};

const SEEDS: u64 = 12;
const STEPS: usize = 160;
/// Disks that exist at once, retained ones included.
const DISKS_MAX: usize = 5;
/// Zeros test the escaping of history keys, and 0xff the ends of prefixes.
const ALPHABET: [u8; 3] = [0, b'/', 0xff];

/// By partition and key.
type Rows = BTreeMap<(ContainerIndex, Bytes), Bytes>;

#[derive(Default)]
struct Snapshot {
    rows: Rows,
    reads_parent: bool,
    is_deleted: bool,
}

#[derive(Default)]
struct Disk {
    rows: Rows,
    snapshots: BTreeMap<u64, Snapshot>,
    /// The disk and watermark, while anything needs them.
    parent: Option<(u64, u64)>,
    reads_parent: bool,
    /// The partitions that are still to be flattened, each with its cursor.
    flattening: Vec<(ContainerIndex, Vec<u8>)>,
    /// The generation of its deletion.
    deleted_at: Option<u64>,
    writer: u64,
    sequence: u64,
    /// The chain of the writer's grant, which may name ancestors that are gone.
    held: Vec<LayerView>,
}

impl Disk {
    fn keep_below(&self) -> u64 {
        self.snapshots.keys().last().copied().unwrap_or(0)
    }
}

struct World {
    seed: u64,
    random: Random,
    /// After the split, the second has the half that moved.
    shards: Vec<Shard>,
    /// One that moves, and one that stays.
    partitions: [ContainerIndex; 2],
    disks: BTreeMap<u64, Disk>,
    counter: u64,
    sent: Vec<ShardCommand>,
}

fn partition_of(disk: u64, index: ContainerIndex) -> ContainerId {
    ContainerId {
        index,
        ..container(disk)
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut world = Self {
            seed,
            random: Random::from_seed(seed),
            shards: vec![Shard::empty()],
            partitions: [both().0.index, both().1.index],
            disks: [(1, Disk::default())].into(),
            counter: 1,
            sent: Vec::new(),
        };
        world.attach(1);
        world
    }

    fn next(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    fn pick<T: Clone>(&mut self, from: impl IntoIterator<Item = T>) -> Option<T> {
        let all: Vec<T> = from.into_iter().collect();
        let at = self.random.below(all.len().max(1) as u64);
        all.get(usize::try_from(at).unwrap()).cloned()
    }

    fn key(&mut self, length_max: u64) -> Bytes {
        let length = self.random.below(length_max + 1);
        (0..length).filter_map(|_| self.pick(ALPHABET)).collect()
    }

    fn disk(&mut self, disk: u64) -> &mut Disk {
        self.disks.get_mut(&disk).unwrap()
    }

    fn chain(&self, disk: u64, watermark: Option<u64>) -> Vec<LayerView> {
        let known = &self.disks[&disk];
        let (own, reads_parent) = match watermark {
            Some(at) => (snapshot(disk, at), known.snapshots[&at].reads_parent),
            None => (live(disk), known.reads_parent),
        };
        let parent = known.parent.filter(|_| reads_parent);
        let ancestors = parent.map(|(disk, at)| self.chain(disk, Some(at)));
        [vec![own], ancestors.unwrap_or_default()].concat()
    }

    fn shard_of(&self, container: ContainerId) -> usize {
        usize::from(self.shards.len() > 1 && goes(container))
    }

    fn send(&mut self, shard: usize, command: ShardCommand) -> ShardOutcome {
        self.sent.push(command.clone());
        self.shards[shard].bare(command)
    }

    fn steps_everywhere(&mut self, step: impl Fn(Vec<u8>) -> ShardCommand) {
        for shard in &mut self.shards {
            self.sent.extend(shard.steps(&step));
        }
    }

    fn attach(&mut self, id: u64) {
        let (writer, held) = (self.next(), self.chain(id, None));
        let disk = self.disk(id);
        (disk.writer, disk.sequence, disk.held) = (writer, 0, held);
    }

    fn change(&mut self) -> RowChange {
        let text = self.next().to_string();
        match self.random.below(10) {
            0..4 => RowChange::Delete,
            4 => RowChange::Add(vec![1, -1]),
            // Long enough for a few to fill a step.
            5 => RowChange::Put([text.as_bytes(), &vec![0; 90 << 10]].concat().into()),
            _ => RowChange::Put(text.into()),
        }
    }

    fn transact(&mut self, id: u64) {
        let index = self.pick(self.partitions).unwrap();
        let changes: BTreeMap<_, _> = (0..2).map(|_| (self.key(3), self.change())).collect();
        let (key, holds) = (self.key(2), self.random.below(5) > 0);
        let disk = self.disk(id);
        disk.sequence += 1;
        let value = disk.rows.get(&(index, key.clone()));
        let value = match (holds, value) {
            (true, value) => value.map(|value| digest(value)),
            (false, Some(_)) => None,
            (false, None) => Some(digest(b"")),
        };
        let container = partition_of(id, index);
        let all = changes.clone().into_iter().collect();
        let transact = Transact {
            container,
            low_water: Sequence(disk.sequence / 2),
            ..attempt(&disk.held, disk.writer, disk.sequence, all)
        };
        for (key, change) in changes.into_iter().filter(|_| holds) {
            let before = disk.rows.remove(&(index, key.clone()));
            let after = changed(&before.unwrap_or_default(), change);
            disk.rows.extend(after.map(|value| ((index, key), value)));
        }
        let (writer, keep_below) = (disk.writer, disk.keep_below());
        let shard = self.shard_of(container);
        self.send(shard, fence_keeping(container, writer, keep_below));
        let outcome = self.send(shard, provided(transact, RowCondition { key, value }));
        let is_void = matches!(outcome, ShardOutcome::Ended(_));
        assert_eq!(
            (is_applied(&outcome), is_void),
            (holds, !holds),
            "seed {}",
            self.seed
        );
    }

    fn take_snapshot(&mut self, id: u64) {
        let watermark = self.next();
        let disk = self.disk(id);
        let taken = Snapshot {
            rows: disk.rows.clone(),
            reads_parent: disk.reads_parent,
            is_deleted: false,
        };
        disk.snapshots.insert(watermark, taken);
        self.attach(id);
    }

    fn clone_of(&mut self, parent: u64, watermark: u64) {
        let clone = Disk {
            rows: self.disks[&parent].snapshots[&watermark].rows.clone(),
            parent: Some((parent, watermark)),
            reads_parent: true,
            ..Disk::default()
        };
        let id = self.next();
        self.disks.insert(id, clone);
        self.attach(id);
    }

    fn revert_to(&mut self, id: u64, watermark: u64) {
        let (writer, source) = (self.next(), self.chain(id, Some(watermark)));
        let disk = self.disk(id);
        disk.rows = disk.snapshots[&watermark].rows.clone();
        disk.reads_parent |= source.len() > 1;
        disk.flattening.clear();
        let revert = revert(writer, disk.keep_below(), &source);
        self.steps_everywhere(|from| revert_step(&revert, from));
        self.attach(id);
    }

    /// One step of flattening. The writer keeps its chain.
    fn flatten(&mut self, id: u64) {
        let (chain, partitions) = (self.chain(id, None), self.partitions);
        let left = &mut self.disk(id).flattening;
        if left.is_empty() {
            left.extend(partitions.map(|index| (index, Vec::new())));
        }
        let (index, from) = left.pop().unwrap();
        let container = partition_of(id, index);
        let outcome = self.send(
            self.shard_of(container),
            flatten_step(container, &chain, from),
        );
        let ShardOutcome::History(HistoryOutcome::Step { next }) = outcome else {
            panic!("seed {}: {outcome:?}", self.seed);
        };
        let disk = self.disk(id);
        disk.flattening.extend(next.map(|next| (index, next)));
        disk.reads_parent &= !disk.flattening.is_empty();
    }

    fn delete(&mut self, id: u64) {
        let generation = self.next();
        let disk = self.disk(id);
        disk.deleted_at = Some(generation);
        disk.snapshots
            .values_mut()
            .for_each(|one| one.is_deleted = true);
        self.prune(id);
    }

    /// Prunes between all the snapshots that the disk has left.
    fn prune(&mut self, id: u64) {
        let revision = self.next();
        let disk = &self.disks[&id];
        let last = disk.deleted_at.map_or(revision, |_| NEVER);
        let ends = disk.snapshots.keys().copied();
        let gaps: Vec<_> = [0]
            .into_iter()
            .chain(ends.clone())
            .zip(ends.chain([last]))
            .collect();
        let command = Prune {
            disk: VirtualDiskId(id),
            layer: LayerId(id),
            retention: retention(id, revision, disk.keep_below()),
            deleted_at: disk.deleted_at.map(Generation),
            ..prune(0, 0, &gaps)
        };
        self.steps_everywhere(|from| prune_step(&command, from));
    }

    /// Releases links, prunes and drops as the root would. Clones have the higher ids.
    fn reclaim(&mut self) {
        for id in self.disks.keys().rev().copied().collect::<Vec<_>>() {
            let links: Vec<_> = self.disks.values().filter_map(|disk| disk.parent).collect();
            let disk = self.disk(id);
            let before = disk.snapshots.len();
            disk.snapshots
                .retain(|at, one| !one.is_deleted || links.contains(&(id, *at)));
            if !disk.reads_parent && disk.snapshots.values().all(|one| !one.reads_parent) {
                disk.parent = None;
            }
            if disk.deleted_at.is_some() && disk.snapshots.is_empty() {
                self.disks.remove(&id);
                self.shards.iter_mut().for_each(|shard| shard.dropped(id));
            } else if disk.snapshots.len() < before {
                self.prune(id);
            }
        }
    }

    fn split(&mut self) {
        let mut new = copied(&mut self.shards[0]);
        assert_eq!(new.run(ShardCommand::Open), ShardOutcome::Done);
        cleared(&mut self.shards[0]);
        self.shards.push(new);
    }

    fn step(&mut self) -> Option<()> {
        let alive = self
            .disks
            .iter()
            .filter(|(_, disk)| disk.deleted_at.is_none());
        let alive: Vec<u64> = alive.map(|(id, _)| *id).collect();
        let id = self.pick(alive.clone())?;
        let named = self.disks[&id]
            .snapshots
            .iter()
            .filter(|(_, one)| !one.is_deleted);
        let named = self.pick(named.map(|(at, _)| *at).collect::<Vec<_>>());
        match self.random.below(40) {
            0..5 => self.take_snapshot(id),
            5..8 if self.disks.len() < DISKS_MAX => self.clone_of(id, named?),
            8..11 => self.revert_to(id, named?),
            11..14 => self.disk(id).snapshots.get_mut(&named?)?.is_deleted = true,
            14..20 if self.disks[&id].reads_parent => self.flatten(id),
            20 if alive.len() > 1 => self.delete(id),
            21 if self.shards.len() == 1 => self.split(),
            22 => self.attach(id),
            23..26 => {
                let at = self.pick(0..self.sent.len())?;
                for shard in &mut self.shards {
                    shard.bare(self.sent[at].clone());
                }
            }
            _ => self.transact(id),
        }
        Some(())
    }

    /// Compares every view with a full scan, a random one, and a look-up.
    fn compare(&mut self) {
        let partial = RowScan {
            prefix: self.key(1),
            from: self.key(2),
            delimiter: self.key(1),
            limit: self.pick(1..4).unwrap(),
        };
        let (key, index) = (self.key(3), self.pick(self.partitions).unwrap());
        let mut views = Vec::new();
        for (id, disk) in &self.disks {
            let taken = disk.snapshots.iter();
            views.extend(taken.map(|(at, one)| (self.chain(*id, Some(*at)), &one.rows)));
            if disk.deleted_at.is_none() {
                views.push((self.chain(*id, None), &disk.rows));
                views.push((disk.held.clone(), &disk.rows));
            }
        }
        for (chain, rows) in views {
            let container = partition_of(chain[0].disk.0, index);
            let shard = &self.shards[self.shard_of(container)];
            for wanted in [&scan("", "", u32::MAX), &partial] {
                let pages = shard.pages_in(container, &chain, wanted).into_iter();
                let found: Vec<_> = pages.flat_map(|page| page.rows).collect();
                let is_right = found == expected(rows, index, wanted);
                assert!(is_right, "seed {}: {wanted:?} of {chain:?}", self.seed);
            }
            let query = RowQuery {
                container,
                ..row_query(&chain, RowRead::Get(vec![key.clone()]))
            };
            let value = rows.get(&(index, key.clone())).cloned();
            let is_right = shard.read(&query) == Ok(RowAnswer::Values(vec![value]));
            assert!(is_right, "seed {}: {key:?} of {chain:?}", self.seed);
        }
    }

    /// Every kept version is one that some snapshot sees.
    fn check_history(&self) {
        let shards = self.shards.iter();
        for version in shards.flat_map(|shard| inspect::row_versions(&shard.state).unwrap()) {
            let disk = &self.disks[&version.layer.0];
            let until = version.overwriter.map_or(NEVER, |writer| writer.0);
            let is_seen = disk
                .snapshots
                .range(version.writer.0 + 1..=until)
                .next()
                .is_some();
            assert!(
                is_seen || until == NEVER,
                "seed {}: {:?}",
                self.seed,
                version.key
            );
        }
    }
}

fn changed(before: &[u8], change: RowChange) -> Option<Bytes> {
    match change {
        RowChange::Put(value) => Some(value),
        RowChange::Delete => None,
        RowChange::Add(amounts) => {
            let mut after = before.to_vec();
            after.resize(before.len().max(8 * amounts.len()), 0);
            for (counter, amount) in after.chunks_mut(8).zip(amounts) {
                let sum = i64::from_be_bytes(counter.try_into().unwrap()).wrapping_add(amount);
                counter.copy_from_slice(&sum.to_be_bytes());
            }
            Some(after.into())
        }
    }
}

/// What `scan` finds, for a delimiter of one byte at most.
fn expected(rows: &Rows, partition: ContainerIndex, scan: &RowScan) -> Vec<(Bytes, Bytes)> {
    let is_wanted = |(index, key): &(ContainerIndex, Bytes)| {
        *index == partition && key.starts_with(&scan.prefix) && *key >= scan.from
    };
    let wanted = rows.iter().filter(|(key, _)| is_wanted(key));
    let mut found: Vec<_> = wanted
        .map(|((_, key), value)| (key.clone(), value.clone()))
        .collect();
    found.dedup_by_key(|(key, _)| {
        let mut rest = key[scan.prefix.len()..].iter();
        let at = rest.position(|byte| scan.delimiter.contains(byte));
        key.slice(..at.map_or(key.len(), |at| scan.prefix.len() + at + 1))
    });
    found
}

#[test]
fn every_view_of_a_family_has_the_rows_of_the_model() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        for _ in 0..STEPS {
            world.step();
            world.reclaim();
            world.compare();
        }
        world.check_history();
        for id in world.disks.keys().copied().collect::<Vec<_>>() {
            if world.disks[&id].deleted_at.is_none() {
                world.delete(id);
                world.compare();
            }
        }
        world.reclaim();
        let left: usize = world.shards.iter().map(Shard::versions).sum();
        assert_eq!((world.disks.len(), left), (0, 0), "seed {seed}");
    }
}
