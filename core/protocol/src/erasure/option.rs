//! [`Erasure`]: the option of a disk that has its data coded, in requests, records and reports.
//!
//! Invariant: requests and a disk's options carry it in a critical field, so a node that does not know it
//! refuses them. Reports carry it in an ordinary field, which older clients ignore.

use std::collections::BTreeMap;

use hedgerow_env::Scheme;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    CRITICAL_TAG, ClassEdit, ClassRecord, DiskEdit, DiskOptions, DiskReport, Edit, Extensions,
    HealthReport, Lineage, Location, PlacementRule, Policy, PolicyChange, decode, encode,
};

/// The field of [`DiskOptions`] that holds an [`Erasure`]: the scheme's number, and the seconds as a
/// little-endian `u32`.
pub const TAG_ERASURE: u16 = CRITICAL_TAG | 180;
/// The field of a [`DiskEdit`], a [`ClassEdit`] or a [`PolicyChange`] that holds an [`ErasureEdit`].
pub const TAG_ERASURE_EDIT: u16 = CRITICAL_TAG | 181;
/// As [`TAG_ERASURE`], in a [`ClassRecord`], a [`Lineage`] and a [`DiskReport`].
pub const TAG_ERASURE_SHOWN: u16 = 182;
/// The field of a [`HealthReport`] that holds the number of the widest scheme in use.
pub const TAG_WIDEST_SCHEME: u16 = 183;
/// The field of [`DiskOptions`] and of a [`ClassRecord`] that holds the delay while erasure coding is
/// off, in seconds, as a number. Level 24.
pub const TAG_KEPT_ERASURE_DELAY: u16 = 263;
/// Data is coded an hour after it was written, unless the disk says otherwise.
pub const ERASURE_AFTER_SECONDS: u32 = 3600;
/// The longest delay: 365 days. A longer one is more likely a wrong unit than a wish.
pub const ERASURE_AFTER_SECONDS_MAX: u32 = 365 * 86_400;

/// How a disk's data is coded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Erasure {
    /// The data and parity fragments.
    pub scheme: Scheme,
    /// Copies are coded once they are this old.
    pub after_seconds: u32,
}

impl Erasure {
    /// Codes with `scheme` what is `after_seconds` old.
    #[must_use]
    pub const fn new(scheme: Scheme, after_seconds: u32) -> Self {
        Self {
            scheme,
            after_seconds,
        }
    }

    /// Checks that a disk or class with `policy` may have it, whatever the cluster.
    ///
    /// # Errors
    /// A sentence that says what to do instead.
    pub fn check(&self, policy: &Policy) -> Result<(), String> {
        let (scheme, copies) = (self.scheme, policy.replication_factor);
        if !(1..=ERASURE_AFTER_SECONDS_MAX).contains(&self.after_seconds) {
            let seconds = self.after_seconds;
            return Err(format!(
                "erasure coding after {seconds} s: use 1 second to 365 days"
            ));
        }
        if policy.deduplication {
            return Err(
                "erasure coding cannot be combined with deduplication, because shared data cannot \
                 be moved into fragments: turn erasure coding off (CLI: --erasure off), or \
                 create the disk or class without deduplication (CLI: --deduplication=false)"
                    .into(),
            );
        }
        if copies <= scheme.parity() {
            let least = scheme.parity() + 1;
            return Err(format!(
                "erasure coding {scheme} needs at least {least} copies, not {copies}, because new \
                 data is stored as copies: keep {least} copies (CLI: --replication-factor \
                 {least}), or choose another scheme (CLI: --erasure)"
            ));
        }
        Ok(())
    }

    /// Has `record` remember the delay when its option goes from `before` to none.
    pub fn keep_delay(record: &mut Extensions, before: Option<Self>, after: Option<Self>) {
        match (before, after) {
            (Some(it), None) if it.after_seconds != ERASURE_AFTER_SECONDS => {
                record.set_number(TAG_KEPT_ERASURE_DELAY, it.after_seconds.into());
            }
            (_, Some(_)) => record.remove(TAG_KEPT_ERASURE_DELAY),
            (_, None) => {}
        }
    }

    pub(crate) fn in_field(extensions: &Extensions, tag: u16) -> Option<Self> {
        let (number, seconds) = extensions.get(tag)?.split_first()?;
        let seconds = u32::from_le_bytes(seconds.try_into().ok()?);
        Some(Self::new(Scheme::from_number(*number)?, seconds))
    }

    pub(crate) fn set_field(option: Option<Self>, extensions: &mut Extensions, tag: u16) {
        match option {
            None => extensions.remove(tag),
            Some(it) => {
                let value = [&[it.scheme.number()][..], &it.after_seconds.to_le_bytes()];
                extensions.set(tag, value.concat());
            }
        }
    }
}

impl Policy {
    /// How many lost nodes the data of a disk with this policy and `erasure` has to survive.
    #[must_use]
    pub fn losses_to_survive(&self, erasure: Option<Erasure>) -> u8 {
        let of_copies = self.replication_factor.saturating_sub(1);
        erasure.map_or(of_copies, |it| it.scheme.parity())
    }
}

impl PlacementRule {
    /// How many fragments of one blob nodes at `locations` can hold: one each, and at most m in each
    /// rack or data centre of this rule, unless there is only one.
    #[must_use]
    pub fn fragment_places<'a>(
        self,
        scheme: Scheme,
        locations: impl IntoIterator<Item = &'a Location>,
    ) -> usize {
        let mut domains = BTreeMap::<(&str, &str), usize>::new();
        for location in locations {
            let domain = match self {
                Self::Agnostic => ("", ""),
                Self::RackAware => (location.data_centre.as_str(), location.rack.as_str()),
                Self::DataCentreAware => (location.data_centre.as_str(), ""),
            };
            *domains.entry(domain).or_default() += 1;
        }
        let most = match domains.len() {
            1 => usize::MAX,
            _ => scheme.parity().into(),
        };
        domains.into_values().map(|nodes| nodes.min(most)).sum()
    }
}

/// A change to the [`Erasure`] of a disk or class. The default changes nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ErasureEdit {
    /// [`Edit::Clear`] turns erasure coding off.
    pub scheme: Edit<Scheme>,
    /// `None` keeps the delay.
    pub after_seconds: Option<u32>,
}

impl ErasureEdit {
    /// Changes the scheme, the delay, or both.
    #[must_use]
    pub const fn new(scheme: Edit<Scheme>, after_seconds: Option<u32>) -> Self {
        Self {
            scheme,
            after_seconds,
        }
    }

    /// If this edit sets a scheme without a delay, fills in the delay that `record` kept while
    /// erasure coding was off.
    #[must_use]
    pub fn with_kept_delay(mut self, record: &Extensions) -> Self {
        if let (Edit::Set(_), None) = (&self.scheme, self.after_seconds) {
            let kept = record.number(TAG_KEPT_ERASURE_DELAY);
            self.after_seconds = kept.and_then(|seconds| seconds.try_into().ok());
        }
        self
    }

    /// `present` after this change.
    #[must_use]
    pub fn applied_to(&self, present: Option<Erasure>) -> Option<Erasure> {
        let scheme = self.scheme.applied_to(present.map(|it| it.scheme))?;
        let seconds = self.after_seconds.or(present.map(|it| it.after_seconds));
        Some(Erasure::new(
            scheme,
            seconds.unwrap_or(ERASURE_AFTER_SECONDS),
        ))
    }

    /// Checks that all of it has an effect on `present`.
    ///
    /// # Errors
    /// It gives a delay, and leaves no scheme.
    pub fn check(&self, present: Option<Erasure>) -> Result<(), String> {
        if self.after_seconds.is_some() && self.applied_to(present).is_none() {
            return Err(
                "a delay of erasure coding needs a scheme: choose 2+1, 2+2 or 4+2 (CLI: \
                 --erasure)"
                    .into(),
            );
        }
        Ok(())
    }

    /// The scheme that it gives, as users write it.
    #[must_use]
    pub fn scheme_name(&self) -> Option<String> {
        match self.scheme {
            Edit::Keep => None,
            Edit::Clear => Some("off".into()),
            Edit::Set(scheme) => Some(scheme.to_string()),
        }
    }

    pub(crate) fn in_field(extensions: &Extensions) -> Option<Self> {
        decode(extensions.get(TAG_ERASURE_EDIT)?).ok()
    }
}

impl From<Option<Erasure>> for ErasureEdit {
    /// The change that leads to `wanted` from any option.
    fn from(wanted: Option<Erasure>) -> Self {
        match wanted {
            Some(it) => Self::new(Edit::Set(it.scheme), Some(it.after_seconds)),
            None => Self::new(Edit::Clear, None),
        }
    }
}

macro_rules! asks_for_erasure {
    ($($type:ty),+) => {$(
        impl $type {
            /// What it changes of erasure coding.
            #[must_use]
            pub fn erasure(&self) -> ErasureEdit {
                ErasureEdit::in_field(&self.extensions).unwrap_or_default()
            }

            /// Sets that change. With one that changes nothing, older nodes still accept the request.
            pub fn set_erasure(&mut self, edit: ErasureEdit) {
                match edit == ErasureEdit::default() {
                    true => self.extensions.remove(TAG_ERASURE_EDIT),
                    false => self.extensions.set(TAG_ERASURE_EDIT, encode(&edit).to_vec()),
                }
            }
        }
    )+};
}

asks_for_erasure!(DiskEdit, ClassEdit, PolicyChange);

macro_rules! has_erasure {
    ($tag:ident: $($type:ty),+) => {$(
        impl $type {
            /// How the data is coded; `None` if it is kept as copies.
            #[must_use]
            pub fn erasure(&self) -> Option<Erasure> {
                Erasure::in_field(&self.extensions, $tag)
            }

            /// Sets [`Self::erasure`].
            pub fn set_erasure(&mut self, erasure: Option<Erasure>) {
                Erasure::set_field(erasure, &mut self.extensions, $tag);
            }
        }
    )+};
}

has_erasure!(TAG_ERASURE: DiskOptions);
has_erasure!(TAG_ERASURE_SHOWN: ClassRecord, Lineage, DiskReport);

impl DiskOptions {
    /// Copies [`DiskOptions::erasure`] into the extensions of a [`DiskReport`].
    pub fn report_erasure(&self, extensions: &mut Extensions) {
        Erasure::set_field(self.erasure(), extensions, TAG_ERASURE_SHOWN);
    }
}

impl HealthReport {
    /// Of the disks' schemes, the one that needs the most nodes.
    #[must_use]
    pub fn widest_scheme(&self) -> Option<Scheme> {
        Scheme::from_number(*self.extensions.get(TAG_WIDEST_SCHEME)?.first()?)
    }

    /// Sets [`HealthReport::widest_scheme`].
    pub fn set_widest_scheme(&mut self, scheme: Scheme) {
        self.extensions
            .set(TAG_WIDEST_SCHEME, vec![scheme.number()]);
    }
}

envelope! { ErasureEdit = 370 v 1 }

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServicesEdit;

    const WIDE: Option<Erasure> = Some(Erasure::new(Scheme::FourPlusTwo, 60));

    #[test]
    fn an_edit_keeps_what_it_does_not_name() {
        let narrow = |seconds| Some(Erasure::new(Scheme::TwoPlusOne, seconds));
        let scheme = ErasureEdit::new(Edit::Set(Scheme::TwoPlusOne), None);
        assert_eq!(scheme.applied_to(None), narrow(3600));
        assert_eq!(scheme.applied_to(WIDE), narrow(60));
        let delay = ErasureEdit::new(Edit::Keep, Some(5));
        assert_eq!(delay.applied_to(narrow(60)), narrow(5));
        assert!(delay.check(WIDE).is_ok() && delay.check(None).is_err());
        assert_eq!(ErasureEdit::from(None).applied_to(WIDE), None);
    }

    #[test]
    fn a_scheme_of_a_later_release_is_refused() {
        let (mut edit, mut options) = (DiskEdit::default(), DiskOptions::default());
        edit.set_erasure(WIDE.into());
        options.set_erasure(WIDE);
        assert_eq!(ServicesEdit::check(&edit.extensions), Ok(()));
        assert_eq!(options.check(), Ok(()));
        edit.extensions.set(TAG_ERASURE_EDIT, vec![9]);
        options.extensions.set(TAG_ERASURE, vec![0x83, 1, 0, 0, 0]);
        assert!(ServicesEdit::check(&edit.extensions).is_err());
        assert!(options.check().is_err());
    }
}
