//! Closed disks: those that no host may use until their rules name one. Feature level 11.
//!
//! Invariants: a disk is closed at its creation, or when it loses its last rule; closed rules name
//! no host, except that a share keeps its IP ranges when its exports are removed.

use crate::{
    AccessRules, CRITICAL_TAG, DiskEdit, Extensions, LEVEL_SAFE_DEFAULTS, Settings, TAG_EXPORTS,
    TenancyReport,
};

/// The field of [`Settings`], without a value, that closes new disks and shares at any level.
pub const TAG_NEW_DISKS_CLOSED: u16 = 141;
/// The field of [`AccessRules`] and of a [`TenancyReport`], without a value, that admits no host.
/// A [`DiskEdit`] with an empty list has it too, so that a node that would open the disk refuses it.
pub const TAG_CLOSED: u16 = CRITICAL_TAG | 142;
/// The field of a [`DiskEdit`], without a value, that admits every host on purpose. The rules of a
/// new disk carry it to the root, which does not store it.
pub const TAG_OPEN_ON_PURPOSE: u16 = 143;
/// The field of [`Settings`], without a value, that leaves new disks and shares open.
pub const TAG_NEW_DISKS_OPEN: u16 = 293;
/// The field of [`Settings`], without a value, that makes new exports `insecure` by default.
pub const TAG_NEW_EXPORTS_INSECURE: u16 = 294;

fn set_flag(extensions: &mut Extensions, tag: u16, is_set: bool) {
    match is_set {
        true => extensions.set(tag, Vec::new()),
        false => extensions.remove(tag),
    }
}

impl Settings {
    /// What an operator has chosen for [`Settings::closes_new_disks`]; `None` if nobody has.
    #[must_use]
    pub fn chosen_closing(&self) -> Option<bool> {
        let has = |tag| self.extensions.get(tag).is_some();
        (has(TAG_NEW_DISKS_CLOSED) || has(TAG_NEW_DISKS_OPEN)).then(|| has(TAG_NEW_DISKS_CLOSED))
    }

    /// Whether a new disk or share is closed unless its request says who may use it.
    #[must_use]
    pub fn closes_new_disks(&self, feature_level: u16) -> bool {
        (self.chosen_closing()).unwrap_or(feature_level >= LEVEL_SAFE_DEFAULTS)
    }

    /// Sets [`Settings::chosen_closing`].
    pub fn set_closes_new_disks(&mut self, closes: impl Into<Option<bool>>) {
        let (closes, extensions) = (closes.into(), &mut self.extensions);
        set_flag(extensions, TAG_NEW_DISKS_CLOSED, closes == Some(true));
        set_flag(extensions, TAG_NEW_DISKS_OPEN, closes == Some(false));
    }

    /// Whether a new export takes any source port unless it says `secure`. `hedgerow dev` sets this
    /// while it listens on loopback.
    #[must_use]
    pub fn new_exports_are_insecure(&self) -> bool {
        self.extensions.get(TAG_NEW_EXPORTS_INSECURE).is_some()
    }

    /// Sets [`Settings::new_exports_are_insecure`].
    pub fn set_new_exports_insecure(&mut self, are_insecure: bool) {
        set_flag(&mut self.extensions, TAG_NEW_EXPORTS_INSECURE, are_insecure);
    }
}

impl AccessRules {
    /// Whether no host may use the disk.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.extensions.get(TAG_CLOSED).is_some()
    }

    /// Sets [`AccessRules::is_closed`].
    pub fn set_closed(&mut self, is_closed: bool) {
        set_flag(&mut self.extensions, TAG_CLOSED, is_closed);
    }

    /// Whether they have an initiator name, an IP range, a login or an export.
    #[must_use]
    pub fn names_hosts(&self) -> bool {
        self.needs_iscsi()
            || self.has_logins()
            || !self.ip_ranges.is_empty()
            || self.extensions.get(TAG_EXPORTS).is_some()
    }
}

impl DiskEdit {
    /// Whether it says `any` host. Without this, an empty list of the edit admits nobody.
    #[must_use]
    pub fn opens_on_purpose(&self) -> bool {
        self.extensions.get(TAG_OPEN_ON_PURPOSE).is_some()
    }

    /// Sets [`DiskEdit::opens_on_purpose`].
    pub fn set_opens_on_purpose(&mut self, opens: bool) {
        set_flag(&mut self.extensions, TAG_OPEN_ON_PURPOSE, opens);
    }
}

impl crate::NewClone {
    /// Whether the clone admits no host, or as a bucket only its owner, whatever its parent does.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.extensions.get(TAG_CLOSED).is_some()
    }
}

impl TenancyReport {
    /// As [`AccessRules::is_closed`].
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.extensions.get(TAG_CLOSED).is_some()
    }

    pub(crate) fn set_closed(&mut self, is_closed: bool) {
        set_flag(&mut self.extensions, TAG_CLOSED, is_closed);
    }
}
