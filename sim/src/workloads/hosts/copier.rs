//! One more host writes, unmaps and copies (EXTENDED COPY) blocks of a disk and its clones, each
//! command through another portal. Its operator snapshots, clones and reverts those disks. With
//! wide draws, unmaps and copies have several ranges, and half of the writes are `offloads`.
//!
//! Oracle `copier`: a block holds what was last acknowledged, also in a clone and after a revert.
//!
//! Invariant: a block that a command of unknown outcome may change is never judged again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use hedgerow_env::{Random, VirtualDiskId};
use hedgerow_iscsi::initiator::{Command, InitiatorSession};
use hedgerow_protocol::{
    DiskEdit, DiskRecord, DiskState, Extensions, NewClone, RootCommand, RootOutcome,
    SnapshotRecord, SnapshotReply, SnapshotRequest,
};

use super::clients::{ANSWER_TIMEOUT, log_in};
use super::fencing::insist;
use super::offloads::{self, ORWRITE, WRITE_AND_VERIFY, WRITE_SAME};
use super::workload::{CONTAINER_BYTES, Workload};
use crate::cluster::deletions::Disposal;
use crate::cluster::requests::{Answer, ask};
use crate::oracles::disks::disks;
use crate::plan::streams::any;
use crate::workloads::snapshots::reference;
use crate::world::NodeIndex;

const ORACLE: &str = "copier";
const PREFIX: &str = "copied-";
const PAUSE_MS_MAX: u64 = 400;
const RETRY_PAUSE_MS: u64 = 500;
const DISKS_MAX: usize = 3;
/// The unit of commands: a whole number of blocks, and one chunk of deduplication.
const SLOT_BYTES: u64 = 4096;
/// Half of them lie on either side of a container's border.
const SLOTS: u64 = 24;
const RUN_SLOTS_MAX: u64 = 4;
/// Of one unmap or copy. A command without an answer makes all of them doubtful, so few are drawn.
const RUNS_MAX: u64 = 3;

/// The value of each slot that is known.
type Slots = BTreeMap<u64, i64>;

#[derive(Clone)]
struct Disk {
    record: DiskRecord,
    slots: Slots,
    /// The newest snapshot.
    snapshot: Option<(SnapshotRecord, Slots)>,
}

pub(super) struct Copier {
    workload: Arc<Workload>,
    random: Random,
    disks: BTreeMap<VirtualDiskId, Disk>,
    /// Slots that a late command may change.
    doubtful: BTreeSet<(VirtualDiskId, u64)>,
}

/// Works until the faults end; then reads everything, and deletes its disks.
pub(super) async fn work(workload: Arc<Workload>) {
    let mut copier = Copier {
        random: workload.random("copier", 0),
        workload: Arc::clone(&workload),
        disks: BTreeMap::new(),
        doubtful: BTreeSet::new(),
    };
    while workload.pause(1 + copier.random.below(PAUSE_MS_MAX)).await {
        copier.step().await;
    }
    for disk in copier.disks.clone().values() {
        while copier.read(disk, 0..SLOTS).await.is_none() {
            workload.pause(RETRY_PAUSE_MS).await;
        }
    }
    while delete_all(&workload).await.is_none() {
        workload.pause(RETRY_PAUSE_MS).await;
    }
}

/// Succeeds once none is left.
async fn delete_all(workload: &Workload) -> Option<()> {
    let mut left = disks(workload.cluster.world(), &workload.cluster)
        .await
        .ok()?;
    left.retain(|disk| disk.name.starts_with(PREFIX) && disk.state == DiskState::Ready);
    for DiskRecord { disk, .. } in &left {
        workload.console.delete_disk(*disk, Disposal::Purge).await;
    }
    left.is_empty().then_some(())
}

impl Copier {
    async fn step(&mut self) -> Option<()> {
        let Some(disk) = any(&mut self.random, self.disks.values()) else {
            return self.create().await;
        };
        let (slots, value) = (self.any_run(), self.workload.tick().cast_signed());
        let is_wide = self.workload.has_wide_draws() && self.random.chance(1, 2);
        match self.random.below(20) {
            0..5 if is_wide => self.offload(&disk, slots, value).await,
            0..5 => self.write(&disk, slots, value).await,
            5..7 => self.unmap(&disk, slots).await,
            7..12 => self.copy(&disk, slots).await,
            12..16 => self.read(&disk, 0..SLOTS).await,
            16 | 17 => self.snapshot(&disk).await,
            18 if self.disks.len() < DISKS_MAX => self.clone_snapshot(&disk).await,
            _ => self.revert(&disk).await,
        }
    }

    fn any_run(&mut self) -> Range<u64> {
        let count = 1 + self.random.below(RUN_SLOTS_MAX);
        let first = self.random.below(SLOTS - count + 1);
        first..first + count
    }

    /// `first`, and with wide draws a few more runs, which may overlap.
    fn with_more_runs(&mut self, first: Range<u64>) -> Vec<Range<u64>> {
        let mut runs = vec![first];
        if self.workload.has_wide_draws() {
            for _ in 0..self.random.below(RUNS_MAX) {
                runs.push(self.any_run());
            }
        }
        runs
    }

    fn add(&mut self, record: DiskRecord, slots: Slots) {
        self.workload.cluster.asked_copies().created(&record);
        let disk = Disk {
            record,
            slots,
            snapshot: None,
        };
        self.disks.insert(disk.record.disk, disk);
    }

    async fn create(&mut self) -> Option<()> {
        let workload = &self.workload;
        let command = RootCommand::CreateDisk {
            nonce: self.random.bits(),
            name: format!("{PREFIX}{}", workload.tick()),
            size_bytes: 2 * CONTAINER_BYTES,
            container_bytes: CONTAINER_BYTES,
            policy: workload.policy.clone(),
            description: String::new(),
        };
        let node = workload.console.any_node()?;
        if let RootOutcome::Disk(record) = ask(workload.cluster.world(), &node, command).await? {
            self.add(record, (0..SLOTS).map(|slot| (slot, 0)).collect());
        }
        Some(())
    }

    /// The first logical block of `slots`, and their number of blocks.
    fn blocks(&self, slots: &Range<u64>) -> (u64, u16) {
        let block_bytes = u64::from(self.workload.policy.block_size);
        let offset = CONTAINER_BYTES - SLOTS / 2 * SLOT_BYTES + slots.start * SLOT_BYTES;
        let count = (slots.end - slots.start) * SLOT_BYTES / block_bytes;
        (offset / block_bytes, count.try_into().expect("few slots"))
    }

    fn any_portal(&mut self) -> Option<NodeIndex> {
        let mut portals = self.workload.portals();
        let node = |index: &NodeIndex| self.workload.cluster.node(*index);
        portals.retain(|index| node(index).is_some_and(|node| node.is_active()));
        any(&mut self.random, portals.iter())
    }

    /// Under a name of its own, since a revert may have barred an earlier one.
    async fn log_in(&mut self, disk: &Disk) -> Option<InitiatorSession> {
        let (portal, name) = (self.any_portal()?, self.workload.tick());
        log_in(&self.workload, name, portal, &disk.record.name).await
    }

    async fn log_out(&self, session: InitiatorSession) {
        let _answered = (self.workload.env)
            .timeout(ANSWER_TIMEOUT, session.log_out())
            .await;
    }

    /// Notes the outcome of a command that was to give `slots` these values.
    fn settle(&mut self, disk: &Disk, slots: Range<u64>, values: Option<Vec<Option<i64>>>) {
        let id = disk.record.disk;
        if values.is_none() {
            self.doubtful.extend(slots.clone().map(|slot| (id, slot)));
        }
        let known = &mut self.disks.get_mut(&id).expect("one step at a time").slots;
        let mut values = values.into_iter().flatten();
        for slot in slots {
            match values.next().flatten() {
                Some(value) if !self.doubtful.contains(&(id, slot)) => known.insert(slot, value),
                _ => known.remove(&slot),
            };
        }
    }

    /// Writes other values to each slot, which are derived from `value`.
    async fn write(&mut self, disk: &Disk, slots: Range<u64>, value: i64) -> Option<()> {
        let session = self.log_in(disk).await?;
        let (first_block, count) = self.blocks(&slots);
        let values = (slots.clone()).map(|slot| value_of(slot, value));
        let command = Command::Write {
            first_block,
            block_count: count.into(),
            data: values.clone().flat_map(contents).collect(),
        };
        let done = insist(&self.workload, || session.perform(command.clone())).await;
        let values = done.as_ref().map(|_| values.map(Some).collect());
        self.settle(disk, slots, values);
        self.log_out(session).await;
        done.map(|_| self.workload.count("copier-write"))
    }

    /// Sends one of the writes that the target performs in several steps.
    async fn offload(&mut self, disk: &Disk, slots: Range<u64>, value: i64) -> Option<()> {
        let kinds = [
            (WRITE_SAME, "write-same"),
            (ORWRITE, "or-write"),
            (WRITE_AND_VERIFY, "write-and-verify"),
        ];
        let (opcode, step) = kinds[self.random.index(kinds.len())];
        let session = self.log_in(disk).await?;
        let sent = |slot| value_of(if opcode == WRITE_SAME { 0 } else { slot }, value);
        let mut data = Vec::from_iter(slots.clone().map(sent).flat_map(contents));
        if opcode == WRITE_SAME {
            data.truncate(self.workload.policy.block_size as usize);
        }
        let command = offloads::write(opcode, self.blocks(&slots), data);
        let done = insist(&self.workload, || session.perform_raw(command.clone())).await;
        let values = slots.clone().map(|slot| match opcode {
            ORWRITE => Some(disk.slots.get(&slot)? | sent(slot)),
            _ => Some(sent(slot)),
        });
        self.settle(disk, slots, done.as_ref().map(|_| values.collect()));
        self.log_out(session).await;
        done.map(|_| self.workload.count(step))
    }

    async fn unmap(&mut self, disk: &Disk, slots: Range<u64>) -> Option<()> {
        let session = self.log_in(disk).await?;
        let runs = self.with_more_runs(slots);
        let ranges = runs.iter().map(|run| self.blocks(run));
        let ranges = ranges.map(|(first, count)| (first, count.into())).collect();
        let command = Command::Unmap { ranges };
        let done = insist(&self.workload, || session.perform(command.clone())).await;
        let step = ["copier-unmap", "unmap-ranges"][usize::from(runs.len() > 1)];
        for run in runs {
            let zeros = run.clone().map(|_| Some(0));
            self.settle(disk, run, done.as_ref().map(|_| zeros.collect()));
        }
        self.log_out(session).await;
        done.map(|_| self.workload.count(step))
    }

    /// Copies into `slots` of `to` from anywhere, also from a range that overlaps them. A later
    /// segment reads what an earlier one has written.
    async fn copy(&mut self, to: &Disk, slots: Range<u64>) -> Option<()> {
        let from = any(&mut self.random, self.disks.values())?.record;
        let runs = self.with_more_runs(slots).into_iter();
        let segments = Vec::from_iter(runs.map(|run| {
            let count = run.end - run.start;
            let first = self.random.below(SLOTS - count + 1);
            (first..first + count, run)
        }));
        let (portal, name, workload) = (self.any_portal()?, self.workload.tick(), &self.workload);
        let session = log_in(workload, name, portal, &to.record.name).await?;
        let other = match from.disk == to.record.disk {
            true => None,
            false => Some(log_in(workload, name, portal, &from.name).await?),
        };
        let source = other.as_ref().unwrap_or(&session);
        let designators = [
            insist(workload, || source.designator()).await?,
            insist(workload, || session.designator()).await?,
        ];
        let blocks = (segments.iter()).map(|(read, run)| (self.blocks(read).0, self.blocks(run)));
        let command = offloads::copy(designators, &Vec::from_iter(blocks));
        let done = insist(workload, || session.perform_raw(command.clone())).await;
        let step = ["extended-copy", "copy-segments"][usize::from(segments.len() > 1)];
        for (read, run) in segments {
            let known = &self.disks[&from.disk].slots;
            let values = read.map(|slot| known.get(&slot).copied()).collect();
            self.settle(to, run, done.is_some().then_some(values));
        }
        for session in other.into_iter().chain([session]) {
            self.log_out(session).await;
        }
        done.map(|_| self.workload.count(step))
    }

    async fn read(&mut self, disk: &Disk, slots: Range<u64>) -> Option<()> {
        let session = self.log_in(disk).await?;
        let (first_block, count) = self.blocks(&slots);
        let read = Command::Read {
            first_block,
            block_count: count.into(),
            block_size_bytes: self.workload.policy.block_size,
        };
        let bytes = insist(&self.workload, || session.perform(read.clone())).await;
        self.log_out(session).await;
        for (slot, found) in slots.zip(bytes?.chunks(contents(0).len())) {
            if let Some(value) = disk.slots.get(&slot).filter(|it| contents(**it) != found) {
                let (name, found) = (&disk.record.name, &found[..size_of::<i64>()]);
                let text =
                    format!("{name}: slot {slot} should hold {value:#x}, but starts {found:02x?}");
                self.workload.fail(ORACLE, text);
            }
        }
        Some(())
    }

    async fn snapshot(&mut self, disk: &Disk) -> Option<()> {
        let request = SnapshotRequest::Create {
            nonce: self.random.bits(),
            disks: vec![disk.record.name.clone()],
            name: format!("s{}", self.workload.tick()),
            description: String::new(),
            keep_ms: None,
        };
        let reply = self.workload.console.snapshots(request).await.done()?;
        let SnapshotReply::Snapshots(mut made) = reply else {
            panic!("unexpected reply to creating a snapshot: {reply:?}");
        };
        let taken = (made.pop()?.record, disk.slots.clone());
        let (older, _) = self
            .disks
            .get_mut(&disk.record.disk)?
            .snapshot
            .replace(taken)?;
        let (snapshot, force) = (reference(&disk.record.name, &older), false);
        let request = SnapshotRequest::Delete { snapshot, force };
        self.workload
            .console
            .snapshots(request)
            .await
            .done()
            .map(drop)
    }

    async fn clone_snapshot(&mut self, parent: &Disk) -> Option<()> {
        let (snapshot, slots) = parent.snapshot.clone()?;
        let request = SnapshotRequest::Clone(Box::new(NewClone {
            nonce: self.random.bits(),
            disk: parent.record.name.clone(),
            snapshot: Some(snapshot.name),
            name: format!("{PREFIX}{}", self.workload.tick()),
            size_bytes: None,
            is_read_only: false,
            edit: DiskEdit::default(),
            extensions: Extensions::default(),
        }));
        let reply = self.workload.console.snapshots(request).await.done()?;
        let SnapshotReply::Disk(report) = reply else {
            panic!("unexpected reply to creating a clone: {reply:?}");
        };
        self.add(report.view.record, slots);
        self.workload.count("clone");
        Some(())
    }

    async fn revert(&mut self, disk: &Disk) -> Option<()> {
        let (id, name, console) = (disk.record.disk, &disk.record.name, &self.workload.console);
        let (snapshot, mut slots) = disk.snapshot.clone()?;
        let request = SnapshotRequest::RevertDisk {
            nonce: self.random.bits(),
            snapshot: reference(name, &snapshot),
            generation: console.show(name, id).await?.view.record.generation,
            takes_undo: false,
        };
        let mut was_unknown = false;
        loop {
            match console.snapshots(request.clone()).await {
                Answer::Done(_) => break self.workload.count("revert"),
                Answer::Refused(_) if was_unknown => return self.disks.remove(&id).map(drop),
                Answer::Refused(_) => return None,
                Answer::Unknown => was_unknown = true,
            }
        }
        slots.retain(|slot, _| !self.doubtful.contains(&(id, *slot)));
        self.disks.get_mut(&id)?.slots = slots;
        Some(())
    }
}

/// What the write with the number `write` puts into `slot`.
fn value_of(slot: u64, write: i64) -> i64 {
    write * (SLOTS + slot).cast_signed()
}

/// A slot that holds `value`.
fn contents(value: i64) -> Vec<u8> {
    let slot_bytes = usize::try_from(SLOT_BYTES).expect("small");
    value.to_be_bytes().repeat(slot_bytes / size_of::<i64>())
}
