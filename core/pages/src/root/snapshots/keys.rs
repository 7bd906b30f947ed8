//! The root's tables of snapshots and clones, and their keys.
//!
//! | kind | key | value |
//! | --- | --- | --- |
//! | 60 snapshot | disk, watermark | snapshot record |
//! | 61 snapshot name | disk, name | watermark |
//! | 62 snapshot nonce | disk, nonce | watermark |
//! | 63 expiry | time, disk, watermark | nothing; only for a snapshot that may expire |
//! | 64 scheduled | disk, watermark | nothing: a schedule took it, and it is not deleted |
//! | 65 dependent | disk, watermark | nothing: it reads through the disk's parent |
//! | 66 released | disk, watermark | nothing: the gap that ends at or after it is to be pruned |
//! | 67 summary | disk | [`super::rows::Summary`] |
//! | 68 member | family, disk | nothing; for each disk with a summary |
//! | 69 link | disk, clone | nothing: the clone needs one of the disk's snapshots |
//! | 70 prune | disk | [`super::rows::Prune`] |
//! | 71 pending prune | disk, group | the prune's revision |
//! | 72 revert | disk | [`super::rows::Revert`] |
//! | 73 pending revert | disk, group | the revert's writer |
//! | 74 schedule | disk | [`super::rows::Timer`] |
//! | 75 flatten | disk | nothing: it is being flattened |
//! | 76 retained | disk | nothing: it is deleted, and kept for its clones |
//! | 77 sweep | disk | the watermark from which a deleted disk's snapshots are to be removed |
//! | 78 reverted | disk, the writer of a finished revert | its snapshot's watermark, and its generation |
//! | 79 flattened | disk | the views that its last finished flattening has copied |
//! | 165 counted | disk | its tenant, and the bytes that its snapshots count; never 0 |
//! | 166 counted total | tenant | the sum of those; for each tenant whose quota counts snapshots |
//! | 184 paused expiry | disk, watermark | nothing: it has expired while its disk was in the trash |

use hedgerow_env::{FamilyId, TenantId, VirtualDiskId, WallTime, WriterId};
use hedgerow_protocol::SnapshotId;

use crate::fields::{Put, Take};
use crate::state::StateError;

pub(super) const SNAPSHOT: u8 = 60;
pub(super) const EXPIRY: u8 = 63;
pub(super) const SCHEDULED: u8 = 64;
pub(super) const DEPENDENT: u8 = 65;
pub(super) const RELEASED: u8 = 66;
pub(super) const SUMMARY: u8 = 67;
pub(super) const LINK: u8 = 69;
pub(super) const PRUNE: u8 = 70;
pub(in crate::root) const PENDING_PRUNE: u8 = 71;
pub(super) const REVERT: u8 = 72;
pub(in crate::root) const PENDING_REVERT: u8 = 73;
pub(super) const SCHEDULE: u8 = 74;
pub(super) const FLATTEN: u8 = 75;
pub(super) const RETAINED: u8 = 76;
pub(super) const SWEEP: u8 = 77;
pub(super) const REVERTED: u8 = 78;
pub(super) const FLATTENED: u8 = 79;
pub(super) const COUNTED: u8 = 165;
pub(super) const PAUSED_EXPIRY: u8 = 184;

/// A disk's row in the table `kind`, or the prefix of its rows there.
pub(super) fn of_disk(kind: u8, disk: VirtualDiskId) -> Vec<u8> {
    Put::new(kind).u64(disk.0).done()
}

pub(super) fn of_snapshot(kind: u8, id: SnapshotId) -> Vec<u8> {
    Put::new(kind).u64(id.disk.0).u64(id.watermark.0).done()
}

pub(super) fn name(disk: VirtualDiskId, name: &str) -> Vec<u8> {
    Put::new(61).u64(disk.0).bytes(name.as_bytes()).done()
}

pub(super) fn nonce(disk: VirtualDiskId, nonce: u64) -> Vec<u8> {
    Put::new(62).u64(disk.0).u64(nonce).done()
}

pub(super) fn expiries_at(time: WallTime) -> Vec<u8> {
    Put::new(EXPIRY).u64(time.0).done()
}

pub(super) fn expiry(time: WallTime, id: SnapshotId) -> Vec<u8> {
    let key = Put::new(EXPIRY).u64(time.0);
    key.u64(id.disk.0).u64(id.watermark.0).done()
}

pub(super) fn members(family: FamilyId) -> Vec<u8> {
    Put::new(68).u64(family.0).done()
}

pub(super) fn member(family: FamilyId, disk: VirtualDiskId) -> Vec<u8> {
    Put::value().bytes(&members(family)).u64(disk.0).done()
}

pub(super) fn link(parent: VirtualDiskId, clone: VirtualDiskId) -> Vec<u8> {
    Put::new(LINK).u64(parent.0).u64(clone.0).done()
}

pub(super) fn counted_total(tenant: TenantId) -> Vec<u8> {
    Put::new(166).u32(tenant.0).done()
}

/// The last `bytes` of a key.
fn tail(key: &[u8], bytes: usize) -> Take<'_> {
    Take::new(&key[key.len().saturating_sub(bytes)..], "snapshot key")
}

/// The disk with which a key ends.
pub(super) fn disk_in(key: &[u8]) -> Result<VirtualDiskId, StateError> {
    tail(key, 8).u64().map(VirtualDiskId)
}

/// The snapshot with which a key ends.
pub(super) fn snapshot_in(key: &[u8]) -> Result<SnapshotId, StateError> {
    let mut take = tail(key, 16);
    Ok(SnapshotId {
        disk: VirtualDiskId(take.u64()?),
        watermark: WriterId(take.u64()?),
    })
}
