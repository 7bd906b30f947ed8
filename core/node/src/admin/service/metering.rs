//! Holds a tenant's own exports, imports and backups to its speed limits, and counts their bytes.
//!
//! Does not: limit the reads of objects. Their bucket's holder does.

use std::time::Duration;

use hedgerow_protocol::{
    AdminReply, AdminRequest, BucketReply, BucketRequest, Figure, SnapshotReply, SnapshotRequest,
    TenantRecord, VersionReply,
};

use super::AdminService;
use crate::control::AdminError;

/// With the time of the transfer itself, this stays below the client's time-out of 20 s.
const THROTTLE_TIMEOUT: Duration = Duration::from_secs(15);

/// The bytes of a disk that `request` reads, and those that it writes.
fn disk_bytes(request: &AdminRequest) -> Option<(u64, u64)> {
    match request {
        AdminRequest::Snapshots(SnapshotRequest::Read { length, .. }) => Some((
            u64::from(*length).min(hedgerow_protocol::TRANSFER_BYTES_MAX.into()),
            0,
        )),
        AdminRequest::Snapshots(
            SnapshotRequest::Write { data, .. } | SnapshotRequest::Fill { data, .. },
        ) => Some((0, data.len() as u64)),
        _ => None,
    }
}

fn bytes_read(reply: &AdminReply) -> usize {
    match reply {
        AdminReply::Snapshots(reply) if let SnapshotReply::Data(data) = &**reply => data.len(),
        AdminReply::Buckets(reply)
            if let BucketReply::Versions(VersionReply::Data(_, data)) = &**reply =>
        {
            data.len()
        }
        _ => 0,
    }
}

impl AdminService {
    /// Waits until the limits of `tenant` allow `request`. Returns the bytes that it writes.
    pub(super) async fn admit_transfer(
        &self,
        tenant: &TenantRecord,
        request: &AdminRequest,
    ) -> Result<u64, AdminError> {
        if let AdminRequest::Buckets(BucketRequest::PutObject { object, .. }) = request {
            return Ok(object.content.size);
        }
        let Some((read, written)) = disk_bytes(request) else {
            return Ok(0);
        };
        let meter = self.tenants.meter(tenant.tenant);
        meter.follow(tenant.owner_terms().unwrap_or_default());
        let admitted = self
            .env
            .timeout(THROTTLE_TIMEOUT, meter.wait(1, read + written));
        let text = "too many requests wait for the tenant's speed limit";
        (admitted.await).map_err(|_| AdminError::TryAgain(text.into()))?;
        Ok(written)
    }

    /// Counts a request that has `written` so many bytes, and has got `reply`.
    pub(super) fn count_transfer(&self, tenant: &TenantRecord, written: u64, reply: &AdminReply) {
        let read = bytes_read(reply) as u64;
        if read + written > 0 {
            let meter = self.tenants.meter(tenant.tenant);
            meter.count(Figure::Read, read);
            meter.count(Figure::Written, written);
        }
    }
}
