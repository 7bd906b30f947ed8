//! What the cluster has issued to its clients, and its suspension by a recovery from a stale root.
//! It needs no feature level, and release 1.0.0 ignores it; docs/protocol/recovery.md.
//!
//! Invariant: whatever was issued before [`Suspension::before`] is refused unless it has a
//! confirmation. No record of a token, key or certificate stores that it is suspended. Those
//! of peers and accounts do, since they have no time of issue and admit nobody without a record.

use hedgerow_env::WallTime;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{AccountRecord, Extensions, HealthReport, TEMP_URL_KEY_NAMES, decode, encode};

/// The field, without a value, of a token, key, certificate or peer that is suspended.
const TAG_SUSPENDED: u16 = 440;
/// The field of a [`HealthReport`] that holds its [`IssuedList`].
const TAG_ISSUED: u16 = 441;
/// The fields, without values, of an account whose [`TEMP_URL_KEY_NAMES`] are suspended.
const TAGS_SUSPENDED_KEYS: [u16; 2] = [490, 491];

/// The principal that creates the tokens of logins to the web UI.
pub const SESSION_CREATOR: &str = "oidc";

/// What a client authenticates with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum IssuedKind {
    /// A bearer token. Its id is its name.
    Token,
    /// An access key of S3 and Swift.
    AccessKey,
    /// A credential of the command line. Its id is its serial number, as 32 hexadecimal digits.
    Credential,
    /// A host's certificate, with the same kind of id.
    HostCertificate,
    /// A paired cluster. Its id is its name.
    Peer,
    /// A Swift account's key of temporary URLs. Its id is `TENANT_NUMBER/NAME`.
    TempUrlKey,
}

impl IssuedKind {
    /// Its name in JSON, metrics and the keys of confirmations.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::AccessKey => "access_key",
            Self::Credential => "credential",
            Self::HostCertificate => "host_certificate",
            Self::Peer => "peer",
            Self::TempUrlKey => "temp_url_key",
        }
    }

    /// The key of the row that confirms `id`, in [`crate::RecordTable::SUSPENSION`].
    #[must_use]
    pub fn confirmation_key(self, id: &str) -> Vec<u8> {
        format!("{}/{id}", self.name()).into_bytes()
    }
}

/// Something of an [`IssuedKind`] that has not been revoked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issued {
    /// What it is.
    pub kind: IssuedKind,
    /// Unique within its kind.
    pub id: String,
    /// Its name, which others of its kind may share.
    pub name: String,
    /// The name of its tenant.
    pub tenant: Option<String>,
    /// When it was issued; 0 if that is not recorded.
    pub created: WallTime,
    /// When it stops working; `None` for never.
    pub expires: Option<WallTime>,
    /// Whether it has not expired, and awaits a confirmation.
    pub is_suspended: bool,
}

/// The envelope of [`HealthReport::issued`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedList(pub Vec<Issued>);

/// A row of [`crate::RecordTable::SUSPENSION`]. Under [`Suspension::ROW`] it is the suspension in
/// force. Under an [`IssuedKind::confirmation_key`] it is the suspension that an admin has lifted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspension {
    /// The time of the recovery, in whole seconds.
    pub before: WallTime,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl Suspension {
    /// The key of the suspension in force.
    pub const ROW: &[u8] = b"";
}

impl Extensions {
    /// Whether these are the fields of a token, key, certificate or peer that is suspended.
    #[must_use]
    pub fn is_suspended(&self) -> bool {
        self.get(TAG_SUSPENDED).is_some()
    }

    /// Sets [`Extensions::is_suspended`].
    pub fn set_suspended(&mut self, is_suspended: bool) {
        match is_suspended {
            true => self.set(TAG_SUSPENDED, Vec::new()),
            false => self.remove(TAG_SUSPENDED),
        }
    }
}

impl AccountRecord {
    /// Whether the item `name` is a key of temporary URLs that is suspended.
    #[must_use]
    pub fn is_suspended(&self, name: &str) -> bool {
        suspension_tag(name).is_some_and(|tag| self.extensions.get(tag).is_some())
    }

    /// Sets [`AccountRecord::is_suspended`]. Other items, and absent ones, are never suspended.
    pub fn set_suspended(&mut self, name: &str, is_suspended: bool) {
        let Some(tag) = suspension_tag(name) else {
            return;
        };
        match is_suspended && self.metadata.contains_key(name) {
            true => self.extensions.set(tag, Vec::new()),
            false => self.extensions.remove(tag),
        }
    }
}

fn suspension_tag(name: &str) -> Option<u16> {
    let position = TEMP_URL_KEY_NAMES.iter().position(|key| *key == name)?;
    Some(TAGS_SUSPENDED_KEYS[position])
}

impl HealthReport {
    /// Whatever is suspended or has an expiry; nothing from a node of an earlier release.
    #[must_use]
    pub fn issued(&self) -> Vec<Issued> {
        let field = self.extensions.get(TAG_ISSUED);
        let list = field.and_then(|field| decode::<IssuedList>(field).ok());
        list.unwrap_or_default().0
    }

    /// Sets [`HealthReport::issued`].
    pub fn set_issued(&mut self, mut issued: Vec<Issued>) {
        issued.retain(|one| one.is_suspended || one.expires.is_some());
        if !issued.is_empty() {
            (self.extensions).set(TAG_ISSUED, encode(&IssuedList(issued)).to_vec());
        }
    }
}

envelope! { Suspension = 590 v 1, IssuedList = 591 v 1 }
