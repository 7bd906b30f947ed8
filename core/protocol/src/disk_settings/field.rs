//! [`OptionField`]: a setting that requests, classes, options and reports carry as plain bytes.
//!
//! Invariants: a request has it in a critical field, so a node that does not know the setting or
//! the value refuses the request; a record has no field for the default.

use super::{DISK_SETTINGS, Stored};
use crate::{DiskEntry, Extensions};

/// The tags and the values of a setting that is [`Stored::Field`].
#[derive(Debug, Clone, Copy)]
pub struct OptionField {
    /// Its tag in options, classes and reports.
    pub(super) tag: u16,
    /// Its critical tag in a disk's or a class's edit, and in a policy change.
    pub(super) edit_tag: u16,
    /// The feature level that the root demands for a change. A level above 24 must also be checked
    /// where disks and classes are created.
    pub(super) level: u16,
    /// The value of a record without the field.
    pub(super) default: &'static [u8],
    /// A value as users write it; `None` if this release does not know the value.
    pub(super) text: fn(&[u8]) -> Option<String>,
}

impl OptionField {
    /// Each field, with the key of its setting.
    fn all() -> impl Iterator<Item = (&'static str, Self)> {
        DISK_SETTINGS.iter().filter_map(|row| match row.stored {
            Stored::Field(field) => Some((row.key, field)),
            _ => None,
        })
    }

    fn known(self, extensions: &Extensions, tag: u16) -> Option<&[u8]> {
        (extensions.get(tag)).filter(|value| (self.text)(value).is_some())
    }

    fn asked(self, request: &Extensions) -> Option<&[u8]> {
        self.known(request, self.edit_tag)
    }

    fn stored(self, record: &Extensions) -> &[u8] {
        self.known(record, self.tag).unwrap_or(self.default)
    }

    fn store(self, record: &mut Extensions, value: &[u8]) {
        match value == self.default {
            true => record.remove(self.tag),
            false => record.set(self.tag, value.to_vec()),
        }
    }
}

/// The option fields of a record: a disk's options, a class, or a report.
impl Extensions {
    /// Stores the values that `request` asks for, and keeps the others.
    pub fn apply_options(&mut self, request: &Self) {
        for (_, field) in OptionField::all() {
            let value = field.asked(request).unwrap_or(field.stored(self)).to_vec();
            field.store(self, &value);
        }
    }

    /// Takes the values of the record `source` that are not the default.
    pub fn copy_options(&mut self, source: &Self) {
        for (_, field) in OptionField::all() {
            if field.stored(source) != field.default {
                field.store(self, field.stored(source));
            }
        }
    }

    /// Whether the record `other` has the same values.
    #[must_use]
    pub fn has_options_of(&self, other: &Self) -> bool {
        OptionField::all().all(|(_, field)| field.stored(self) == field.stored(other))
    }
}

/// The option fields of a request: a disk's or a class's edit, or a policy change.
impl Extensions {
    /// Asks for the values of the record `wanted` that the record `present` does not have. A
    /// request that changes no value thus works below the fields' feature levels.
    pub fn ask_for_options(&mut self, present: &Self, wanted: &Self) {
        for (_, field) in OptionField::all() {
            if field.stored(wanted) != field.stored(present) {
                self.set(field.edit_tag, field.stored(wanted).to_vec());
            }
        }
    }

    /// The feature level that it needs for the values that it asks for; `None` without any.
    #[must_use]
    pub fn asked_options_level(&self) -> Option<u16> {
        let asked = OptionField::all().filter(|(_, field)| field.asked(self).is_some());
        asked.map(|(_, field)| field.level).max()
    }

    /// The tags under which it asks for a value that this release knows.
    pub(crate) fn asked_option_tags(&self) -> impl Iterator<Item = u16> {
        OptionField::all().filter_map(|(_, field)| field.asked(self).map(|_| field.edit_tag))
    }

    /// The key and the text of each value that it asks for.
    pub(crate) fn asked_options(&self) -> impl Iterator<Item = (&'static str, String)> {
        OptionField::all().filter_map(|(key, field)| Some((key, (field.text)(field.asked(self)?)?)))
    }
}

impl DiskEntry {
    /// The fields of a [`DiskReport`](crate::DiskReport) that repeat the disk's settings.
    #[must_use]
    pub fn reported_settings(&self) -> Extensions {
        let mut extensions = Extensions::default();
        self.options.report_data_centres(&mut extensions);
        extensions.copy_options(&self.options.extensions);
        self.options.report_erasure(&mut extensions);
        self.report_tenancy(&mut extensions);
        let protector = self.options.extensions.protected_by();
        extensions.set_protected_by(protector.filter(|tenant| *tenant == self.record.tenant));
        self.ancestry().attach_to(&mut extensions);
        if let Some(mirrored) = self.options.mirrored() {
            mirrored.store_in(&mut extensions);
        }
        extensions
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Codec, DiskEdit, DiskOptions, LEVEL_COMPRESSED_GRAINS, PolicyChange};

    #[test]
    fn a_field_travels_from_an_edit_through_a_change_into_the_options_and_back() {
        let mut options = DiskOptions::default();
        for codec in [Codec::Zstd, Codec::Snappy] {
            let (mut edit, mut change) = (DiskEdit::default(), PolicyChange::default());
            edit.set_codec(Some(codec));
            let mut wanted = Extensions::default();
            wanted.copy_options(&options.extensions);
            wanted.apply_options(&edit.extensions);
            (change.extensions).ask_for_options(&options.extensions, &wanted);
            assert_eq!(change.codec(), Some(codec));
            options.extensions.apply_options(&change.extensions);
            assert_eq!(options.codec(), codec);
            assert_eq!(
                change.extensions.asked_options_level(),
                Some(LEVEL_COMPRESSED_GRAINS)
            );

            let mut again = Extensions::default();
            again.ask_for_options(&options.extensions, &wanted);
            assert_eq!(again, Extensions::default());
        }
        assert_eq!(options, DiskOptions::default());
    }
}
