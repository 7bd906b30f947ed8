//! The certificates that the cluster's authority issues to hosts.

use hedgerow_env::{TenantId, WallTime};
use serde::{Deserialize, Serialize};

use crate::Extensions;
use crate::codec::envelope;

/// Most certificates of hosts. With the credentials, they and their revocations fit one table.
pub const HOST_CERTIFICATES_MAX: usize = 4096;

/// The field of a [`HostCertificateRecord`] that holds the SHA-256 of its authority's certificate.
pub const TAG_HOST_AUTHORITY: u16 = 283;

/// A host's certificate, in the table `PKI` under `host/` and its serial number.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HostCertificateRecord {
    /// Its serial number.
    pub serial: u128,
    /// The host's name, in lower case.
    pub name: String,
    /// The tenant whose disks it is for, or the default id for none.
    pub tenant: TenantId,
    /// That tenant's name when the certificate was issued.
    pub tenant_name: Option<String>,
    /// When it was issued.
    pub created: WallTime,
    /// When it expires.
    pub expires: WallTime,
    /// An operator revoked it. Set in replies only.
    pub revoked: bool,
    /// Later fields: [`TAG_HOST_AUTHORITY`].
    pub extensions: Extensions,
}

envelope! { HostCertificateRecord = 513 v 1 }
