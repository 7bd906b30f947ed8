//! Tenants, classes of service, and the requests on disks that know of them.
//!
//! Invariants: in a change, an absent key keeps a setting and `null` unsets it, as in a JSON merge
//! patch; a CHAP secret can be written but never read.

mod class;
mod disks;
mod notice;
mod rules;
mod tenant;
mod usage;

use hedgerow_protocol::{AdminReply, AdminRequest, FormerAccess, TenancyReply, TenancyRequest};
use serde::{Deserialize, Deserializer};

pub use self::class::{Class, ClassChange, NewClass};
pub use self::disks::{DiskChange, DiskCopies, DiskFilter, DiskPage, DiskSpec, NodeCopies};
pub use self::notice::AccessNotice;
pub use self::rules::{ChapLogin, DiskAccess, DiskAccessChange, Qos, QosChange};
pub use self::tenant::{NewTenant, Tenant, TenantChange};
pub use self::usage::{
    DayUsage, Gap, GapKind, RequestCounts, TenantUsage, USAGE_REQUEST_KINDS, Usage, UsageFigures,
    UsagePeriod,
};
use crate::{AdminClient, AdminError, ErrorCode};

/// Tells `null` (`Some(None)`) from an absent key, which `#[serde(default)]` makes `None`.
pub(crate) fn nullable<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

/// Reads the name of a tenant, and `null` as `none`, which no tenant can be called. An absent key,
/// which `#[serde(default)]` makes `None`, then differs from both.
///
/// # Errors
/// The value is neither a string nor `null`.
pub fn null_as_none<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    let name = Option::deserialize(deserializer)?;
    Ok(Some(name.unwrap_or_else(|| "none".into())))
}

/// Reads a list that limits something, and that a request without the limit leaves out.
pub(crate) fn non_empty<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<String>, D::Error> {
    let list = Vec::deserialize(deserializer)?;
    let text = "the list is empty: name at least one, or leave it out for no limit";
    match list.is_empty() {
        true => Err(serde::de::Error::custom(text)),
        false => Ok(list),
    }
}

pub(crate) fn former_access(keep: bool, drop: bool) -> Result<FormerAccess, AdminError> {
    FormerAccess::from_flags(keep, drop).map_err(invalid)
}

fn invalid(message: impl Into<String>) -> AdminError {
    AdminError::new(ErrorCode::Invalid, message)
}

fn unexpected(reply: TenancyReply) -> AdminError {
    AdminError::unexpected(&AdminReply::Tenancy(Box::new(reply)))
}

impl AdminClient {
    async fn call_tenancy(&self, request: TenancyRequest) -> Result<TenancyReply, AdminError> {
        match self.call(AdminRequest::Tenancy(request)).await? {
            AdminReply::Tenancy(reply) => Ok(*reply),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    pub(crate) fn nonce_or_drawn(&self, nonce: Option<u64>) -> u64 {
        nonce.unwrap_or_else(|| self.env.random("disk-nonce").bits())
    }
}
