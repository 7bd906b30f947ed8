//! Access keys and Swift accounts, as the root's records hold them.

use std::collections::BTreeMap;

use hedgerow_env::{TenantId, WallTime};
use serde::{Deserialize, Serialize};

use crate::Extensions;
use crate::codec::envelope;

/// What may be shown of an access key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKeyView {
    /// What clients send: upper-case letters and digits.
    pub id: String,
    /// For people, and for bucket policies.
    pub name: String,
    /// Its owner; 0 for the buckets that have no tenant.
    pub tenant: TenantId,
    /// That tenant's name.
    pub tenant_name: Option<String>,
    /// The class of the buckets that it creates.
    pub class: Option<String>,
    /// It changes nothing.
    pub read_only: bool,
    /// When it was created.
    pub created: WallTime,
    /// The principal that created it.
    pub created_by: String,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// An access key as [`crate::RecordTable::ACCESS_KEYS`] stores it, under its id.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKeyRecord {
    /// In the clear, since a signature can only be verified with it.
    pub secret: String,
    /// Everything else, with the extensions.
    pub view: AccessKeyView,
}

impl std::fmt::Debug for AccessKeyRecord {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (formatter.debug_struct("AccessKeyRecord"))
            .field("view", &self.view)
            .finish_non_exhaustive()
    }
}

/// A tenant's Swift account as [`crate::RecordTable::ACCOUNTS`] stores it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountRecord {
    /// Its metadata, among it the keys of temporary URLs; names in lower case.
    pub metadata: BTreeMap<String, String>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl std::fmt::Debug for AccountRecord {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_list()
            .entries(self.metadata.keys())
            .finish()
    }
}

envelope! { AccessKeyRecord = 114 v 1, AccountRecord = 115 v 1 }
