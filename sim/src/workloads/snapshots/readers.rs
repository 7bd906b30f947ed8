//! Reads and compares snapshots, through any node.
//!
//! Oracle `snapshots`: a snapshot reads as the model says, also while it is being deleted. Oracle
//! `diff`: the changed ranges cover every block that differs, and those called zero are zero.

use std::ops::Range;

use bytes::Bytes;
use hedgerow_env::Random;
use hedgerow_protocol::{ChangedRange, RefusalKind, SnapshotRef, SnapshotReply, SnapshotRequest};

use super::layout::{BLOCK_BYTES, Layout};
use super::workload::{Snapshot, Workload};
use super::{ORACLE, clients};
use crate::cluster::requests::Answer;
use crate::plan::streams::any;

const PAUSE_MS_MAX: u64 = 500;
/// Small, so that most diffs have several pages.
const PAGE_RANGES_MAX: u64 = 6;

pub(super) async fn work(workload: &Workload) {
    let mut random = workload.random("snapshot reader", 0);
    let pause_ms = workload.layout.pause_ms(PAUSE_MS_MAX);
    while workload.next_step(&mut random, pause_ms).await {
        let Some(snapshot) = workload.any_snapshot(&mut random) else {
            continue;
        };
        if random.chance(1, 5) {
            diff(workload, &snapshot, &mut random).await;
        } else {
            let window = workload
                .layout
                .any_window(&mut random, snapshot.record.size_bytes);
            read(workload, &snapshot, window).await;
        }
    }
}

/// Some bytes of a snapshot, if they can be read.
pub(super) async fn bytes_of(
    workload: &Workload,
    snapshot: SnapshotRef,
    (offset, length): (u64, u64),
) -> Option<Bytes> {
    let (id, label) = (snapshot.id, snapshot.label.clone());
    let request = SnapshotRequest::Read {
        snapshot,
        offset,
        length: u32::try_from(length).expect("a short read"),
    };
    match workload.console.snapshots(request).await {
        Answer::Done(SnapshotReply::Data(bytes)) if bytes.len() as u64 == length => {
            workload.count("read-snapshot");
            return Some(bytes);
        }
        Answer::Done(_) => workload.fail(
            ORACLE,
            format!("reading snapshot {label} did not return the {length} bytes asked for"),
        ),
        Answer::Refused(RefusalKind::NOT_FOUND) if workload.with(|state| state.must_exist(id)) => {
            // Not `snapshots`, which is never excused: a root that lost its majority may forget.
            workload.fail(
                "operators",
                format!("snapshot {label} is gone, though it was not deleted"),
            );
        }
        Answer::Refused(_) | Answer::Unknown => {}
    }
    None
}

/// Reads and judges `blocks`; returns their tags.
pub(super) async fn read(
    workload: &Workload,
    snapshot: &Snapshot,
    blocks: Range<u64>,
) -> Option<Vec<u64>> {
    let bytes = bytes_of(
        workload,
        snapshot.reference(),
        workload.layout.span(&blocks),
    )
    .await?;
    let found = clients::tags(blocks.start, &bytes);
    let judged = workload.with(|state| {
        (found.iter()).try_for_each(|block| state.model.read_image(snapshot.image, *block))
    });
    if let Err(wrong) = judged {
        workload.fail(ORACLE, format!("{}: {wrong}", snapshot.reference().label));
    }
    Some(found.into_iter().map(|(_, tag)| tag).collect())
}

/// Reads and judges every block; returns their tags.
pub(super) async fn read_all(workload: &Workload, snapshot: &Snapshot) -> Option<Vec<u64>> {
    let mut tags = Vec::new();
    for window in workload.layout.windows(snapshot.record.size_bytes) {
        tags.extend(read(workload, snapshot, window).await?);
    }
    Some(tags)
}

/// Compares `snapshot` with an earlier or later one of its disk, or with zeros.
async fn diff(workload: &Workload, snapshot: &Snapshot, random: &mut Random) -> Option<()> {
    let id = snapshot.record.id;
    let is_sibling = |other: &&Snapshot| other.record.id.disk == id.disk && other.record.id != id;
    let base = workload.with(|state| any(random, state.snapshots.values().filter(is_sibling)));
    let base = base.filter(|_| random.chance(4, 5));
    let limit = u32::try_from(1 + random.below(PAGE_RANGES_MAX)).expect("small");
    // First, so that either snapshot may be deleted during the diff.
    let before = match &base {
        Some(base) => read_all(workload, base).await?,
        None => Vec::new(),
    };
    let after = read_all(workload, snapshot).await?;
    let (mut all, mut next) = (Vec::new(), Some(0));
    while let Some(offset) = next {
        let request = SnapshotRequest::Diff {
            snapshot: snapshot.reference(),
            base: base.as_ref().map(Snapshot::reference),
            offset,
            limit,
        };
        let reply = workload.console.snapshots(request).await.done()?;
        let SnapshotReply::Changes { ranges, next: on } = reply else {
            panic!("unexpected reply to a diff: {reply:?}");
        };
        assert!(on.is_none_or(|on| on > offset), "a diff advances");
        all.extend(ranges);
        next = on;
    }
    if let Err(wrong) = judge_diff(workload.layout, &all, &before, &after) {
        let (label, base) = (
            snapshot.reference().label,
            base.map(|base| base.record.name),
        );
        workload.fail(
            "diff",
            format!(
                "the diff of {label} against {base:?} is wrong: {wrong}\n  its ranges: {all:?}"
            ),
        );
    }
    workload.count("diff");
    Some(())
}

/// `before` and `after` have a tag for each block; beyond its end `before` is zeros.
pub(super) fn judge_diff(
    layout: Layout,
    ranges: &[ChangedRange],
    before: &[u64],
    after: &[u64],
) -> Result<(), String> {
    let end = |range: &ChangedRange| range.offset + range.length;
    if !ranges.is_sorted_by(|one, next| end(one) <= next.offset) {
        return Err("the ranges overlap or are out of order".into());
    }
    if ranges.last().map(end) > Some(layout.size_bytes(after.len() as u64)) {
        return Err("a range ends beyond the snapshot".into());
    }
    let before = before.iter().chain(std::iter::repeat(&0));
    for (block, (old, new)) in (0..).zip(before.zip(after)) {
        let offset = layout.offset(block);
        let covers =
            |range: &&ChangedRange| range.offset <= offset && offset + BLOCK_BYTES <= end(range);
        match ranges.iter().find(covers) {
            None if old != new => {
                return Err(format!(
                    "it omits block {block}, which changed from write {old} to write {new}"
                ));
            }
            Some(range) if range.is_zero && *new != 0 => {
                return Err(format!(
                    "it reports block {block} as zeros, though it holds write {new}"
                ));
            }
            _ => {}
        }
    }
    Ok(())
}
