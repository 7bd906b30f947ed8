//! Tenants, classes of service, and the requests on disks that know of them.
//!
//! Invariants: in a change, an absent key keeps a setting and `null` unsets it, as in a JSON merge
//! patch; a CHAP secret can be written but never read.

mod class;
mod disks;
mod notice;
mod rules;
mod tenant;

use hedgerow_protocol::{AdminReply, AdminRequest, TenancyReply, TenancyRequest};
use serde::{Deserialize, Deserializer};

pub use self::class::{Class, ClassChange, NewClass};
pub use self::disks::{DiskChange, DiskCopies, DiskFilter, DiskPage, DiskSpec, NodeCopies};
pub use self::notice::AccessNotice;
pub use self::rules::{ChapLogin, DiskAccess, DiskAccessChange, Qos, QosChange};
pub use self::tenant::{NewTenant, Tenant, TenantChange, TenantOptions};
use crate::{AdminClient, AdminError, ErrorCode};

/// Tells `null` (`Some(None)`) from an absent key, which `#[serde(default)]` makes `None`.
pub(crate) fn nullable<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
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
