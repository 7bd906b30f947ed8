//! [`AccessNotice`]: what an operator is told of a disk that every host may write, or none may use.

use serde::Serialize;
use utoipa::ToSchema;

use crate::{DiskDetails, DiskKind};

/// A disk or share is open to every host, or closed to all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct AccessNotice {
    /// Which of the two, in a sentence.
    pub message: String,
    /// The command that names its hosts, with a placeholder in capitals.
    pub command: String,
}

/// Whether a range, or an export's clients, are all addresses of a family.
fn is_everybody(range: &str) -> bool {
    range == "*" || range.ends_with("/0")
}

fn is_writable_by_all(details: &DiskDetails) -> bool {
    let access = &details.access;
    let (ranges, exports) = (&access.ip_ranges, &access.exports);
    let is_exported_to_all =
        (exports.iter()).any(|one| is_everybody(&one.clients) && !one.read_only);
    !details.read_only
        && access.initiators.is_empty()
        && access.chap_user.is_none()
        && (ranges.is_empty() || ranges.iter().any(|range| is_everybody(range)))
        && (exports.is_empty() || is_exported_to_all)
}

impl AccessNotice {
    pub(crate) fn of(details: &DiskDetails) -> Option<Self> {
        let (kind, flag) = match details.kind {
            DiskKind::Block => ("disk", "--allow-ip"),
            DiskKind::Share => ("share", "--export"),
            DiskKind::Bucket => return None,
        };
        let name = &details.disk.name;
        let message = if details.closed {
            format!("no host may use {kind} {name} until its hosts are named")
        } else if is_writable_by_all(details) {
            format!("every host that reaches a gateway may read and write {kind} {name}")
        } else {
            return None;
        };
        let command = format!("hedgerow disk set {name} {flag} RANGE");
        Some(Self { message, command })
    }
}

impl std::fmt::Display for AccessNotice {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { message, command } = self;
        write!(formatter, "{message}; `{command}` says who may")
    }
}
