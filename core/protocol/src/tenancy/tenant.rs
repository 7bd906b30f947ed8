//! Tenants: who owns disks, up to which capacity, and behind which proxies.

use hedgerow_env::TenantId;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Edit, Extensions};

/// Most tenants of a cluster, so that one answer lists them all.
pub const TENANTS_MAX: usize = 1024;
/// Most dedicated proxies of all tenants together, so that they fit the extensions of a disk list.
pub const DEDICATED_PROXIES_MAX: usize = 256;

/// A tenant as the root stores it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantRecord {
    /// Its id, which is never used again.
    pub tenant: TenantId,
    /// Counts the changes, for compare-and-set.
    pub revision: u64,
    /// The nonce of its creation.
    pub nonce: u64,
    /// Its name, which never changes.
    pub name: String,
    /// For people.
    pub description: String,
    /// Limit on the sizes of its disks together; `None` is no limit.
    pub quota_bytes: Option<u64>,
    /// The names of the nodes that alone export its disks, sorted; empty for the shared ones.
    pub proxies: Vec<String>,
    /// Later fields: [`crate::TAG_COUNTS_SNAPSHOTS`], [`crate::TAG_TENANT_TERMS`].
    pub extensions: Extensions,
}

/// A tenant with its usage.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantReport {
    /// The tenant.
    pub record: TenantRecord,
    /// How many disks it owns.
    pub disks: u64,
    /// Their sizes together, with those of their snapshots if the quota counts these.
    pub provisioned_bytes: u64,
    /// Later fields: [`crate::TAG_SNAPSHOT_BYTES`], [`crate::TAG_REFUSED_SCHEDULES`].
    pub extensions: Extensions,
}

/// The settings of a tenant that are to change; `None` keeps a setting.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantEdit {
    /// For people.
    pub description: Option<String>,
    /// Its quota.
    pub quota_bytes: Edit<u64>,
    /// Its dedicated proxies.
    pub proxies: Option<Vec<String>>,
    /// Later fields: [`crate::TAG_COUNTS_SNAPSHOTS`], [`crate::TAG_TENANT_TERMS`].
    pub extensions: Extensions,
}

impl TenantEdit {
    /// `record` after this change, at the same revision.
    #[must_use]
    pub fn applied_to(&self, mut record: TenantRecord) -> TenantRecord {
        if let Some(description) = &self.description {
            record.description.clone_from(description);
        }
        record.quota_bytes = self.quota_bytes.applied_to(record.quota_bytes);
        if let Some(proxies) = &self.proxies {
            record.proxies.clone_from(proxies);
            record.proxies.sort();
            record.proxies.dedup();
        }
        if let Some(counts) = self.counts_snapshots() {
            record.set_counts_snapshots(counts);
        }
        if let Some(edit) = self.terms() {
            record.set_terms(&edit.applied_to(record.terms()));
        }
        record
    }
}

envelope! { TenantRecord = 98 v 1 }
