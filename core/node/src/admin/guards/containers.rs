//! Keeps the names of Swift containers when their buckets get another tenant or a standby copy.
//!
//! Invariant: neither operation takes a name from a container that the tenant uses. The checks are
//! not atomic with the change; after a race, [`swift_containers`] still lists both containers.

use hedgerow_env::{Generation, TenantId};
use hedgerow_protocol::{DiskEntry, RefusalKind, derived_bucket_name, swift_containers};

use super::BucketGuards;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::AdminError;

/// The bucket among `disks` that is `tenant`'s `container`.
fn bucket_of<'a>(
    disks: &'a [DiskEntry],
    tenant: TenantId,
    container: &str,
) -> Option<&'a DiskEntry> {
    let owned = disks.iter().filter(|entry| entry.record.tenant == tenant);
    swift_containers(owned).remove(&(tenant, container.to_owned()))
}

impl BucketGuards {
    /// Refuses to give `bucket` to a `tenant` that has a container of the same name.
    pub(super) async fn check_container_is_free(
        &self,
        bucket: &DiskEntry,
        tenant: TenantId,
    ) -> Result<(), AdminError> {
        let name = &bucket.record.name;
        let container = bucket.options.bucket().and_then(|shape| shape.container);
        let container = container.as_ref().unwrap_or(name);
        let disks = self.groups.disk_entries(None, GROUP_TIMEOUT).await?.entries;
        let found = bucket_of(&disks, tenant, container);
        let Some(other) = found.filter(|it| it.record.disk != bucket.record.disk) else {
            return Ok(());
        };
        let other = &other.record.name;
        let text = format!(
            "{name} is the Swift container {container:?}, and the new tenant already has a \
             container of that name, the bucket {other}: first delete {other}, or give it to \
             another tenant"
        );
        Err(AdminError::Refused(RefusalKind::EXISTS, text))
    }

    /// Refuses to undelete `bucket` while its tenant has a container of the same name among `disks`.
    pub(in crate::admin) fn check_container_can_return(
        disks: &[DiskEntry],
        bucket: &DiskEntry,
    ) -> Result<(), AdminError> {
        let container = bucket.options.bucket().and_then(|shape| shape.container);
        let container = container.as_ref().unwrap_or(&bucket.record.name);
        let Some(other) = bucket_of(disks, bucket.record.tenant, container) else {
            return Ok(());
        };
        let text = format!(
            "{container} exists (the bucket {}): undelete it under another name (CLI: --as)",
            other.record.name
        );
        Err(AdminError::Refused(RefusalKind::EXISTS, text))
    }

    /// The name of the bucket for a standby copy of `container` that `tenant` is to own. `nonce` is
    /// that of its creation.
    pub(in crate::admin) async fn standby_container_bucket(
        &self,
        tenant: TenantId,
        container: &str,
        nonce: u64,
    ) -> Result<String, AdminError> {
        let disks = self.groups.disk_entries(None, GROUP_TIMEOUT).await?.entries;
        let other = bucket_of(&disks, tenant, container);
        // The standbys of all of a peer's tenants have one owner until an operator hands them out.
        // A standby is marked only when all disks of its mirror exist, and is unused until then.
        let is_used = |it: &&DiskEntry| {
            it.options.standby().is_none() && it.record.generation != Generation(1)
        };
        if let Some(other) = other.filter(is_used) {
            let other = &other.record.name;
            let text = format!("its tenant has a container called {container:?} (bucket {other})");
            return Err(AdminError::Refused(RefusalKind::EXISTS, text));
        }
        let usual = derived_bucket_name(tenant, container, 0);
        let is_taken = other.is_some() || disks.iter().any(|it| it.record.name == usual);
        Ok(match is_taken {
            true => derived_bucket_name(tenant, container, nonce.max(1)),
            false => usual,
        })
    }
}
