//! The root's table of buckets: kind 80, by name, and kind 183, by disk, for those in the trash.
//! docs/format/pages-state.md has the layout.

use hedgerow_env::{Generation, TenantId, VirtualDiskId, WallTime};
use hedgerow_protocol::{
    BUCKET_ADDRESS_BYTES, BucketUsage, DiskRecord, DiskState, SnapshotRecord, TAG_BUCKET_TOTALS,
};

use crate::fields::{Put, Take};
use crate::state::{StateError, Update, View};

const BUCKET: u8 = 80;
const TRASHED_BUCKET: u8 = 183;

pub(super) fn key(name: &str) -> Vec<u8> {
    Put::new(BUCKET).bytes(name.as_bytes()).done()
}

pub(super) fn trashed_key(disk: VirtualDiskId) -> Vec<u8> {
    Put::new(TRASHED_BUCKET).u64(disk.0).done()
}

/// Another bucket may have the name of one that is in the trash.
pub(super) fn key_of(record: &DiskRecord) -> Vec<u8> {
    match record.state {
        DiskState::Trashed => trashed_key(record.disk),
        DiskState::Ready | DiskState::Deleting => key(&record.name),
    }
}

/// What a bucket holds, and what it counts against its tenant's quota.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Totals {
    pub(super) usage: BucketUsage,
    pub(super) reserved_bytes: u64,
}

impl Totals {
    pub(super) fn encoded(&self) -> Vec<u8> {
        let usage = Put::value().u64(self.usage.objects).u64(self.usage.bytes);
        (usage.u64(self.usage.total_bytes).u64(self.reserved_bytes)).done()
    }

    pub(super) fn take(take: &mut Take<'_>) -> Result<Self, StateError> {
        Ok(Self {
            usage: BucketUsage {
                objects: take.u64()?,
                bytes: take.u64()?,
                total_bytes: take.u64()?,
            },
            reserved_bytes: take.u64()?,
        })
    }

    /// `None` unless the snapshot is a bucket's.
    pub(super) fn of_snapshot(snapshot: &SnapshotRecord) -> Result<Option<Self>, StateError> {
        let field = snapshot.extensions.get(TAG_BUCKET_TOTALS);
        let totals = field.map(|field| Self::take(&mut Take::new(field, "totals of a snapshot")));
        totals.transpose()
    }
}

/// One bucket that is not being deleted.
#[derive(Debug, Clone, Copy)]
pub(super) struct Row {
    pub(super) disk: VirtualDiskId,
    /// As in the disk's record, so that a tenant's list reads no other tenant's records.
    pub(super) tenant: TenantId,
    pub(super) totals: Totals,
    /// The generation and sequence number of the newest report.
    pub(super) reported: (Generation, u64),
    pub(super) is_settled: bool,
    pub(super) due: Option<WallTime>,
}

impl Row {
    /// The row of a disk, if that is a bucket. Disks of other sizes cost no read.
    pub(super) fn of(view: &dyn View, record: &DiskRecord) -> Result<Option<Self>, StateError> {
        if record.size_bytes != BUCKET_ADDRESS_BYTES {
            return Ok(None);
        }
        let row = view.get(&key_of(record))?.map(|value| Self::decode(&value));
        Ok(row.transpose()?.filter(|row| row.disk == record.disk))
    }

    pub(super) fn named(view: &dyn View, name: &str) -> Result<Option<Self>, StateError> {
        let value = view.get(&key(name))?;
        value.map(|value| Self::decode(&value)).transpose()
    }

    pub(super) fn decode(value: &[u8]) -> Result<Self, StateError> {
        let mut take = Take::new(value, "bucket");
        let row = Self {
            disk: VirtualDiskId(take.u64()?),
            tenant: TenantId(take.u32()?),
            totals: Totals::take(&mut take)?,
            reported: (Generation(take.u64()?), take.u64()?),
            is_settled: take.u8()? != 0,
            due: Some(WallTime(take.u64()?)).filter(|due| due.0 != u64::MAX),
        };
        take.end()?;
        Ok(row)
    }

    pub(super) fn write(&self, state: &mut dyn Update, name: &str) -> Result<(), StateError> {
        let value = (Put::value().u64(self.disk.0).u32(self.tenant.0))
            .bytes(&self.totals.encoded())
            .u64(self.reported.0.0)
            .u64(self.reported.1)
            .u8(self.is_settled.into())
            .u64(self.due.map_or(u64::MAX, |due| due.0));
        state.put(&key(name), &value.done())
    }
}
