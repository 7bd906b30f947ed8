//! Snapshots of the first disk, which the plan's clients and initiators use and move about.
//!
//! Each snapshot stands in the run's history as a read of some blocks, from its request to its
//! answer, so `linearizability` judges what it holds. Oracle `snapshots`: that never changes.

use hedgerow_env::Random;
use hedgerow_jepsen::check::{OpId, Outcome};
use hedgerow_protocol::SnapshotRef;

use super::workload::{Workload, reference};
use super::{ORACLE, readers};
use crate::plan::streams::any;
use crate::plan::{ClientId, ClientOperation, DISK, Op};
use crate::workloads::blocks::fresh_process;
use crate::world::NodeIndex;

const PAUSE_MS_MAX: u64 = 2_000;
const SNAPSHOTS_MAX: usize = 4;
/// The most that is read of a snapshot.
const READ_BYTES_MAX: u64 = 256 << 10;

/// A snapshot of the first disk.
#[derive(Debug, Clone)]
pub(super) struct FirstSnapshot {
    pub(super) reference: SnapshotRef,
    /// The blocks that are read of it.
    blocks: ClientOperation,
    /// Its entry in the history, and when its creation was answered.
    entry: (OpId, u64),
    /// What the first read found.
    tags: Option<Vec<u64>>,
}

pub(super) async fn work(workload: &Workload) {
    let mut random = workload.random("first disk's snapshots", 0);
    while workload.next_step(&mut random, PAUSE_MS_MAX).await {
        let (count, chosen) = workload.with(|state| {
            let all = &state.of_first_disk;
            (all.len(), any(&mut random, all.values()))
        });
        match chosen {
            Some(one) if count == SNAPSHOTS_MAX || random.chance(1, 2) => {
                read(workload, &one).await;
                if random.chance(1, 2) {
                    workload.delete(one.reference).await;
                }
            }
            _ => create(workload, &mut random).await,
        }
    }
}

/// A read of as much of one window as is cheap.
fn some_blocks(workload: &Workload, random: &mut Random) -> ClientOperation {
    let plan = workload.cluster.plan();
    let window = plan.window_blocks();
    let first = random.below(plan.hot_blocks) / window * window;
    let room = window.min(plan.hot_blocks - first);
    let count = room.min(READ_BYTES_MAX / u64::from(plan.policy.block_size));
    ClientOperation {
        at_ns: 0,
        node: NodeIndex(0),
        client: ClientId::FIRST_INITIATOR - 1,
        number: 0,
        block: first + random.below(room - count + 1),
        count,
        deed: Op::Read,
    }
}

async fn create(workload: &Workload, random: &mut Random) {
    let (agents, blocks) = (&workload.agents, some_blocks(workload, random));
    let id = agents.begin(fresh_process(agents), blocks.recorded());
    let made = workload.create(vec![DISK.into()]).await;
    let Some(record) = made.and_then(|mut made| made.pop()) else {
        return agents.finish_aside(id, Outcome::Fail);
    };
    let snapshot = FirstSnapshot {
        reference: reference(DISK, &record),
        blocks,
        entry: (id, workload.cluster.world().now_ns()),
        tags: None,
    };
    workload.with(|state| state.of_first_disk.insert(record.id, snapshot.clone()));
    workload.count("snapshot-first-disk");
    if random.chance(1, 2) {
        read(workload, &snapshot).await;
    }
}

/// Reads and judges a snapshot that has not been deleted; false if it could not be read.
pub(super) async fn read(workload: &Workload, snapshot: &FirstSnapshot) -> bool {
    let Workload {
        agents, cluster, ..
    } = workload;
    let (reference, range) = (snapshot.reference.clone(), agents.range(&snapshot.blocks));
    let Some(bytes) = readers::bytes_of(workload, reference, range).await else {
        return false;
    };
    let machine = cluster.world().env(cluster.machine());
    let machine = machine.expect("the machine of the initiators runs as long as the world");
    let tags = agents.tags(&machine, &snapshot.blocks, &bytes);
    let before = workload.with(|state| {
        let kept = state.of_first_disk.get_mut(&snapshot.reference.id);
        let kept = kept.expect("its only user reads it");
        kept.tags.replace(tags.clone())
    });
    match before {
        None => agents.finish_at(snapshot.entry.0, snapshot.entry.1, Outcome::Ok(Some(tags))),
        Some(before) if before == tags => {}
        Some(before) => {
            let (label, first) = (&snapshot.reference.label, snapshot.blocks.block);
            let text = format!(
                "snapshot {label} changed between two reads from block {first} on\n  first read: \
                 {before:?}\n  second read: {tags:?}"
            );
            workload.fail(ORACLE, text);
        }
    }
    true
}
