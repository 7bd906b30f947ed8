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
    let is_exported_to_all = (exports.iter()).any(|one| {
        is_everybody(&one.clients) && !one.read_only && one.tls != crate::ExportTls::Mutual
    });
    !details.read_only
        && access.initiators.is_empty()
        && !access.has_login()
        && (ranges.is_empty() || ranges.iter().any(|range| is_everybody(range)))
        && (exports.is_empty() || is_exported_to_all)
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
        } else if is_writable_by_all(details) {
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

    /// Adds a warning that these lists no longer limit its hosts, if it still has another rule.
    pub(crate) fn warned_of_emptied_lists(mut self, keys: &[&str]) -> Self {
        if !keys.is_empty() && self.access.has_rule() {
            let (name, keys) = (&self.disk.name, keys.join(" and "));
            self.warnings.push(format!(
                "an empty list has removed the {keys} of {name}, so only its other rules limit who \
                 may read and write it"
            ));
        }
        self
    }

    /// Adds a warning if `applies`, and the disk has no access rule. For the answer to a request
    /// that emptied a list or removed a rule, and did not say `any`.
    pub(crate) fn warned_of_missing_rule(mut self, applies: bool) -> Self {
        let applies = applies && !self.access.has_rule();
        if let Some((kind, flag)) = noun_and_flag(self.kind).filter(|_| applies) {
            let name = &self.disk.name;
            let effect = match self.closed {
                true => "it is closed, and no host may use it",
                false => "every host that reaches a gateway may use it",
            };
            self.warnings.push(format!(
                "{kind} {name} is left without an access rule, so {effect}; `hedgerow disk set \
                 {name} {flag} RANGE` says who may, and `--allow-ip any` opens it on purpose"
            ));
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
