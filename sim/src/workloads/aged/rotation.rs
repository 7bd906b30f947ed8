//! Snapshots of the aged disk that rotate: now and then a new one replaces all others.

use hedgerow_protocol::{SnapshotRecord, SnapshotReply, SnapshotRequest};

use super::workload::{DISK, ROTATIONS, Workload};
use crate::oracles::history;
use crate::workloads::snapshots::reference;

/// Bytes of one read of a snapshot.
const READ_BYTES: u32 = 256 << 10;

/// Rotates while `goes_on`, if the plan asks for it.
pub(super) async fn rotate(workload: &Workload, goes_on: impl Fn() -> bool) {
    let (extras, mut taken) = (u64::from(workload.aged.extra_snapshots), 0);
    while workload.aged.snapshots && goes_on() {
        let (written, since) = workload.with(|state| (state.written_blocks, state.kept_since));
        let due = since.map_or(workload.blocks(), |since| {
            since + workload.blocks() / ROTATIONS
        });
        if written >= due {
            workload.with(|state| state.kept_since = since.or(Some(written)));
            if let Some(newest) = create(workload).await
                && delete_others(workload, Some(&newest)).await.is_some()
            {
                workload.with(|state| state.kept_since = Some(written));
                taken = 0;
            }
        } else if let Some(since) = since
            && (written - since) * (extras + 1) >= (due - since) * (taken + 1)
        {
            // It keeps only blocks that were overwritten since the rotation, which count as live.
            create(workload).await;
            taken += 1;
        }
        workload.pause().await;
    }
}

/// Reads the snapshots that are left, which must have all their data, and deletes them.
pub(super) async fn end(workload: &Workload) {
    while read_all(workload).await.is_none() || delete_others(workload, None).await.is_none() {
        workload.pause().await;
    }
    workload.with(|state| state.kept_since = None);
}

async fn create(workload: &Workload) -> Option<SnapshotRecord> {
    let request = SnapshotRequest::Create {
        nonce: workload.random().bits(),
        disks: vec![DISK.into()],
        name: format!("s{}", workload.number()),
        description: String::new(),
        keep_ms: None,
    };
    match workload.console.snapshots(request).await.done()? {
        SnapshotReply::Snapshots(mut made) => Some(made.pop()?.record),
        other => panic!("unexpected reply to creating a snapshot: {other:?}"),
    }
}

async fn list(workload: &Workload) -> Option<Vec<SnapshotRecord>> {
    let disk = workload.with(|state| Some(state.record.as_ref()?.disk))?;
    let mut all = history::snapshots(&workload.cluster, disk).await.ok()?;
    all.retain(|record| !record.is_deleted);
    Some(all)
}

async fn delete_others(workload: &Workload, kept: Option<&SnapshotRecord>) -> Option<()> {
    for record in list(workload).await? {
        if kept.is_none_or(|kept| kept.id != record.id) {
            let (snapshot, force) = (reference(DISK, &record), false);
            let request = SnapshotRequest::Delete { snapshot, force };
            workload.console.snapshots(request).await.done()?;
        }
    }
    Some(())
}

async fn read_all(workload: &Workload) -> Option<()> {
    for record in list(workload).await? {
        let mut offset = 0;
        while offset < record.size_bytes {
            let left = u32::try_from(record.size_bytes - offset).unwrap_or(u32::MAX);
            let request = SnapshotRequest::Read {
                snapshot: reference(DISK, &record),
                offset,
                length: left.min(READ_BYTES),
            };
            workload.console.snapshots(request).await.done()?;
            offset += u64::from(READ_BYTES);
        }
    }
    Some(())
}
