//! [`FormerAccess`]: what a request says about the access rules and grants that a disk has so far.
//!
//! Invariant: a node that does not know these fields keeps the rules, so it refuses to drop them.

use crate::{CRITICAL_TAG, DiskEdit};

/// The field of a [`DiskEdit`], without a value, for [`FormerAccess::Keep`].
pub const TAG_KEEP_ACCESS: u16 = 330;
/// The field of a [`DiskEdit`], without a value, for [`FormerAccess::Drop`].
pub const TAG_DROP_ACCESS: u16 = CRITICAL_TAG | 331;

/// What a change, a clone or a restore does with the access rules or grants of its source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FormerAccess {
    /// They stay with the same tenant. Another tenant is refused, unless new rules replace them.
    #[default]
    Unstated,
    /// They stay, also with another tenant.
    Keep,
    /// They are removed.
    Drop,
}

impl FormerAccess {
    /// From the two flags of a request.
    ///
    /// # Errors
    /// Both are set.
    pub fn from_flags(keep: bool, drop: bool) -> Result<Self, &'static str> {
        match (keep, drop) {
            (true, true) => Err("give either keep_access or drop_access, not both"),
            (true, false) => Ok(Self::Keep),
            (false, true) => Ok(Self::Drop),
            (false, false) => Ok(Self::Unstated),
        }
    }

    /// Whether the result starts without the rules or grants of its source.
    #[must_use]
    pub fn is_dropped(self, changes_tenant: bool) -> bool {
        self == Self::Drop || (self == Self::Unstated && changes_tenant)
    }

    /// The refusal of another tenant for the disk or share `name`, which admits hosts.
    #[must_use]
    pub fn refusal_for_hosts(name: &str) -> String {
        format!(
            "{name} admits hosts that could go on using it under another tenant: replace all its \
             access rules, keep them, or drop them to close it (CLI: rules such as --allow-ip, \
             --keep-access, or --drop-access) (REST: access, keep_access, drop_access)"
        )
    }

    /// The refusal of another tenant for the bucket `name`, which has these kinds of grants.
    #[must_use]
    pub fn refusal_for_grants(name: &str, grants: &[&str]) -> String {
        format!(
            "{name} has grants that would also apply under another tenant ({}): keep them, or \
             drop them to make it private (CLI: --keep-access, --drop-access) (REST: \
             keep_access, drop_access)",
            grants.join(", ")
        )
    }
}

impl DiskEdit {
    /// What it says about the present rules or grants.
    #[must_use]
    pub fn former_access(&self) -> FormerAccess {
        if self.extensions.get(TAG_DROP_ACCESS).is_some() {
            FormerAccess::Drop
        } else if self.extensions.get(TAG_KEEP_ACCESS).is_some() {
            FormerAccess::Keep
        } else {
            FormerAccess::Unstated
        }
    }

    /// Sets [`DiskEdit::former_access`].
    pub fn set_former_access(&mut self, former: FormerAccess) {
        self.extensions.remove(TAG_KEEP_ACCESS);
        self.extensions.remove(TAG_DROP_ACCESS);
        match former {
            FormerAccess::Unstated => {}
            FormerAccess::Keep => self.extensions.set(TAG_KEEP_ACCESS, Vec::new()),
            FormerAccess::Drop => self.extensions.set(TAG_DROP_ACCESS, Vec::new()),
        }
    }
}
