//! A cluster in memory that answers the requests of a backup and a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_admin::LocalNode;
use hedgerow_env::{
    BoxFuture, Env, FamilyId, Generation, TenantId, VirtualDiskId, WallTime, WriterId,
};
use hedgerow_protocol::{
    AdminReply, AdminRequest, BackupKey, BucketReply, BucketRequest, BucketTransfer, ChangedRange,
    DamageReply, DamagedBytes, DiskRecord, DiskReport, DiskState, DiskView, Extensions, KmsReply,
    KmsRequest, Policy, Principal, RefusalKind, RestoreStep, RowPage, SHARE_ADDRESS_BYTES,
    ShareTotals, SnapshotId, SnapshotRecord, SnapshotReply, SnapshotReport, SnapshotRequest,
    StatusView, TenancyReply, TenancyRequest, TrashReply, TrashRequest, WrappedBackupKey, decode,
};

use super::BLOCK;

/// Short, so that chunks straddle pages.
const PAGE_RANGES: usize = 3;
const BLOCK_LENGTH: usize = 64 << 10;

/// A disk's size, and the byte that fills each block that is no hole.
pub(super) type Image = (u64, BTreeMap<u64, u8>);

fn policy() -> Policy {
    Policy {
        replication_factor: 2,
        compression: true,
        ..Policy::default()
    }
}

pub(super) struct Disk {
    pub(super) record: DiskRecord,
    blocks: BTreeMap<u64, u8>,
    pub(super) is_share: bool,
    pub(super) is_restoring: bool,
    pub(super) rows: Rows,
}

type Rows = BTreeMap<Bytes, Bytes>;

#[derive(Default)]
pub(super) struct State {
    pub(super) id: String,
    disks: Vec<Disk>,
    pub(super) snapshots: Vec<(SnapshotRecord, BTreeMap<u64, u8>)>,
    /// Those of each snapshot of a share.
    rows: BTreeMap<SnapshotId, Rows>,
    pub(super) last_id: u64,
    /// Added to the time of new snapshots.
    pub(super) clock_ms: u64,
    /// The offsets of the reads that were answered.
    pub(super) reads: Vec<u64>,
    /// Reads from this offset on are refused.
    pub(super) fail_from: Option<u64>,
    /// What is corrupt in each snapshot.
    pub(super) corrupt: Vec<DamagedBytes>,
    /// Reads from this offset on take an hour.
    pub(super) stall_from: Option<u64>,
    /// The last one is current. Each wraps by XOR.
    pub(super) master_keys: Vec<u8>,
}

pub(super) struct Cluster {
    env: Env,
    state: Mutex<State>,
}

impl Cluster {
    pub(super) fn new(env: Env) -> Self {
        let state = Mutex::new(State {
            id: "c1".into(),
            ..State::default()
        });
        Self { env, state }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

impl LocalNode for Cluster {
    fn admin(&self, _: Principal, request: AdminRequest) -> BoxFuture<'static, AdminReply> {
        let AdminRequest::WithErrorCodes { request } = request else {
            panic!("no error codes");
        };
        let (request, mut state) = (decode(&request).unwrap(), self.state());
        let is_stalled = matches!(request, AdminRequest::Snapshots(SnapshotRequest::Read { offset, .. })
            if state.stall_from.is_some_and(|from| offset >= from));
        let pause = is_stalled.then(|| self.env.sleep(Duration::from_secs(3600)));
        let reply = state
            .answer(request)
            .unwrap_or(AdminReply::RefusedWithCode {
                kind: RefusalKind::NOT_FOUND,
                message: "refused".into(),
            });
        Box::pin(async move {
            if let Some(pause) = pause {
                pause.await;
            }
            reply
        })
    }
}

fn view(disk: &Disk) -> AdminReply {
    let (record, urls) = (disk.record.clone(), Vec::new());
    AdminReply::Disk(DiskView { record, urls })
}

fn details(disk: &Disk) -> AdminReply {
    AdminReply::DiskReport(Box::new(report(&disk.record)))
}

fn report(record: &DiskRecord) -> DiskReport {
    DiskReport {
        view: DiskView {
            record: record.clone(),
            urls: Vec::new(),
        },
        protected: false,
        revision: 0,
        used_bytes: None,
        stored_bytes: None,
        attached_to: Vec::new(),
        clients: Vec::new(),
        refused_clients: Vec::new(),
        warnings: Vec::new(),
        extensions: Extensions::default(),
    }
}

/// The end of a snapshot's addresses.
fn end_of(record: &SnapshotRecord) -> u64 {
    (record.share()).map_or(record.size_bytes, |_| SHARE_ADDRESS_BYTES)
}

impl State {
    pub(super) fn disk(&mut self, name: &str) -> Option<&mut Disk> {
        self.disks.iter_mut().find(|disk| disk.record.name == name)
    }

    pub(super) fn has(&mut self, name: &str) -> bool {
        self.disk(name).is_some()
    }

    /// It replaces any disk of that name.
    pub(super) fn create(&mut self, name: &str, size_bytes: u64) -> &mut Disk {
        self.last_id += 1;
        self.disks.retain(|disk| disk.record.name != name);
        let record = DiskRecord {
            disk: VirtualDiskId(self.last_id),
            family: FamilyId(self.last_id),
            name: name.into(),
            size_bytes,
            container_bytes: 1 << 30,
            policy: policy(),
            layers: Vec::new(),
            generation: Generation(1),
            attachments: Vec::new(),
            state: DiskState::Ready,
            tenant: TenantId(0),
            qos_class: 0,
            description: "the original".into(),
        };
        self.disks.push(Disk {
            record,
            blocks: BTreeMap::new(),
            is_share: false,
            is_restoring: false,
            rows: Rows::new(),
        });
        self.disks.last_mut().unwrap()
    }

    /// `None` discards.
    pub(super) fn fill(&mut self, name: &str, range: Range<u64>, value: Option<u8>) {
        let blocks = &mut self.disk(name).unwrap().blocks;
        blocks.retain(|offset, _| !range.contains(offset));
        if let Some(value) = value {
            blocks.extend(range.step_by(BLOCK_LENGTH).map(|offset| (offset, value)));
        }
    }

    pub(super) fn resize(&mut self, name: &str, size_bytes: u64) {
        self.fill(name, size_bytes..u64::MAX, None);
        self.disk(name).unwrap().record.size_bytes = size_bytes;
    }

    /// Blocks of zeros count as holes.
    pub(super) fn image(&mut self, name: &str) -> Image {
        let disk = self.disk(name).unwrap();
        let mut blocks = disk.blocks.clone();
        blocks.retain(|_, value| *value != 0);
        (disk.record.size_bytes, blocks)
    }

    pub(super) fn take(&mut self, disk: &str, name: &str) -> SnapshotId {
        self.last_id += 1;
        let watermark = WriterId(self.last_id);
        let created = WallTime(watermark.0 * 1000 + self.clock_ms);
        let Disk {
            record,
            blocks,
            is_share,
            rows,
            ..
        } = self.disk(disk).unwrap();
        let id = SnapshotId {
            disk: record.disk,
            watermark,
        };
        let mut record = SnapshotRecord {
            id,
            name: name.into(),
            nonce: watermark.0,
            size_bytes: record.size_bytes,
            created,
            expires: None,
            is_scheduled: false,
            description: String::new(),
            holds: Vec::new(),
            clones: 0,
            is_deleted: false,
            extensions: Extensions::default(),
        };
        if *is_share {
            record.set_share(&ShareTotals {
                size_bytes: record.size_bytes,
                ..ShareTotals::default()
            });
        }
        let (blocks, rows) = (blocks.clone(), rows.clone());
        self.rows.insert(id, rows);
        self.snapshots.push((record, blocks));
        id
    }

    /// Each snapshot's name without the digits of one that a backup took, and `*` for a hold.
    pub(super) fn snapshot_names(&self) -> Vec<String> {
        let name = |(record, _): &(SnapshotRecord, _)| {
            record.name.split('-').next().unwrap().to_owned() + &"*".repeat(record.holds.len())
        };
        self.snapshots.iter().map(name).collect()
    }

    /// Lists what is corrupt, and refuses reads of it.
    fn answer_damage(&self, request: &AdminRequest) -> Option<AdminReply> {
        match request {
            AdminRequest::Damage(_) => Some(AdminReply::Damage(Box::new(DamageReply::Ranges {
                ranges: self.corrupt.clone(),
                cursor: None,
            }))),
            AdminRequest::Snapshots(SnapshotRequest::Read { offset, length, .. }) => {
                let read = *offset..offset + u64::from(*length);
                let is_corrupt = self.corrupt.iter().any(|it| read.contains(&it.offset));
                is_corrupt.then(|| AdminReply::Refused("no intact copy".into()))
            }
            _ => None,
        }
    }

    fn answer(&mut self, request: AdminRequest) -> Option<AdminReply> {
        Some(match request {
            AdminRequest::Status => AdminReply::Status(StatusView {
                cluster: self.id.clone(),
                nodes: Vec::new(),
                disks: 0,
                under_replicated_bytes: 0,
                damaged: 0,
                silent_groups: Vec::new(),
            }),
            AdminRequest::ShowDisk { name } => view(self.disk(&name)?),
            AdminRequest::ReportDisk { name } => details(self.disk(&name)?),
            AdminRequest::BackupSchedules(_) => return None,
            AdminRequest::Tenancy(TenancyRequest::CreateDisk {
                name,
                size_bytes,
                edit,
                ..
            }) => {
                let (disk, share) = (self.create(&name, size_bytes), edit.share());
                disk.is_share = share.is_some();
                disk.is_restoring = share.is_some_and(|share| share.awaits_restore);
                let record = &mut disk.record;
                let policy = edit.policy.applied_to(Policy::of_new_disk());
                record.policy = edit.services().applied_to(policy);
                record.description = edit.description?;
                AdminReply::Tenancy(Box::new(TenancyReply::Disk(Box::new(report(record)))))
            }
            AdminRequest::ListDisks => AdminReply::Disks(Vec::new()),
            _ if let Some(reply) = self.answer_damage(&request) => reply,
            AdminRequest::Kms(request) => self.answer_kms(request).map_or_else(
                || AdminReply::RefusedWithCode {
                    kind: RefusalKind::INVALID,
                    message: "no such key".into(),
                },
                |reply| AdminReply::Kms(Box::new(reply)),
            ),
            AdminRequest::SetPolicy(set) => {
                let disk = (self.disks.iter_mut()).find(|disk| disk.record.disk == set.disk)?;
                disk.record.description = set.change.description?;
                details(disk)
            }
            AdminRequest::Trash(request) => {
                let TrashRequest::Delete(deletion) = *request else {
                    panic!("{request:?}");
                };
                let disk = deletion.disk;
                self.disks.retain(|other| other.record.disk != disk);
                AdminReply::Trash(Box::new(TrashReply::Deleted {
                    disk: None,
                    entry: None,
                    warnings: Vec::new(),
                }))
            }
            AdminRequest::Snapshots(request) => {
                AdminReply::Snapshots(Box::new(self.answer_snapshots(request)?))
            }
            AdminRequest::Buckets(BucketRequest::Transfer(transfer)) => {
                AdminReply::Buckets(Box::new(self.transfer(*transfer)?))
            }
            other => panic!("{other:?}"),
        })
    }

    fn transfer(&mut self, transfer: BucketTransfer) -> Option<BucketReply> {
        let contents = |reply| BucketReply::Contents(Box::new(reply));
        Some(match transfer {
            BucketTransfer::Diff {
                snapshot,
                base,
                offset,
            } => contents(self.diff(snapshot.id, base.map(|base| base.id), offset)?),
            BucketTransfer::Read {
                snapshot,
                offset,
                length,
            } => contents(self.read(snapshot.id, offset..offset + u64::from(length))?),
            BucketTransfer::ReadRows {
                snapshot,
                partition: 0,
                from,
            } => {
                let mut rows = self.rows[&snapshot.id].range(from..);
                let first = rows.next().map(|(key, value)| (key.clone(), value.clone()));
                let next = rows.next().map(|(key, _)| key.clone());
                let rows = Vec::from_iter(first);
                BucketReply::Rows(RowPage { rows, next })
            }
            BucketTransfer::Restore { bucket, step, data } => {
                let disk = self.disk(&bucket.name).filter(|disk| disk.is_restoring)?;
                match step {
                    RestoreStep::Write(ranges) => {
                        let offsets = ranges.into_iter().flat_map(|one| one.step_by(BLOCK_LENGTH));
                        let values = data.iter().step_by(BLOCK_LENGTH).copied();
                        disk.blocks.extend(offsets.zip(values));
                    }
                    RestoreStep::Rows { rows, .. } => disk.rows.extend(rows),
                    RestoreStep::Finish => disk.is_restoring = false,
                }
                BucketReply::Done
            }
            other => panic!("{other:?}"),
        })
    }

    fn answer_kms(&mut self, request: KmsRequest) -> Option<KmsReply> {
        self.last_id += 1;
        let unwrap = |key: WrappedBackupKey| {
            let master = (self.master_keys.iter()).find(|one| one.to_string() == key.master)?;
            Some(key.wrapped[0] ^ master)
        };
        let byte = match request {
            KmsRequest::WrapBackupKey { earlier: None, .. } => u8::try_from(self.last_id).unwrap(),
            KmsRequest::WrapBackupKey { earlier, .. } => unwrap(earlier?)?,
            KmsRequest::OpenBackupKey { key, .. }
            | KmsRequest::OpenDiskBackupKey { key, .. }
            | KmsRequest::CheckBackupKey { key, .. } => unwrap(key)?,
            other => panic!("{other:?}"),
        };
        let master = self.master_keys.last()?;
        let (master, wrapped) = (master.to_string(), vec![byte ^ master]);
        Some(KmsReply::BackupKey(
            BackupKey([byte; 32]),
            WrappedBackupKey { master, wrapped },
        ))
    }

    fn reports(&self, is_wanted: impl Fn(&SnapshotRecord) -> bool) -> Vec<SnapshotReport> {
        let report = |record: &SnapshotRecord| SnapshotReport {
            disk: "db".into(),
            record: record.clone(),
            exclusive_bytes: None,
            extensions: Extensions::default(),
        };
        let records = self.snapshots.iter().map(|(record, _)| record);
        records.filter(|one| is_wanted(one)).map(report).collect()
    }

    fn snapshot(&mut self, id: SnapshotId) -> Option<&mut (SnapshotRecord, BTreeMap<u64, u8>)> {
        (self.snapshots.iter_mut()).find(|(record, _)| record.id == id)
    }

    fn answer_snapshots(&mut self, request: SnapshotRequest) -> Option<SnapshotReply> {
        use SnapshotRequest as R;
        Some(match request {
            R::Create { disks, name, .. } => {
                let id = self.take(&disks[0], &name);
                SnapshotReply::Snapshots(self.reports(|one| one.id == id))
            }
            R::List { disk, .. } => {
                let disk = self.disk(&disk)?.record.disk;
                SnapshotReply::Page {
                    snapshots: self.reports(|one| one.id.disk == disk),
                    total: 0,
                    has_more: false,
                }
            }
            R::Show { name, .. } => {
                SnapshotReply::Snapshots(vec![self.reports(|one| one.name == name).pop()?])
            }
            R::Delete { snapshot, force } => {
                assert!(!force && self.snapshot(snapshot.id)?.0.holds.is_empty());
                self.snapshots.retain(|(one, _)| one.id != snapshot.id);
                SnapshotReply::Done
            }
            R::Hold {
                snapshot,
                hold,
                is_held,
            } => {
                let holds = &mut self.snapshot(snapshot.id)?.0.holds;
                holds.retain(|other| *other != hold);
                holds.extend(is_held.then_some(hold));
                SnapshotReply::Snapshots(self.reports(|one| one.id == snapshot.id))
            }
            R::Diff {
                snapshot,
                base,
                offset,
                ..
            } => self.diff(snapshot.id, base.map(|base| base.id), offset)?,
            R::Read {
                snapshot,
                offset,
                length,
            } => self.read(snapshot.id, offset..offset + u64::from(length))?,
            R::RenewGrants { .. } => SnapshotReply::Done,
            R::FindUnreadable { .. } => SnapshotReply::Unreadable(self.corrupt.clone()),
            R::Fill {
                name, offset, data, ..
            } => {
                let disk = self.disk(&name)?;
                assert!(hedgerow_protocol::takes_fills(&disk.record.description));
                assert!(offset + data.len() as u64 <= disk.record.size_bytes);
                let offsets = (offset..).step_by(BLOCK_LENGTH);
                for (offset, block) in offsets.zip(data.chunks(BLOCK_LENGTH)) {
                    assert!(*block == vec![block[0]; BLOCK_LENGTH]);
                    disk.blocks.insert(offset, block[0]);
                }
                SnapshotReply::Done
            }
            _ => return None,
        })
    }

    fn read(&mut self, snapshot: SnapshotId, range: Range<u64>) -> Option<SnapshotReply> {
        if self.fail_from.is_some_and(|from| range.start >= from) {
            return None;
        }
        self.reads.push(range.start);
        let (record, blocks) = self.snapshot(snapshot)?;
        assert!(range.end <= end_of(record) && !record.holds.is_empty());
        let block = |offset| vec![blocks.get(&offset).copied().unwrap_or(0); BLOCK_LENGTH];
        let blocks: Vec<Vec<u8>> = range.step_by(BLOCK_LENGTH).map(block).collect();
        Some(SnapshotReply::Data(blocks.concat().into()))
    }

    fn diff(
        &mut self,
        id: SnapshotId,
        base: Option<SnapshotId>,
        from: u64,
    ) -> Option<SnapshotReply> {
        let (record, new) = self.snapshot(id)?.clone();
        let old = match base {
            Some(base) => self.snapshot(base)?.1.clone(),
            None => BTreeMap::new(),
        };
        let offsets: BTreeSet<u64> = new.keys().chain(old.keys()).copied().collect();
        let mut ranges: Vec<ChangedRange> = Vec::new();
        for &offset in offsets.range(from..end_of(&record)) {
            let is_zero = !new.contains_key(&offset);
            match ranges.last_mut() {
                _ if new.get(&offset) == old.get(&offset) => {}
                Some(last) if last.offset + last.length == offset && last.is_zero == is_zero => {
                    last.length += BLOCK;
                }
                _ => ranges.push(ChangedRange {
                    offset,
                    length: BLOCK,
                    is_zero,
                }),
            }
        }
        let next = ranges.get(PAGE_RANGES).map(|range| range.offset);
        ranges.truncate(PAGE_RANGES);
        Some(SnapshotReply::Changes { ranges, next })
    }
}
