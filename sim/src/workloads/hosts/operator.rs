//! The operator creates the shared disk, snapshots it while the hosts write, and moves the pair.

use std::sync::Arc;

use hedgerow_protocol::{
    AdminReply, AdminRequest, PairRequest, RootCommand, RootOutcome, SnapshotRef, SnapshotReply,
    SnapshotRequest,
};

use super::workload::{BLOCKS, CONTAINER_BYTES, Workload};
use crate::cluster::pair::{MEMBERS, PAIR};
use crate::cluster::requests::ask;
use crate::workloads::snapshots::reference;

const PAUSE_MS_MAX: u64 = 8_000;
const RETRY_PAUSE_MS: u64 = 500;
/// Much shorter than a pair's lease.
const WATCH_PAUSE_MS: u64 = 20;

#[derive(Debug, Clone)]
pub(super) struct Snapshot {
    reference: SnapshotRef,
    /// The ticks of its request and of the answer.
    span: (u64, u64),
    /// What the first read found.
    values: Option<Vec<i64>>,
}

/// Returns once the disk exists. Asks the root, since operators cannot choose a container size.
pub(super) async fn create_disk(workload: &Workload) {
    let command = RootCommand::CreateDisk {
        nonce: workload.random("shared disk", 1).bits(),
        name: workload.disk.into(),
        size_bytes: 2 * CONTAINER_BYTES,
        container_bytes: CONTAINER_BYTES,
        policy: workload.policy.clone(),
        description: String::new(),
    };
    while !workload.with(|state| state.has_disk) {
        if let Some(node) = workload.console.any_node() {
            let outcome = ask(workload.cluster.world(), &node, command.clone()).await;
            workload.with(|state| state.has_disk = matches!(outcome, Some(RootOutcome::Disk(_))));
            (workload.console).note(format!("creating {}: {outcome:?}", workload.disk));
        }
        workload.pause(RETRY_PAUSE_MS).await;
    }
}

/// Also judges the history from time to time, since the run may fail before its end.
pub(super) async fn take_snapshots(workload: Arc<Workload>) {
    create_disk(&workload).await;
    let mut random = workload.random("host snapshots", 0);
    while workload.pause(random.below(PAUSE_MS_MAX)).await {
        if let Some(number) = snapshot(&workload, random.bits()).await {
            read(&workload, number).await;
        }
        if let Err(failure) = workload.with(|state| state.history.check()) {
            workload.cluster.alarm().raise(failure);
        }
    }
}

async fn snapshot(workload: &Workload, nonce: u64) -> Option<usize> {
    workload.hurry().await;
    let asked = workload.tick();
    let request = SnapshotRequest::Create {
        nonce,
        disks: vec![workload.disk.into()],
        name: format!("s{asked}"),
        description: String::new(),
        keep_ms: None,
    };
    let reply = workload.console.snapshots(request).await.done()?;
    let SnapshotReply::Snapshots(made) = reply else {
        panic!("unexpected reply to creating a snapshot: {reply:?}");
    };
    let snapshot = Snapshot {
        reference: reference(workload.disk, &made[0].record),
        span: (asked, workload.tick()),
        values: None,
    };
    workload.with(|state| {
        state.snapshots.push(snapshot);
        Some(state.snapshots.len() - 1)
    })
}

/// Reads a snapshot into the history, or compares it with its first read.
async fn read(workload: &Workload, number: usize) -> Option<()> {
    let snapshot = workload.with(|state| state.snapshots[number].clone());
    let block_bytes = workload.policy.block_size;
    let request = SnapshotRequest::Read {
        snapshot: snapshot.reference.clone(),
        offset: workload.address(0) * u64::from(block_bytes),
        length: block_bytes * u32::try_from(BLOCKS).expect("few blocks"),
    };
    let SnapshotReply::Data(bytes) = workload.console.snapshots(request).await.done()? else {
        return None;
    };
    let blocks = bytes.chunks(block_bytes as usize);
    let values: Vec<i64> = blocks.map(|block| workload.value(block)).collect();
    match &snapshot.values {
        Some(before) if *before == values => {}
        Some(_) => workload.fail(
            "snapshots",
            format!("a snapshot changed: {snapshot:?} now reads {values:?}"),
        ),
        None => workload.with(|state| {
            state.snapshots[number].values = Some(values.clone());
            state.history.snapshot(snapshot.span, values);
        }),
    }
    workload.count("snapshot");
    Some(())
}

/// Returns once every snapshot has been read again.
pub(super) async fn read_snapshots(workload: &Workload) {
    for number in 0..workload.with(|state| state.snapshots.len()) {
        while read(workload, number).await.is_none() {
            workload.pause(RETRY_PAUSE_MS).await;
        }
    }
}

/// Planned failovers, while the hosts write.
pub(super) async fn fail_over(workload: Arc<Workload>) {
    let mut random = workload.random("failovers", 0);
    while workload.pause(random.below(2 * PAUSE_MS_MAX)).await {
        let list = AdminRequest::Pairs(PairRequest::List);
        let Some(AdminReply::Pairs(pairs)) = workload.console.ask(&list).await.done() else {
            continue;
        };
        for status in pairs {
            let request = AdminRequest::Pairs(PairRequest::Failover {
                pair: PAIR.into(),
                epoch: status.record.epoch,
            });
            workload.hurry().await;
            if workload.console.retry(&request).await.done().is_some() {
                workload.count("failover");
            }
        }
    }
}

/// The oracle `pair`.
pub(super) async fn watch_pair(workload: Arc<Workload>) {
    while workload.pause(WATCH_PAUSE_MS).await {
        let is_active = |member| (workload.cluster.node(member)).is_some_and(|n| n.is_active());
        if MEMBERS.into_iter().all(is_active) {
            return workload.fail(
                PAIR,
                "both members of the pair are active at once".to_owned(),
            );
        }
    }
}
