//! What keeps a revert, a clone or a reused name from widening access to a bucket.

use crate::{AccessKeyView, DiskOptions, TenantRecord};

/// The option, without a value, of a bucket's clone that serves nothing until it has been given its
/// access configuration, which is narrower than that of its snapshot.
pub const TAG_AWAITS_ACCESS: u16 = 90;
/// The field, without a value, of a tenant or an access key that was created at feature level 11 or
/// later. Every grant to it has its id, so a grant by name alone was meant for a predecessor.
pub const TAG_GRANTED_BY_ID: u16 = 91;
/// The field, without a value, of an access key whose tenant has [`TAG_GRANTED_BY_ID`].
pub const TAG_TENANT_GRANTED_BY_ID: u16 = 92;

/// The keys of the rows that a revert leaves as they are, from feature level 11 on: a bucket's
/// configuration, and its log of changed ACLs. A share has no such rows.
pub const UNREVERTED_ROWS: [&[u8]; 2] = [b"b", b"k"];

impl DiskOptions {
    /// Whether it has [`TAG_AWAITS_ACCESS`].
    #[must_use]
    pub fn awaits_access(&self) -> bool {
        self.extensions.get(TAG_AWAITS_ACCESS).is_some()
    }
}

impl TenantRecord {
    /// Whether it has [`TAG_GRANTED_BY_ID`].
    #[must_use]
    pub fn is_granted_by_id(&self) -> bool {
        self.extensions.get(TAG_GRANTED_BY_ID).is_some()
    }
}

impl AccessKeyView {
    /// Whether it has [`TAG_GRANTED_BY_ID`].
    #[must_use]
    pub fn is_granted_by_id(&self) -> bool {
        self.extensions.get(TAG_GRANTED_BY_ID).is_some()
    }

    /// Whether it has [`TAG_TENANT_GRANTED_BY_ID`].
    #[must_use]
    pub fn is_tenant_granted_by_id(&self) -> bool {
        self.extensions.get(TAG_TENANT_GRANTED_BY_ID).is_some()
    }
}
