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
    range == "*" || range == "any" || range.ends_with("/0")
}

impl DiskDetails {
    /// Whether every host that reaches a gateway may read it, or with `writes` change it.
    #[must_use]
    pub fn is_open_to_all(&self, writes: bool) -> bool {
        let access = &self.access;
        let (ranges, exports) = (&access.ip_ranges, &access.exports);
        let is_exported_to_all = (exports.iter()).any(|one| {
            let is_allowed = !(writes && one.read_only);
            is_everybody(&one.clients) && is_allowed && one.tls != crate::ExportTls::Mutual
        });
        let is_barred = self.closed || (writes && self.read_only) || self.kind == DiskKind::Bucket;
        !is_barred
            && access.initiators.is_empty()
            && !access.has_login()
            && self.chap_node.is_none()
            && (ranges.is_empty() || ranges.iter().any(|range| is_everybody(range)))
            && (exports.is_empty() || is_exported_to_all)
    }
}

/// What messages call this kind, and the flag that names its hosts. A bucket has no hosts.
const fn noun_and_flag(kind: DiskKind) -> Option<(&'static str, &'static str)> {
    match kind {
        DiskKind::Block => Some(("disk", "--allow-ip")),
        DiskKind::Share => Some(("share", "--export")),
        DiskKind::Bucket => None,
    }
}

impl AccessNotice {
    pub(crate) fn of(details: &DiskDetails) -> Option<Self> {
        let (kind, flag) = noun_and_flag(details.kind)?;
        let name = &details.disk.name;
        let message = if details.closed {
            format!("no host may use {kind} {name} until its hosts are named")
        } else if details.is_open_to_all(true) {
            format!("every host that reaches a gateway may read and write {kind} {name}")
        } else {
            return None;
        };
        let command = format!("hedgerow disk set {name} {flag} RANGE");
        Some(Self { message, command })
    }
}

impl DiskDetails {
    /// Adds those `warnings` of an earlier step of the same operation that it does not have.
    #[must_use]
    pub fn with_warnings(mut self, mut warnings: Vec<String>) -> Self {
        warnings.retain(|text| !self.warnings.contains(text));
        self.warnings.append(&mut warnings);
        self
    }

    /// Adds a warning if the change that this answers has closed the disk.
    pub(crate) fn warned_of_closing(mut self, before: &Self) -> Self {
        let is_newly_closed = self.closed && !before.closed;
        if let Some(notice) = self.access_notice.as_ref().filter(|_| is_newly_closed) {
            let name = &self.disk.name;
            (self.warnings).push(format!("this change has closed {name}: {notice}"));
        }
        self
    }
}

impl std::fmt::Display for AccessNotice {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { message, command } = self;
        write!(formatter, "{message}; `{command}` says who may")
    }
}
