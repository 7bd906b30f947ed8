//! [`Principal`]: who makes an administrative request.
//!
//! Invariant: a principal comes from a verified certificate or token, or is anonymous. It is never
//! taken from what a peer says of itself.

use hedgerow_env::TenantId;
use serde::{Deserialize, Serialize};

/// What a principal may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// Everything.
    Admin,
    /// Disks and the daily running of nodes, but not tokens, tenants, certificates or settings.
    Operator,
    /// Reads; changes nothing.
    Viewer,
    /// The disks of this tenant, and nothing else.
    Tenant(TenantId),
}

/// Who makes a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    /// For the audit log: `token:NAME`, `credential:NAME`, `node:NAME`, `local` or `anonymous`.
    pub name: String,
    /// What it may do.
    pub role: Role,
    /// The address that the request came from; empty within the node's process.
    pub source: String,
}

impl Principal {
    /// Code in the node's own process.
    #[must_use]
    pub fn local() -> Self {
        Self {
            name: "local".into(),
            role: Role::Admin,
            source: String::new(),
        }
    }

    /// Whoever reaches a node that does not require TLS.
    #[must_use]
    pub fn anonymous(source: String) -> Self {
        Self {
            name: "anonymous".into(),
            role: Role::Admin,
            source,
        }
    }

    /// The tenant that it is confined to.
    #[must_use]
    pub fn tenant(&self) -> Option<TenantId> {
        match self.role {
            Role::Tenant(tenant) => Some(tenant),
            Role::Admin | Role::Operator | Role::Viewer => None,
        }
    }
}
