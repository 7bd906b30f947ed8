//! The audit log, which the root stores. Feature level 4.
//!
//! Invariants: an entry is appended before its change is attempted and gets its outcome afterwards,
//! at most once; it holds no secret.

use hedgerow_env::{TenantId, WallTime};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{CRITICAL_TAG, Extensions, Role};

/// Entries kept of each group: administrators with operators, viewers, anonymous callers, and each
/// tenant. No group can push another's entries out.
pub const AUDIT_ENTRIES_MAX: u64 = 10_000;
/// Most entries of one page.
pub const AUDIT_PAGE_MAX: u32 = 500;
/// Longest actor, source, action or target, in bytes. A node truncates longer ones.
pub const AUDIT_NAME_BYTES_MAX: usize = 128;
/// Longest parameters or reason, in bytes. A node truncates longer ones.
pub const AUDIT_TEXT_BYTES_MAX: usize = 512;
/// Most tenants that see one entry, so that their targets fit its extensions.
const OWNERS_MAX: usize = 24;

/// In an [`AuditRecord`]: for each tenant whose objects it changes, the tenant's id (u32,
/// little-endian), a length (u8), and the target that this tenant sees.
const TAG_OWNERS: u16 = 535;
/// In an [`AuditRecord`]: the parameters that those tenants see, if not the entry's own.
const TAG_OWNERS_PARAMETERS: u16 = 536;
/// In an [`AuditQuery`] with a tenant's role: it also asks for what others did to its objects.
const TAG_WITH_OWNED: u16 = 537;
/// In an [`AuditQuery`]: the action that it asks for. Critical, so that an older node refuses the
/// query instead of listing every action.
pub const TAG_AUDIT_ACTION: u16 = CRITICAL_TAG | 538;

/// How an audited request ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditResult {
    /// No outcome is recorded: the request is running, or its node stopped.
    Pending,
    /// It took effect.
    Done,
    /// It changed nothing.
    Refused,
    /// The caller's role does not allow it.
    Forbidden,
    /// It may have taken effect, in whole or in part.
    Unknown,
}

/// One change, or an attempt at one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// Drawn by the node; makes a retry idempotent, and names the entry for its outcome.
    pub nonce: u64,
    /// When the request arrived, by that node's clock.
    pub time: WallTime,
    /// [`crate::Principal::name`].
    pub actor: String,
    /// The actor's role.
    pub role: Role,
    /// [`crate::Principal::source`].
    pub source: String,
    /// Such as `disk.create`.
    pub action: String,
    /// The name of the disk, node or other object; empty for the cluster as a whole.
    pub target: String,
    /// The parameters, for people.
    pub parameters: String,
    /// How it ended.
    pub result: AuditResult,
    /// Why it was not done.
    pub reason: String,
    /// Later fields: see [`AuditRecord::show_to`].
    pub extensions: Extensions,
}

impl AuditRecord {
    /// Shows the entry to the tenants in `owners`, each with a target of its own. They see
    /// `parameters` in place of the entry's, if those are given.
    ///
    /// # Panics
    /// If a target is longer than [`AUDIT_NAME_BYTES_MAX`].
    pub fn show_to(&mut self, owners: &[(TenantId, String)], parameters: Option<&str>) {
        let mut field = Vec::new();
        for (tenant, target) in owners.iter().take(OWNERS_MAX) {
            assert!(
                target.len() <= AUDIT_NAME_BYTES_MAX,
                "a target is truncated"
            );
            field.extend(tenant.0.to_le_bytes());
            field.push(u8::try_from(target.len()).expect("below the limit"));
            field.extend(target.as_bytes());
        }
        if !field.is_empty() {
            self.extensions.set(TAG_OWNERS, field);
            if let Some(parameters) = parameters {
                (self.extensions).set(TAG_OWNERS_PARAMETERS, parameters.into());
            }
        }
    }

    fn target_for(&self, tenant: TenantId) -> Option<&[u8]> {
        let mut rest = self.extensions.get(TAG_OWNERS)?;
        loop {
            let (id, tail) = rest.split_first_chunk::<4>()?;
            let (length, tail) = tail.split_first()?;
            let (target, tail) = tail.split_at_checked(usize::from(*length))?;
            if u32::from_le_bytes(*id) == tenant.0 {
                return Some(target);
            }
            rest = tail;
        }
    }

    /// The entry as `tenant` sees it, if it may have changed that tenant's objects. A reason may
    /// name other tenants' objects, so it is left out, as is the actor's address.
    fn seen_by_owner(self, tenant: TenantId) -> Option<Self> {
        if matches!(self.result, AuditResult::Refused | AuditResult::Forbidden) {
            return None;
        }
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let target = text(self.target_for(tenant)?);
        let parameters = self.extensions.get(TAG_OWNERS_PARAMETERS).map(text);
        Some(Self {
            target,
            parameters: parameters.unwrap_or(self.parameters),
            source: String::new(),
            reason: String::new(),
            extensions: Extensions::default(),
            ..self
        })
    }
}

/// Changes the audit log. Idempotent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditCommand {
    /// Appends the entry, and drops the oldest beyond the limit. If an entry has this nonce and is
    /// pending, that one is replaced instead; if it has its outcome, nothing changes.
    Record(Box<AuditRecord>),
}

/// Asks for entries, newest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditQuery {
    /// Only entries with a lower sequence number.
    pub before: Option<u64>,
    /// How many; at most [`AUDIT_PAGE_MAX`] are returned.
    pub limit: u32,
    /// Only those of this actor, with or without its prefix (`token:ci` or `ci`).
    pub actor: Option<String>,
    /// Only those with this target.
    pub target: Option<String>,
    /// Only those of actors with this role. The node sets it for a tenant.
    pub role: Option<Role>,
    /// Later fields: see [`AuditQuery::set_action`] and [`AuditQuery::confine_to`].
    pub extensions: Extensions,
}

impl AuditQuery {
    /// Asks only for this action (`disk.delete`), or for all with this half (`disk`, `delete`).
    pub fn set_action(&mut self, action: &str) {
        // No action is this long, so a longer text matches none either way.
        let bytes = action.bytes().take(AUDIT_NAME_BYTES_MAX + 1);
        self.extensions.set(TAG_AUDIT_ACTION, bytes.collect());
    }

    /// Asks only for what `tenant` did, and for what others did to its objects.
    pub fn confine_to(&mut self, tenant: TenantId) {
        self.role = Some(Role::Tenant(tenant));
        self.extensions.set(TAG_WITH_OWNED, Vec::new());
    }

    /// Whether it asks for only some of the entries.
    #[must_use]
    pub fn is_filtered(&self) -> bool {
        self.actor.is_some()
            || self.target.is_some()
            || self.role.is_some()
            || self.extensions.get(TAG_AUDIT_ACTION).is_some()
    }

    /// Whether it asks for entries with this action.
    #[must_use]
    pub fn wants_action(&self, action: &str) -> bool {
        let mut names = action.split('.').chain([action]);
        (self.extensions.get(TAG_AUDIT_ACTION))
            .is_none_or(|wanted| names.any(|name| name.as_bytes() == wanted))
    }

    /// `record` as the asker sees it, if the asker wants it. The filters apply to that form, so a
    /// tenant cannot probe for what is hidden from it.
    #[must_use]
    pub fn select(&self, record: AuditRecord) -> Option<AuditRecord> {
        let record = match self.role {
            None => record,
            Some(role) if role == record.role => record,
            Some(Role::Tenant(tenant)) if self.extensions.get(TAG_WITH_OWNED).is_some() => {
                record.seen_by_owner(tenant)?
            }
            Some(_) => return None,
        };
        let bare_actor = record.actor.split_once(':').map(|(_, name)| name);
        let is_actor = |actor: &str| actor == record.actor || Some(actor) == bare_actor;
        let is_wanted = self.actor.as_deref().is_none_or(is_actor)
            && (self.target.as_ref()).is_none_or(|target| *target == record.target)
            && self.wants_action(&record.action);
        is_wanted.then_some(record)
    }
}

/// The answer to an [`AuditQuery`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditAnswer {
    /// Entries with their sequence numbers, newest first.
    pub entries: Vec<(u64, AuditRecord)>,
    /// The `before` of the next page; `None` at the end of the log.
    pub next: Option<u64>,
}

envelope! { AuditRecord = 92 v 1 }
