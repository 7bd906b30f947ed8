//! [`Volume`]: a disk, share or bucket of one operator, what it may hold, and its way through the
//! trash.
//!
//! Invariants: only its operator changes it, one request after the other; a write of unknown outcome
//! may take effect at any later time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hedgerow_env::Random;
use hedgerow_node::Node;
use hedgerow_protocol::{
    AdminReply, AdminRequest, BucketReply, BucketRequest, DiskDeletion, DiskEdit, DiskRecord,
    Extensions, NewBucket, NewClone, RefusalKind, ShareEdit, SnapshotRecord, SnapshotReply,
    SnapshotRequest, TenancyReply, TenancyRequest, TrashEntry, TrashRequest,
};

use super::stays::{self, Stay};
use super::workload::Workload;
use crate::cluster::deletions::{Disposal, trash_request, undelete_of};
use crate::cluster::requests::Answer;
use crate::plan::mirror::Member;
use crate::workloads::mirror::{Cell, Cells, Mount};
use crate::workloads::objects::any_settings;
use crate::workloads::snapshots::reference;

/// Follows the member's name in the name of every volume.
pub(super) const MARK: &str = "-trash";
pub(super) const DISK: Member = Member::Disk(0);
const DISK_BYTES: u64 = 64 << 10;
const SHARE_BYTES: u64 = 1 << 30;
/// The blocks, files or keys that are written, counted from 1.
const SLOTS: u64 = 4;
/// The operator then goes on, and the outcome of the I/O is unknown.
const PATIENCE: Duration = Duration::from_secs(6);
/// Between two writes of one mount, so that a deletion can come between them.
const WRITE_PAUSE: Duration = Duration::from_millis(40);

/// The tags that each slot may hold. 0 is a slot that was never written.
#[derive(Debug, Clone, Default)]
struct Contents {
    acknowledged: BTreeMap<u64, u64>,
    /// Slots and tags of unknown outcome.
    loose: BTreeSet<(u64, u64)>,
}

impl Contents {
    fn admit(&self, cells: &Cells) -> Result<(), String> {
        for slot in 1..=SLOTS {
            let found = cells.get(&Cell::Slot(slot)).copied().unwrap_or_default();
            let last = self.acknowledged.get(&slot).copied().unwrap_or_default();
            if found != last && !self.loose.contains(&(slot, found)) {
                return Err(format!(
                    "slot {slot} holds write {found}, but its last acknowledged write is {last}"
                ));
            }
        }
        Ok(())
    }
}

#[derive(Debug, Clone)]
pub(super) struct Volume {
    pub(super) member: Member,
    /// As of its creation or its last undelete.
    pub(super) record: DiskRecord,
    /// Its snapshot certainly has a hold.
    is_held: bool,
    contents: Contents,
    snapshot: Option<(SnapshotRecord, Contents)>,
}

/// A volume in the trash.
#[derive(Debug, Clone)]
pub(super) struct Trashed {
    pub(super) volume: Volume,
    pub(super) entry: TrashEntry,
    stay: Stay,
}

pub(super) fn new_name(workload: &Workload, member: Member) -> String {
    format!("{}{MARK}{}", member.name(), workload.number())
}

fn creation(workload: &Workload, member: Member, name: String, mut edit: DiskEdit) -> AdminRequest {
    let nonce = workload.nonce();
    let size_bytes = match member {
        Member::Disk(_) => DISK_BYTES,
        Member::Share => {
            edit.set_share(&ShareEdit::default());
            SHARE_BYTES
        }
        Member::Bucket => {
            return AdminRequest::Buckets(BucketRequest::Create(Box::new(NewBucket {
                nonce,
                name,
                partitions: Some(1),
                settings: edit,
                ..NewBucket::default()
            })));
        }
    };
    AdminRequest::Tenancy(TenancyRequest::CreateDisk {
        nonce,
        name,
        size_bytes,
        edit: Box::new(edit),
    })
}

fn created(reply: AdminReply) -> DiskRecord {
    match reply {
        AdminReply::Tenancy(reply) => match *reply {
            TenancyReply::Disk(report) => report.view.record,
            other => panic!("unexpected reply to creating a disk: {other:?}"),
        },
        AdminReply::Buckets(reply) => match *reply {
            BucketReply::Bucket(entry) => entry.disk.record,
            other => panic!("unexpected reply to creating a bucket: {other:?}"),
        },
        other => panic!("unexpected reply to a creation: {other:?}"),
    }
}

impl Volume {
    fn new(workload: &Workload, member: Member, record: DiskRecord, contents: Contents) -> Self {
        workload.cluster.asked_copies().created(&record);
        Self {
            member,
            record,
            is_held: false,
            contents,
            snapshot: None,
        }
    }

    pub(super) async fn create(
        workload: &Workload,
        (member, name): (Member, String),
        random: &mut Random,
    ) -> Option<Self> {
        let edit = any_settings(workload.cluster.plan(), random);
        let request = creation(workload, member, name, edit);
        let record = created(workload.console.retry(&request).await.done()?);
        Some(Self::new(workload, member, record, Contents::default()))
    }

    pub(super) fn name(&self) -> &str {
        &self.record.name
    }

    /// Whether it certainly has data, and so must not skip the trash.
    pub(super) fn has_data(&self) -> bool {
        !self.contents.acknowledged.is_empty()
    }

    /// Whether its deletion certainly needs force.
    pub(super) fn is_guarded(&self) -> bool {
        self.is_held || (self.member == Member::Bucket && self.has_data())
    }

    fn mount(&self, node: &Node) -> Mount {
        let suffix = &self.name()[self.member.name().len()..];
        Mount::new(node.clone(), suffix.to_owned())
    }

    /// Writes `count` slots through one node, which keeps the volume attached meanwhile.
    pub(super) async fn write(&mut self, workload: &Workload, count: usize) -> Option<()> {
        let tags = (0..count).map(|_| workload.number());
        let writes = Vec::from_iter(tags.map(|tag| (1 + tag % SLOTS, tag)));
        let node = workload.console.any_node()?;
        let (mut mount, member, own) = (self.mount(&node), self.member, writes.clone());
        let env = node.env().clone();
        let writing = Box::pin(async move {
            let mut acknowledged = 0;
            if let Ok(opened) = mount.open(member).await {
                for (slot, tag) in own {
                    if opened.write(slot, &[tag]).await.is_err() {
                        break;
                    }
                    acknowledged += 1;
                    env.sleep(WRITE_PAUSE).await;
                }
            }
            mount.close().await;
            acknowledged
        });
        let acknowledged = workload.console.run_on(&node, PATIENCE, writing).await;
        let (done, loose) = writes.split_at(acknowledged.unwrap_or(0));
        let name = self.name();
        (workload.console).note(format!("{name}: wrote {done:?}, and perhaps {loose:?}"));
        self.contents.acknowledged.extend(done.iter().copied());
        self.contents.loose.extend(loose.iter().copied());
        Some(())
    }

    /// Reads every slot through `node`, once.
    pub(super) async fn read(&self, workload: &Workload, node: &Node) -> Option<Cells> {
        let (mut mount, member) = (self.mount(node), self.member);
        let reading = Box::pin(async move {
            let image = mount.read(vec![member]).await;
            mount.close().await;
            image
        });
        let image = workload.console.run_on(node, PATIENCE, reading).await;
        let outcome = image.as_ref().map(|image| image.as_ref().err());
        (workload.console).note(format!("{}: reading: {outcome:?}", self.name()));
        image?.ok()?.remove(&member)
    }

    /// Reads it as soon as that is possible, and judges its contents.
    pub(super) async fn check(&self, workload: &Workload) -> Option<()> {
        loop {
            if let Some(node) = workload.console.any_node()
                && let Some(cells) = self.read(workload, &node).await
            {
                return match self.contents.admit(&cells) {
                    Ok(()) => Some(()),
                    Err(wrong) => workload.fail(format!("{}: {wrong}", self.name())),
                };
            }
            workload.pause().await;
        }
    }

    pub(super) async fn take_snapshot(&mut self, workload: &Workload, holds: bool) -> Option<()> {
        let request = SnapshotRequest::Create {
            nonce: workload.nonce(),
            disks: vec![self.name().to_owned()],
            name: format!("s{}", workload.number()),
            description: String::new(),
            keep_ms: None,
        };
        let reply = workload.console.snapshots(request).await.done()?;
        let SnapshotReply::Snapshots(mut made) = reply else {
            panic!("unexpected reply to creating a snapshot: {reply:?}");
        };
        let record = made.pop().expect("a snapshot of each disk").record;
        let request = SnapshotRequest::Hold {
            snapshot: reference(self.name(), &record),
            hold: "kept".into(),
            is_held: true,
        };
        self.snapshot = Some((record, self.contents.clone()));
        self.is_held = holds && workload.console.snapshots(request).await.done().is_some();
        Some(())
    }

    /// A clone of its snapshot, if it has one and the clone can be placed.
    pub(super) async fn clone_snapshot(
        &self,
        workload: &Workload,
        is_read_only: bool,
    ) -> Option<Self> {
        let (snapshot, contents) = self.snapshot.as_ref()?;
        let request = SnapshotRequest::Clone(Box::new(NewClone {
            nonce: workload.nonce(),
            disk: self.name().to_owned(),
            snapshot: Some(snapshot.name.clone()),
            name: new_name(workload, self.member),
            size_bytes: None,
            is_read_only,
            edit: DiskEdit::default(),
            extensions: Extensions::default(),
        }));
        match workload.console.snapshots(request).await {
            Answer::Done(SnapshotReply::Disk(report)) => {
                let (record, contents) = (report.view.record, contents.clone());
                Some(Self::new(workload, self.member, record, contents))
            }
            Answer::Done(other) => panic!("unexpected reply to creating a clone: {other:?}"),
            Answer::Refused(RefusalKind::NOT_FOUND) => workload.fail(format!(
                "snapshot {}@{} is gone, though it was not deleted",
                self.name(),
                snapshot.name
            )),
            Answer::Refused(_) | Answer::Unknown => None,
        }
    }

    /// The request that moves it to the trash.
    pub(super) fn deletion(&self, force: bool) -> AdminRequest {
        let deletion = DiskDeletion {
            force,
            ..DiskDeletion::of(&self.record)
        };
        trash_request(match self.member {
            Member::Bucket => TrashRequest::DeleteBucket(deletion),
            Member::Disk(_) | Member::Share => TrashRequest::Delete(deletion),
        })
    }

    /// Call it before its deletion is first requested.
    pub(super) fn begin_stay(&self, workload: &Workload) -> Stay {
        Stay {
            name: self.name().to_owned(),
            asked_ns: workload.now_ns(),
            trash_time: workload.with(|state| state.trash_time),
        }
    }

    /// Its deletion has been answered with `entry`. `None` if it is not in the trash.
    pub(super) fn trashed(
        self,
        workload: &Workload,
        stay: Stay,
        entry: Option<TrashEntry>,
    ) -> Option<Trashed> {
        let Some(entry) = entry else {
            stays::miss(workload, stay);
            return None;
        };
        if entry.name != self.name() || entry.snapshots < u64::from(self.snapshot.is_some()) {
            return workload.fail(format!("{} is in the trash as {entry:?}", self.name()));
        }
        workload.with(|state| state.stays.insert(entry.record.id, stay.clone()));
        Some(Trashed {
            volume: self,
            entry,
            stay,
        })
    }

    /// Deletes and purges it. What is left is destroyed when the workload ends.
    pub(super) async fn destroy(self, workload: &Workload) -> Option<()> {
        let disk = self.record.disk;
        workload.console.delete_disk(disk, Disposal::Purge).await
    }
}

impl Trashed {
    /// Call it before an undelete or a purge is requested.
    pub(super) fn end_stay(&self, workload: &Workload) {
        workload.with(|state| state.stays.remove(&self.entry.record.id));
    }

    /// Undeletes it under its name, or under a new one if that is taken. `None` if it has left the
    /// trash already.
    pub(super) async fn undelete(self, workload: &Workload) -> Option<Volume> {
        self.end_stay(workload);
        let (mut volume, mut name) = (self.volume, self.entry.name.clone());
        let is_acknowledged = loop {
            let request = undelete_of(&self.entry, name.clone());
            match workload.insist(&request).await {
                Ok(_) => break true,
                Err(RefusalKind::NOT_FOUND | RefusalKind::CHANGED) => break false,
                Err(RefusalKind::EXISTS) => name = new_name(workload, volume.member),
                Err(_) => workload.pause().await,
            }
        };
        // An earlier attempt may have given it another name.
        volume.record = loop {
            match workload.console.find(volume.record.disk).await {
                Answer::Done(record) => break record,
                Answer::Refused(_) if is_acknowledged => {
                    return workload.fail(format!("{name} is gone after its undelete"));
                }
                Answer::Refused(_) => {
                    stays::miss(workload, self.stay);
                    return None;
                }
                Answer::Unknown => workload.pause().await,
            }
        };
        Some(volume)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_holds_its_last_acknowledged_write_or_one_of_unknown_outcome() {
        let contents = Contents {
            acknowledged: [(1, 8)].into(),
            loose: [(1, 4), (2, 5)].into(),
        };
        let admits = |slots: &[(u64, u64)]| {
            let cells = slots.iter().map(|(slot, tag)| (Cell::Slot(*slot), *tag));
            contents.admit(&cells.collect()).is_ok()
        };
        assert!(admits(&[(1, 8)]) && admits(&[(1, 4), (2, 5)]));
        assert!(!admits(&[]) && !admits(&[(1, 5)]) && !admits(&[(1, 8), (3, 5)]));
    }
}
