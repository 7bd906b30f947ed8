//! What a recovery from a stale root has suspended: its list, its alert, and its confirmation.

use hedgerow_protocol::{AccessReply, AccessRequest, AdminReply, Issued, IssuedKind};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{AdminClient, AdminError, Alert, AlertKind, ClusterStatus, Severity};

/// How many the alert names.
const NAMES_MAX: usize = 5;

/// What a recovery can suspend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SuspendedKind {
    /// A bearer token.
    Token,
    /// An access key of S3 and Swift, with its sessions.
    AccessKey,
    /// A credential of the command line.
    Credential,
    /// A host's certificate.
    HostCertificate,
    /// A paired cluster.
    Peer,
    /// A Swift account's or container's key of temporary URLs.
    TempUrlKey,
}

impl From<IssuedKind> for SuspendedKind {
    fn from(kind: IssuedKind) -> Self {
        match kind {
            IssuedKind::Token => Self::Token,
            IssuedKind::AccessKey => Self::AccessKey,
            IssuedKind::Credential => Self::Credential,
            IssuedKind::HostCertificate => Self::HostCertificate,
            IssuedKind::Peer => Self::Peer,
            IssuedKind::TempUrlKey => Self::TempUrlKey,
        }
    }
}

impl From<SuspendedKind> for IssuedKind {
    fn from(kind: SuspendedKind) -> Self {
        match kind {
            SuspendedKind::Token => Self::Token,
            SuspendedKind::AccessKey => Self::AccessKey,
            SuspendedKind::Credential => Self::Credential,
            SuspendedKind::HostCertificate => Self::HostCertificate,
            SuspendedKind::Peer => Self::Peer,
            SuspendedKind::TempUrlKey => Self::TempUrlKey,
        }
    }
}

/// Something that is refused until an admin confirms it, since a recovery may have undone its
/// revocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Suspended {
    /// What it is.
    pub kind: SuspendedKind,
    /// Unique within its kind, such as an access key's id or a certificate's serial number.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its tenant.
    pub tenant: Option<String>,
}

impl From<Issued> for Suspended {
    fn from(issued: Issued) -> Self {
        Self {
            kind: issued.kind.into(),
            id: issued.id,
            name: issued.name,
            tenant: issued.tenant,
        }
    }
}

/// `issued` for people, as part of a sentence.
pub(crate) fn label(issued: &Issued) -> String {
    let noun = match issued.kind {
        IssuedKind::Token => "token",
        IssuedKind::AccessKey => "access key",
        IssuedKind::Credential => "credential",
        IssuedKind::HostCertificate => "certificate of host",
        IssuedKind::Peer => "peer",
        IssuedKind::TempUrlKey => "Swift account's",
    };
    let tenant = issued.tenant.as_ref().map(|it| format!(" (tenant {it})"));
    format!("the {noun} {}{}", issued.name, tenant.unwrap_or_default())
}

/// The alert while anything is suspended.
pub(crate) fn alert(status: &ClusterStatus) -> Option<Alert> {
    let mut all = status.issued.iter().filter(|one| one.is_suspended);
    let names = Vec::from_iter(all.by_ref().take(NAMES_MAX).map(label));
    if names.is_empty() {
        return None;
    }
    let more = match all.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let message = format!(
        "the recovery has suspended {}{more}: revoke what `hedgerow recover suspended` should not \
         list, and run `hedgerow recover confirm --all`, or `confirm KIND NAME` for each",
        names.join(", ")
    );
    Some(Alert::new(
        AlertKind::AccessSuspended,
        Severity::Warning,
        "",
        message,
    ))
}

impl AdminClient {
    async fn call_suspension(&self, request: AccessRequest) -> Result<Vec<Suspended>, AdminError> {
        match self.call_access(request).await? {
            AccessReply::Issued(all) => Ok(all.into_iter().map(Into::into).collect()),
            other => Err(AdminError::unexpected(&AdminReply::Access(other.into()))),
        }
    }

    /// What is suspended, and has neither expired nor been revoked.
    ///
    /// # Errors
    /// [`crate::ErrorCode::Forbidden`] without the admin role, or no answer.
    pub async fn suspended(&self) -> Result<Vec<Suspended>, AdminError> {
        self.call_suspension(AccessRequest::ListSuspended).await
    }

    /// Lifts the suspension of what has this kind, and this name or id; with `None`, of all that
    /// [`AdminClient::suspended`] lists. Returns what was suspended until then. Idempotent.
    ///
    /// # Errors
    /// [`crate::ErrorCode::NotFound`], [`crate::ErrorCode::Invalid`] if several have the name,
    /// [`crate::ErrorCode::Forbidden`] without the admin role, or no answer.
    pub async fn confirm_suspended(
        &self,
        named: Option<(SuspendedKind, &str)>,
    ) -> Result<Vec<Suspended>, AdminError> {
        let named = named.map(|(kind, name)| (kind.into(), name.to_owned()));
        self.call_suspension(AccessRequest::Confirm(named)).await
    }
}
