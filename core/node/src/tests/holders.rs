//! Holder requests against a real root and real shards: pauses under load, clones, a revert.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use hedgerow_env::{VirtualDiskId, WallTime};
use hedgerow_net::Peer;
use hedgerow_ports::{BlockCatalog as _, BlockDevice, OperationTag};
use hedgerow_protocol::{
    DiskOptions, DiskRecord, HolderAction, HolderReply, HolderRequest, NewDisk, NewSnapshots,
    NodeReply, NodeRequest, Policy, RootCommand, RootOutcome, SnapshotCommand, SnapshotId,
    SnapshotOutcome,
};
use hedgerow_proxy::{AttachError, Volumes};

use super::cluster::{A_WHILE, Cluster, Machine};

pub(super) const MIB: u64 = 1 << 20;

pub(super) fn new_disk(name: &str, nonce: u64) -> NewDisk {
    NewDisk {
        nonce,
        name: name.into(),
        size_bytes: 4 * MIB,
        container_bytes: MIB,
        policy: Policy::default(),
        description: String::new(),
        options: DiskOptions::default(),
    }
}

pub(super) async fn root(at: &Machine, command: RootCommand) -> RootOutcome {
    let outcome = at.node.groups().root_command(command, A_WHILE).await;
    outcome.unwrap()
}

/// The disk that a command returns.
pub(super) async fn disk_of(at: &Machine, command: RootCommand) -> DiskRecord {
    match root(at, command).await {
        RootOutcome::Disk(record) => record,
        other => panic!("{other:?}"),
    }
}

pub(super) async fn clone_of(at: &Machine, id: SnapshotId, name: &str) -> DiskRecord {
    let command = SnapshotCommand::Clone {
        id,
        owner: None,
        disk: Box::new(new_disk(name, 1000 + id.watermark.0)),
        tenancy: Box::default(),
        consumes_snapshot: false,
    };
    disk_of(at, RootCommand::Snapshots(command)).await
}

async fn hold(at: &Machine, disk: &DiskRecord, action: HolderAction) -> HolderReply {
    let request = NodeRequest::Holder(HolderRequest {
        disk: disk.disk,
        name: disk.name.clone(),
        action,
    });
    let peer = Peer::new(at.node.rpc_address(), at.node.id());
    match at
        .node
        .groups()
        .node_request(&peer, &request, A_WHILE)
        .await
    {
        Some(NodeReply::Holder(reply)) => reply,
        other => panic!("{other:?}"),
    }
}

pub(super) async fn snapshot(at: &Machine, disk: &DiskRecord, nonce: u64) -> SnapshotId {
    assert_eq!(
        hold(at, disk, HolderAction::Prepare).await,
        HolderReply::Done
    );
    let HolderReply::Paused(generation) = hold(at, disk, HolderAction::Pause { nonce }).await
    else {
        panic!("not paused");
    };
    let create = SnapshotCommand::Create(Box::new(NewSnapshots {
        nonce,
        name: format!("s{nonce}"),
        disks: vec![(disk.disk, generation)],
        owner: None,
        created: WallTime(0),
        expires: None,
        is_scheduled: false,
        description: String::new(),
    }));
    let created = root(at, RootCommand::Snapshots(create)).await;
    assert_eq!(
        hold(at, disk, HolderAction::Resume { nonce }).await,
        HolderReply::Done
    );
    match created {
        RootOutcome::Snapshots(SnapshotOutcome::Snapshots(records)) => records[0].id,
        other => panic!("{other:?}"),
    }
}

async fn fill(at: &Machine, disk: &DiskRecord, offset: u64, byte: u8) {
    let data = vec![byte; 4096].into();
    let reply = hold(at, disk, HolderAction::Write { offset, data }).await;
    assert_eq!(reply, HolderReply::Done);
}

pub(super) fn volumes(at: &Machine) -> Volumes {
    let volumes = Volumes::new(at.node.proxy().unwrap());
    volumes.start();
    volumes
}

pub(super) async fn open(volumes: &Volumes, name: &str) -> Arc<dyn BlockDevice> {
    let session = volumes.catalog(|_| true).open(name, "client").await;
    session.unwrap().device
}

/// The first byte of each container.
async fn contents(device: &dyn BlockDevice) -> Vec<u8> {
    let geometry = device.geometry();
    let mut bytes = Vec::new();
    for index in 0..geometry.block_count * u64::from(geometry.block_size_bytes) / MIB {
        bytes.push(device.read(index * MIB, 4096).await.unwrap()[0]);
    }
    bytes
}

pub(super) async fn record_of(at: &Machine, name: &str) -> DiskRecord {
    at.node.proxy().unwrap().find(name).await.unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn snapshots_of_a_busy_disk_each_hold_a_prefix_of_its_writes() {
    let (_cluster, [one, two, _three]) = Cluster::of_three().await;
    let disk = disk_of(
        &one,
        RootCommand::CreateDiskWithOptions(new_disk("busy", 1)),
    )
    .await;
    let (here, there) = (volumes(&one), volumes(&two));
    let device = open(&here, "busy").await;
    // Write n goes to container n % 4.
    let (acknowledged, is_over) = (Cell::new(0u8), Cell::new(false));
    let writing = async {
        while !is_over.get() {
            let number = acknowledged.get() + 1;
            let (offset, data) = (u64::from(number % 4) * MIB, vec![number; 4096]);
            device
                .write(offset, data.into(), OperationTag(1))
                .await
                .unwrap();
            acknowledged.set(number);
            one.node.env().sleep(Duration::from_millis(1)).await;
        }
    };
    let snapshotting = async {
        let mut taken = Vec::new();
        for nonce in 1..=6 {
            let due = acknowledged.get() + 3;
            while acknowledged.get() < due {
                one.node.env().sleep(Duration::from_millis(1)).await;
            }
            let before = acknowledged.get();
            taken.push((
                snapshot(&one, &disk, nonce).await,
                before..=acknowledged.get() + 1,
            ));
        }
        is_over.set(true);
        taken
    };
    let ((), taken) = join(writing, snapshotting).await;
    let held_by = HolderReply::HeldBy(one.node.id());
    assert_eq!(hold(&two, &disk, HolderAction::Prepare).await, held_by);

    let after = |last: u8| -> Vec<u8> {
        let newest = |index| (1..=last).rev().find(|number| number % 4 == index);
        (0..4).map(|index| newest(index).unwrap_or(0)).collect()
    };
    assert_eq!(contents(&*device).await, after(acknowledged.get()));
    for (id, possible) in taken {
        let clone = clone_of(&two, id, &format!("clone-{}", id.watermark.0)).await;
        let found = contents(&*open(&there, &clone.name).await).await;
        let last = *found.iter().max().unwrap();
        assert!(possible.contains(&last), "{last} is not in {possible:?}");
        assert_eq!(found, after(last));
    }
}

#[tokio::test(start_paused = true)]
async fn a_shrunk_clone_loses_inherited_data_and_a_revert_shows_it_to_an_open_session() {
    let (cluster, [one, two, _three]) = Cluster::of_three().await;
    let parent = disk_of(
        &one,
        RootCommand::CreateDiskWithOptions(new_disk("parent", 1)),
    )
    .await;
    fill(&one, &parent, 0, 1).await;
    fill(&one, &parent, 3 * MIB, 2).await;
    let clone = clone_of(&one, snapshot(&one, &parent, 1).await, "clone").await;
    assert!(record_of(&one, "parent").await.attachments.is_empty());
    fill(&two, &clone, MIB, 3).await;
    let whole = snapshot(&two, &clone, 2).await;

    let admin = one.admin();
    for size_bytes in [MIB, 4 * MIB] {
        let seen = admin.find_disk("clone").await.unwrap();
        admin.resize_disk(&seen, size_bytes).await.unwrap();
    }
    let here = volumes(&one);
    assert_eq!(contents(&*open(&here, "clone").await).await, [1, 0, 0, 0]);
    cluster.env.sleep(Duration::from_secs(4)).await;
    let seen = admin.find_disk("clone").await.unwrap();
    admin.resize_disk(&seen, 2 * MIB).await.unwrap();

    let device = open(&here, "clone").await;
    let revert = SnapshotCommand::Revert {
        id: whole,
        owner: None,
        generation: record_of(&one, "clone").await.generation,
        nonce: 3,
    };
    disk_of(&one, RootCommand::Snapshots(revert)).await;
    // The first read waits for the revert, and learns the size with its grant.
    assert_eq!(device.read(3 * MIB, 4096).await.unwrap(), vec![2; 4096]);
    assert_eq!(contents(&*device).await, [1, 3, 0, 2]);
    assert!(device.allocation(3 * MIB, 4096).await.unwrap()[0].allocated);

    let gone = DiskRecord {
        disk: VirtualDiskId(999),
        ..parent
    };
    assert_eq!(
        hold(&one, &gone, HolderAction::Prepare).await,
        HolderReply::Gone
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_takes_a_disk_from_its_former_session_and_others_wait_for_the_lease() {
    let (_cluster, [one, two, _three]) = Cluster::of_three().await;
    let create = RootCommand::CreateDiskWithOptions(new_disk("disk", 1));
    let disk = disk_of(&one, create).await.disk;
    let (proxy, other) = (two.node.proxy().unwrap(), one.node.proxy().unwrap());
    let mut session = proxy.session();
    session.incarnation ^= 1;
    let nonce = 1;
    root(
        &one,
        RootCommand::Attach {
            disk,
            session,
            nonce,
        },
    )
    .await;

    let refused = other.attach("disk").await.err();
    assert_eq!(refused, Some(AttachError::Held { holder: session }));
    proxy.attach("disk").await.unwrap();
    let attachments = record_of(&one, "disk").await.attachments;
    assert_eq!(attachments.len(), 1);
    assert_eq!(attachments[0].session, proxy.session());
}
