//! Which bucket is a tenant's Swift container of a given name. Pure; docs/format/objects.md.
//!
//! Container names are per tenant, and bucket names are global. A container whose bucket could not
//! have its name records that name in [`crate::BucketShape::container`], which a change of tenant
//! leaves as it is.
//! Invariant: if several buckets of a tenant claim one name, every node chooses the same bucket.

use std::collections::BTreeMap;

use hedgerow_env::TenantId;
use sha2::{Digest as _, Sha256};

use crate::{DiskEntry, DiskState};

const PREFIX: &str = "swift-";
/// 160 bits: nobody finds two names with one digest, and the name fits a bucket's 63 bytes.
const DIGEST_BYTES: usize = 20;

/// A name for the bucket of `tenant`'s `container`. Gateways look for the name with `salt` 0 first.
/// Other salts are used when that name is taken, for example by a container that was given away.
#[must_use]
pub fn derived_bucket_name(tenant: TenantId, container: &str, salt: u64) -> String {
    let mut digest = Sha256::new().chain_update(tenant.0.to_be_bytes());
    digest.update(container);
    if salt != 0 {
        // No container's name has a NUL.
        digest.update([0]);
        digest.update(salt.to_be_bytes());
    }
    PREFIX.to_owned() + &hex::encode(&digest.finalize()[..DIGEST_BYTES])
}

/// Whether `name` has the form of a [`derived_bucket_name`]. Nobody may choose such a name, since
/// it could block another tenant's container.
#[must_use]
pub fn is_derived_bucket_name(name: &str) -> bool {
    name.strip_prefix(PREFIX).is_some_and(|digits| {
        digits.len() == 2 * DIGEST_BYTES && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

/// The container that a bucket would be. Claims sort by precedence.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ContainerClaim {
    rank: u8,
    disk: hedgerow_env::VirtualDiskId,
    /// The bucket's tenant.
    pub tenant: TenantId,
    /// The name that it claims.
    pub container: String,
    /// Its name as a bucket.
    pub bucket: String,
}

impl ContainerClaim {
    /// `None` unless `entry` is a live bucket.
    #[must_use]
    pub fn of(entry: &DiskEntry) -> Option<Self> {
        let record = &entry.record;
        let (rank, container) = match entry.options.bucket()?.container {
            Some(name) if derived_bucket_name(record.tenant, &name, 0) == record.name => (0, name),
            None => (1, record.name.clone()),
            Some(name) => (2, name),
        };
        (record.state == DiskState::Ready).then(|| Self {
            rank,
            disk: record.disk,
            tenant: record.tenant,
            container,
            bucket: record.name.clone(),
        })
    }

    /// What goes with each of `claims`, by tenant and container name.
    ///
    /// A name that several buckets claim goes to the bucket with the derived name of salt 0, then to
    /// the bucket of that very name, then to the oldest. The others go by their names as buckets.
    #[must_use]
    pub fn resolve<T>(mut claims: Vec<(Self, T)>) -> BTreeMap<(TenantId, String), T> {
        claims.sort_by(|one, other| one.0.cmp(&other.0));
        let mut containers = BTreeMap::new();
        for (claim, value) in claims {
            let mut key = (claim.tenant, claim.container);
            if containers.contains_key(&key) {
                key.1 = claim.bucket;
            }
            containers.entry(key).or_insert(value);
        }
        containers
    }
}

/// The buckets among `disks`, by tenant and container name; see [`ContainerClaim::resolve`].
pub fn swift_containers<'a>(
    disks: impl IntoIterator<Item = &'a DiskEntry>,
) -> BTreeMap<(TenantId, String), &'a DiskEntry> {
    let claim = |entry: &'a DiskEntry| Some((ContainerClaim::of(entry)?, entry));
    ContainerClaim::resolve(disks.into_iter().filter_map(claim).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_containers_bucket_has_the_documented_name() {
        let [first, second] = [0, 1].map(|salt| derived_bucket_name(TenantId(2), "My Files", salt));
        assert_eq!(first, "swift-8e07bde707c9e18d211f7c5d44d5ff4d35785d76");
        assert!(first != second && is_derived_bucket_name(&second));
    }
}
