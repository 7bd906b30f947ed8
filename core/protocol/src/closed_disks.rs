//! Closed disks: those that no host may use until their rules name one. Feature level 11.
//!
//! Invariants: a disk is closed at its creation, or when it loses its last rule; closed rules name
//! no host.

use crate::{
    AccessRules, CRITICAL_TAG, DiskEdit, Extensions, Settings, TAG_EXPORTS, TenancyReport,
};

/// The field of [`Settings`], without a value, that closes new disks and shares.
pub const TAG_NEW_DISKS_CLOSED: u16 = 141;
/// The field of [`AccessRules`] and of a [`TenancyReport`], without a value, that admits no host.
pub const TAG_CLOSED: u16 = CRITICAL_TAG | 142;
/// The field of a [`DiskEdit`], without a value, that admits every host on purpose. The rules of a
/// new disk carry it to the root, which does not store it.
pub const TAG_OPEN_ON_PURPOSE: u16 = 143;

fn set_flag(extensions: &mut Extensions, tag: u16, is_set: bool) {
    match is_set {
        true => extensions.set(tag, Vec::new()),
        false => extensions.remove(tag),
    }
}

impl Settings {
    /// Whether a new disk or share is closed unless its request says who may use it.
    #[must_use]
    pub fn closes_new_disks(&self) -> bool {
        self.extensions.get(TAG_NEW_DISKS_CLOSED).is_some()
    }

    /// Sets [`Settings::closes_new_disks`].
    pub fn set_closes_new_disks(&mut self, closes: bool) {
        set_flag(&mut self.extensions, TAG_NEW_DISKS_CLOSED, closes);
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
    /// Whether it says `any` host. An empty list does not, since forms send those by default.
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
