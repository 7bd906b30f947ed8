//! Snapshots, clones and schedules: the steps that their transcripts share.

mod buckets;
mod cloning;
mod deleting;
mod heirs;
mod mirrors;
mod quota;
mod recovering;
mod reverting;
mod scale;
mod schedules;
mod shares;
mod taking;
mod trash;

use hedgerow_env::{TenantId, WallTime};
use hedgerow_protocol::{
    Attachment, DiskAncestry, DiskEntries, DiskOptions, DiskTenancy, Flattening, LEVEL_SNAPSHOTS,
    LayerView, Lineage, NewDisk, NewSnapshots, PendingPrune, PendingRevert, RefusalKind,
    SnapshotAnswer, SnapshotCommand, SnapshotId, SnapshotOutcome, SnapshotQuery, SnapshotRecord,
    TenancyCommand, TenantRecord,
};

use super::*;

const GIB: u64 = 1 << 30;
const HOLDER: ProxySession = ProxySession {
    node: NodeId(1),
    incarnation: 1,
};
const ACME: TenantId = TenantId(1);
const NOT_QUIESCENT: RootOutcome = RootOutcome::Snapshots(SnapshotOutcome::NotQuiescent);

/// A root at level 5 with the disk `a` of 10 GiB, and [`ACME`], whose quota is 25 GiB.
fn cluster() -> (Root, DiskRecord) {
    let mut root = Root::ready();
    let feature_level = LEVEL_SNAPSHOTS;
    root.run(RootCommand::Finalise { feature_level });
    let tenant = Box::new(TenantRecord {
        tenant: ACME,
        name: "acme".into(),
        quota_bytes: Some(25 * GIB),
        ..TenantRecord::default()
    });
    root.run(RootCommand::Tenancy(TenancyCommand::PutTenant(tenant)));
    let disk = root.disk(create(1, "a"));
    (root, disk)
}

fn command(command: SnapshotCommand) -> RootCommand {
    RootCommand::Snapshots(command)
}

fn take(new: NewSnapshots) -> RootCommand {
    command(SnapshotCommand::Create(Box::new(new)))
}

fn delete(id: SnapshotId) -> RootCommand {
    let (owner, force) = (None, false);
    command(SnapshotCommand::Delete { id, owner, force })
}

fn delete_disk(disk: &DiskRecord) -> RootCommand {
    RootCommand::DeleteDisk { disk: disk.disk }
}

fn hold(id: SnapshotId, hold: &str, is_held: bool) -> RootCommand {
    let (owner, hold) = (None, hold.into());
    command(SnapshotCommand::Hold {
        id,
        owner,
        hold,
        is_held,
    })
}

/// Clones `id` as `name`; `edit` changes the new disk, its owner, and whether it consumes `id`.
fn clone_with(
    id: SnapshotId,
    name: &str,
    edit: impl FnOnce(&mut NewDisk, &mut DiskTenancy, &mut bool),
) -> RootCommand {
    let mut disk = Box::new(NewDisk {
        nonce: name
            .bytes()
            .fold(7, |nonce, byte| nonce * 256 + u64::from(byte)),
        name: name.into(),
        size_bytes: 10 * GIB,
        container_bytes: DEFAULT_CONTAINER_BYTES,
        policy: Policy::default(),
        description: String::new(),
        options: DiskOptions::default(),
    });
    let (mut tenancy, mut consumes_snapshot) = (Box::default(), false);
    edit(&mut disk, &mut tenancy, &mut consumes_snapshot);
    command(SnapshotCommand::Clone {
        id,
        owner: None,
        disk,
        tenancy,
        consumes_snapshot,
    })
}

fn clone(id: SnapshotId, name: &str) -> RootCommand {
    clone_with(id, name, |_, _, _| {})
}

fn flatten(disk: &DiskRecord) -> RootCommand {
    let (disk, owner) = (disk.disk, None);
    command(SnapshotCommand::Flatten { disk, owner })
}

fn flattened(disk: &DiskRecord, epoch: u64) -> RootCommand {
    let disk = disk.disk;
    command(SnapshotCommand::Flattened { disk, epoch })
}

fn pruned(prune: &PendingPrune, group: u32) -> RootCommand {
    command(SnapshotCommand::Pruned {
        disk: prune.disk.disk,
        revision: prune.retention.revision,
        group: GroupId(group),
    })
}

fn reverted(revert: &PendingRevert, group: u32) -> RootCommand {
    command(SnapshotCommand::Reverted {
        disk: revert.disk.disk,
        writer: revert.writer,
        group: GroupId(group),
    })
}

fn gaps(prune: &PendingPrune) -> Vec<(u64, u64)> {
    let gaps = prune.gaps.iter();
    gaps.map(|gap| (gap.previous.0, gap.next.0)).collect()
}

impl Root {
    fn kind(&mut self, command: RootCommand) -> RefusalKind {
        RefusalKind::from(&self.refused(command))
    }

    /// Runs a command that must change nothing.
    fn idle(&mut self, command: RootCommand) -> RootOutcome {
        let before = self.state.clone();
        let outcome = self.run(command);
        assert!(self.state == before, "{outcome:?} changed the state");
        outcome
    }

    fn record(&self, disk: VirtualDiskId) -> DiskRecord {
        let record = crate::root::tables::disk(&self.state, disk).unwrap();
        record.expect("the disk has a record")
    }

    fn attached(&mut self, disk: &DiskRecord) -> (Grant, Option<Lineage>) {
        match self.run(attach(disk, HOLDER, self.index)) {
            RootOutcome::Granted(grant) => (grant, None),
            RootOutcome::Snapshots(SnapshotOutcome::Granted(grant, lineage)) => {
                (*grant, Some(lineage))
            }
            other => panic!("expected a grant, got {other:?}"),
        }
    }

    fn detach(&mut self, disk: VirtualDiskId) {
        for Attachment { writer, .. } in self.record(disk).attachments {
            self.run(RootCommand::Detach { disk, writer });
        }
    }

    /// Attaches the disks, and returns what their coordinator would propose.
    fn paused(&mut self, disks: &[&DiskRecord], name: &str) -> NewSnapshots {
        let grants = disks.iter().map(|disk| self.attached(disk).0.disk);
        NewSnapshots {
            disks: grants.map(|disk| (disk.disk, disk.generation)).collect(),
            nonce: self.index,
            name: name.into(),
            owner: None,
            created: WallTime(0),
            expires: None,
            is_scheduled: false,
            description: String::new(),
        }
    }

    fn records(&mut self, command: RootCommand) -> Vec<SnapshotRecord> {
        match self.run(command) {
            RootOutcome::Snapshots(SnapshotOutcome::Snapshots(records)) => records,
            other => panic!("expected snapshots, got {other:?}"),
        }
    }

    /// Takes a snapshot, and leaves the disk detached.
    fn snapshot(&mut self, disk: &DiskRecord, name: &str) -> SnapshotId {
        let new = self.paused(&[disk], name);
        let id = self.records(take(new))[0].id;
        self.detach(disk.disk);
        id
    }

    /// The command that reverts to `id`, as its disk is now.
    fn revert_to(&self, id: SnapshotId) -> RootCommand {
        command(SnapshotCommand::Revert {
            id,
            owner: None,
            generation: self.record(id.disk).generation,
            nonce: self.index,
        })
    }

    fn snapshots(&self, query: SnapshotQuery) -> SnapshotAnswer {
        match self.ask(&RootQuery::Snapshots(query)) {
            RootAnswer::Snapshots(answer) => answer,
            other => panic!("{other:?}"),
        }
    }

    /// The names of a disk's snapshots; deleted ones are in brackets.
    fn listed(&self, disk: &DiskRecord) -> String {
        let SnapshotAnswer::Page { snapshots, .. } = self.snapshots(SnapshotQuery::Page {
            disk: disk.disk,
            after: WriterId(0),
            limit: u32::MAX,
            with_deleted: true,
        }) else {
            panic!("a page was asked for");
        };
        let name = |one: SnapshotRecord| match one.is_deleted {
            true => format!("[{}]", one.name),
            false => one.name,
        };
        Vec::from_iter(snapshots.into_iter().map(name)).join(" ")
    }

    /// The snapshots behind the own layer of a disk, or of one of its snapshots.
    fn ancestors(&self, disk: &str, snapshot: Option<&str>) -> Vec<SnapshotId> {
        let (disk, snapshot) = (disk.into(), snapshot.map(String::from));
        let answer = self.snapshots(SnapshotQuery::Named { disk, snapshot });
        let SnapshotAnswer::Source(Some(source)) = answer else {
            panic!("{answer:?}");
        };
        let views = source.chain[1..].iter();
        let id = |view: &LayerView| {
            assert_eq!(view.layer, self.record(view.disk).layers[0]);
            let (disk, watermark) = (view.disk, view.watermark.unwrap());
            SnapshotId { disk, watermark }
        };
        views.map(id).collect()
    }

    fn list(&self, name: Option<&str>) -> DiskEntries {
        let name = name.map(String::from);
        match self.ask(&RootQuery::Entries { name }) {
            RootAnswer::Entries(list) => list,
            other => panic!("{other:?}"),
        }
    }

    fn ancestry(&self, name: &str) -> DiskAncestry {
        self.list(Some(name)).entries[0].ancestry()
    }

    fn labels(&self, query: SnapshotQuery) -> Vec<String> {
        let SnapshotAnswer::Entries(list) = self.snapshots(query) else {
            panic!("disks were asked for");
        };
        list.entries.iter().map(|one| one.record.label()).collect()
    }

    fn work(&self) -> (Vec<PendingPrune>, Vec<PendingRevert>) {
        match self.snapshots(SnapshotQuery::ShardWork) {
            SnapshotAnswer::ShardWork { prunes, reverts } => (prunes, reverts),
            other => panic!("{other:?}"),
        }
    }

    /// Does once what the leader's duties would; returns whether there was anything to do.
    fn round(&mut self) -> bool {
        let mut commands = Vec::new();
        let (prunes, reverts) = self.work();
        for prune in &prunes {
            commands.extend(prune.groups.iter().map(|group| pruned(prune, group.0)));
        }
        for revert in &reverts {
            commands.extend(revert.groups.iter().map(|group| reverted(revert, group.0)));
        }
        for (disk, groups) in self.pending(&RootQuery::PendingDrops) {
            commands.extend(groups.into_iter().map(|group| RootCommand::DiskDropped {
                disk: VirtualDiskId(disk),
                group: GroupId(group),
            }));
        }
        if crate::root::snapshots::work::has_sweep(&self.state).unwrap() {
            commands.push(command(SnapshotCommand::Sweep));
        }
        let has_work = !commands.is_empty();
        for command in commands {
            assert_eq!(self.run(command), RootOutcome::Done);
        }
        has_work
    }

    fn settle(&mut self) {
        assert!((0..1000).any(|_| !self.round()), "the work never ends");
    }

    /// The tables of disks, floors, drops and snapshots that have rows.
    fn tables_in_use(&self) -> Vec<u8> {
        let mut kinds: Vec<u8> = self.state.0.keys().map(|key| key[0]).collect();
        kinds.retain(|kind| matches!(kind, 6..=9 | 12..=14 | 21 | 22 | 60..));
        kinds.dedup();
        kinds
    }
}
