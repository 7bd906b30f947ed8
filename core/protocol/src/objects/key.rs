//! Access keys and Swift accounts, as the root's records hold them.

use std::collections::BTreeMap;

use hedgerow_env::{TenantId, WallTime};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Extensions, Sha256Hash};

/// Most access keys of a cluster, so that one answer lists them all.
pub const ACCESS_KEYS_MAX: usize = 8192;
/// Most access keys of one tenant, so that none can use up the cluster's.
pub const TENANT_ACCESS_KEYS_MAX: usize = 256;
/// The length of an access key's id, as S3 clients expect it.
pub const ACCESS_KEY_ID_BYTES: usize = 20;
/// The length of an access key's secret, as S3 clients expect it.
pub const ACCESS_SECRET_BYTES: usize = 40;

/// The id of the access key with this secret. It is derived, so that a creation can be repeated and
/// nobody can choose the id that another's key has or had.
#[must_use]
pub fn access_key_id(secret: &str) -> String {
    const DIGITS: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
    let hash = Sha256Hash::of(format!("hedgerow access key {secret}").as_bytes());
    let digit = |byte: &u8| char::from(DIGITS[usize::from(byte % 32)]);
    let digits = hash.0.iter().take(ACCESS_KEY_ID_BYTES - 2).map(digit);
    "HR".chars().chain(digits).collect()
}

/// Checks the name of an access key. It has no `:` or `/`, which Swift's user names and the
/// principals of bucket policies put around it.
///
/// # Errors
/// A sentence that says what is allowed.
pub fn check_access_key_name(name: &str) -> Result<(), String> {
    crate::check_token_name(name).map_err(|text| text.replace("a token's", "an access key's"))
}

/// What [`crate::BucketRequest::CreateKey`] asks for.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewAccessKey {
    /// Unique among its tenant's keys.
    pub name: String,
    /// Drawn by the requester: [`ACCESS_SECRET_BYTES`] letters and digits.
    pub secret: String,
    /// The name of its owner.
    pub tenant: Option<String>,
    /// The class of the buckets that it creates.
    pub class: Option<String>,
    /// It changes nothing.
    pub read_only: bool,
    /// Delete any other key of its name and tenant.
    pub replace: bool,
    /// The revision of the list of keys. It is refused as changed if a key has been deleted since,
    /// so that a delayed copy does not undo a deletion.
    pub seen: u64,
    /// Later fields: [`crate::TAG_KEY_LIMITS`], [`crate::TAG_IMPORTED_ID`].
    pub extensions: Extensions,
}

impl std::fmt::Debug for NewAccessKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (formatter.debug_struct("NewAccessKey"))
            .field("name", &self.name)
            .field("tenant", &self.tenant)
            .finish_non_exhaustive()
    }
}

/// What may be shown of an access key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKeyView {
    /// What clients send: upper-case letters and digits, unless the key was imported.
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
    /// Later fields: [`crate::TAG_GRANTED_BY_ID`], [`crate::TAG_KEY_LIMITS`].
    pub extensions: Extensions,
}

/// An access key as [`crate::RecordTable::ACCESS_KEYS`] stores it, under its id.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKeyRecord {
    /// Not a hash, since a signature can only be verified with it. The root may hold it
    /// [wrapped](crate::HasSecrets).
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
