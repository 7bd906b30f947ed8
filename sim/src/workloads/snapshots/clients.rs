//! Clients that write, unmap and read the workload's disks through the proxy of whichever node
//! holds them, and now and then release one.
//!
//! A client waits for each answer, so its writes depend on one another, also across disks.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::Random;
use hedgerow_node::Node;
use hedgerow_protocol::{AdminRequest, SnapshotRequest};
use hedgerow_proxy::{AttachError, IoError, OperationTag, VirtualDisk};

use super::workload::{Disk, Workload};
use super::{ORACLE, duplicates};
use crate::oracles::images::Content;

const PAUSE_MS_MAX: u64 = 300;
/// A client then turns to its next operation, and this one's outcome is unknown.
const PATIENCE: Duration = Duration::from_secs(6);
const BLOCK_BYTES: usize = 4096;

pub(super) async fn work(workload: &Workload, number: u64) {
    let mut random = workload.random("snapshot client", number);
    let is_wide = workload.cluster.plan().wide_draws;
    let pause_ms = workload.layout.pause_ms(PAUSE_MS_MAX);
    while workload.next_step(&mut random, pause_ms).await {
        let Some(disk) = workload.any_disk(&mut random) else {
            continue;
        };
        let blocks = workload.layout.any_range(&mut random, disk.size_bytes);
        match random.below(24) {
            0 | 1 => release(workload, &disk).await,
            2 if is_wide => import(workload, &disk, blocks).await,
            2 => import(workload, &disk, blocks.start..blocks.start + 1).await,
            3 if is_wide && random.chance(1, 2) => {
                let blocks = workload.layout.any_long_range(&mut random, disk.size_bytes);
                change(workload, &disk, blocks, 0).await;
            }
            3..7 => change(workload, &disk, blocks, 0).await,
            7..13 => {
                let window = workload.layout.any_window(&mut random, disk.size_bytes);
                read(workload, &disk, window).await;
            }
            _ => {
                let tag = tag_for(workload, &blocks, &mut random);
                change(workload, &disk, blocks, tag).await;
            }
        }
    }
}

/// The tag of a write to `blocks`. Where disks deduplicate, half of them repeat an earlier write.
pub(super) fn tag_for(workload: &Workload, blocks: &Range<u64>, random: &mut Random) -> u64 {
    if workload.cluster.plan().policy.deduplication
        && random.chance(1, 2)
        && let Some(tag) = workload.with(|state| state.originals.copy(random, blocks))
    {
        workload.count("duplicate");
        return tag;
    }
    let tag = workload.number();
    workload.with(|state| state.originals.add(tag, blocks.clone()));
    tag
}

/// The tag of each block in `bytes`, which begin at block `first`.
pub(super) fn tags(first: u64, bytes: &[u8]) -> Vec<(u64, u64)> {
    let tag = |(block, bytes)| (block, duplicates::tag_of(bytes, block));
    (first..).zip(bytes.chunks(BLOCK_BYTES)).map(tag).collect()
}

fn contents(blocks: Range<u64>, tag: u64) -> Bytes {
    let blocks = blocks.map(|block| duplicates::block(tag, block, BLOCK_BYTES));
    blocks.collect::<Vec<_>>().concat().into()
}

/// The disk's attachment at its holder, or at any node if it has none.
async fn attach(workload: &Workload, disk: &Disk) -> Option<(Node, VirtualDisk)> {
    let holder = workload.with(|state| state.disks.get(&disk.id).map(|disk| disk.holder))?;
    let holder = holder.and_then(|id| workload.node(id));
    let node = holder.or_else(|| workload.console.any_node())?;
    let (proxy, id, name) = (node.proxy()?, disk.id, disk.name.clone());
    let attaching = async move {
        match proxy.attachment_of(id) {
            Some(attached) => Ok(attached),
            None => proxy.attach(&name).await,
        }
    };
    let attached = workload.console.run_on(&node, PATIENCE, attaching).await;
    let holder = match &attached {
        Some(Ok(_)) => Some(node.id()),
        Some(Err(AttachError::Held { holder })) => Some(holder.node),
        _ => None,
    };
    workload.update(id, |disk| disk.holder = holder);
    // A delayed request may have made another disk of this name.
    let attached = attached?.ok().filter(|attached| attached.id() == id)?;
    Some((node, attached))
}

/// Has every node that holds the disk release it.
pub(super) async fn release(workload: &Workload, disk: &Disk) {
    workload.update(disk.id, |disk| disk.holder = None);
    for (_, node) in workload.cluster.nodes() {
        let Some(proxy) = node.proxy() else { continue };
        if let Some(attached) = proxy.attachment_of(disk.id) {
            let releasing = async move {
                if proxy.detach(&attached).await.is_err() {
                    proxy.release(attached);
                }
            };
            workload.console.run_on(&node, PATIENCE, releasing).await;
        }
    }
}

/// Writes one block somewhere.
pub(super) async fn write_one(workload: &Workload, disk: &Disk, random: &mut Random) {
    let block = random.below(workload.layout.blocks_within(disk.size_bytes));
    change(workload, disk, block..block + 1, workload.number()).await;
}

/// Writes `blocks` of one window, or unmaps any blocks if `tag` is 0.
pub(super) async fn change(workload: &Workload, disk: &Disk, blocks: Range<u64>, tag: u64) {
    let Some((node, attached)) = attach(workload, disk).await else {
        return;
    };
    let ((offset, length), operation) = (
        workload.layout.span(&blocks),
        OperationTag(workload.number()),
    );
    let content = Content::Tag(tag);
    let change = workload.with(|state| state.model.begin(disk.key, blocks.clone(), content));
    let what = format!("{}: blocks {blocks:?} become {tag}", disk.name);
    let changing = async move {
        match tag {
            0 => attached.zero(offset, length, operation).await,
            _ => (attached.write(offset, contents(blocks, tag), operation)).await,
        }
    };
    let result = workload.console.run_on(&node, PATIENCE, changing).await;
    workload.console.note(format!("{what}: {result:?}"));
    match result {
        Some(Ok(())) => {
            workload.with(|state| state.model.acknowledge(change));
            workload.count("write");
        }
        Some(Err(IoError::OutOfRange | IoError::NoRoom { in_part: false })) => {
            workload.with(|state| state.model.withdraw(change));
        }
        _ => workload.update(disk.id, |disk| disk.holder = None),
    }
}

/// Writes `blocks` as an import does. A copy of the request may arrive at any later time.
async fn import(workload: &Workload, disk: &Disk, blocks: Range<u64>) {
    let tag = workload.number();
    let request = AdminRequest::Snapshots(SnapshotRequest::Write {
        name: disk.name.clone(),
        disk: disk.id,
        offset: workload.layout.offset(blocks.start),
        data: contents(blocks.clone(), tag),
    });
    let begin = || {
        workload.with(|state| {
            state
                .model
                .begin(disk.key, blocks.clone(), Content::Tag(tag))
        })
    };
    let (change, _copy) = (begin(), begin());
    if workload.console.ask(&request).await.done().is_some() {
        workload.with(|state| state.model.acknowledge(change));
        workload.count("import");
    }
}

/// Reads and judges `blocks`; false if they could not be read.
pub(super) async fn read(workload: &Workload, disk: &Disk, blocks: Range<u64>) -> bool {
    let Some((node, attached)) = attach(workload, disk).await else {
        return false;
    };
    let ((offset, length), asked) = (workload.layout.span(&blocks), workload.tick());
    let reading = async move { attached.read(offset, length).await };
    let bytes = match workload.console.run_on(&node, PATIENCE, reading).await {
        Some(Ok(bytes)) => bytes,
        other => {
            let text = format!("{}: reading blocks {blocks:?}: {other:?}", disk.name);
            workload.console.note(text);
            workload.update(disk.id, |disk| disk.holder = None);
            return false;
        }
    };
    let mut found = tags(blocks.start, &bytes).into_iter();
    let judged = workload
        .with(|state| found.try_for_each(|block| state.model.read_disk(disk.key, asked, block)));
    if let Err(wrong) = judged {
        workload.fail(ORACLE, format!("{}: {wrong}", disk.name));
    }
    workload.count("read");
    true
}
