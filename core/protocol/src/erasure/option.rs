//! [`Erasure`]: the option of a disk that has its data coded.

use hedgerow_env::Scheme;

use crate::{CRITICAL_TAG, DiskOptions, Extensions};

/// The field of [`DiskOptions`] that holds an [`Erasure`]: the scheme's number, and the seconds as a
/// little-endian `u32`.
pub const TAG_ERASURE: u16 = CRITICAL_TAG | 180;
/// Data is coded an hour after it was written, unless the disk says otherwise.
pub const ERASURE_AFTER_SECONDS: u32 = 3600;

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

impl DiskOptions {
    /// How the disk's data is coded; `None` if it is kept as copies.
    #[must_use]
    pub fn erasure(&self) -> Option<Erasure> {
        Erasure::in_field(&self.extensions, TAG_ERASURE)
    }

    /// Sets [`DiskOptions::erasure`].
    pub fn set_erasure(&mut self, erasure: Option<Erasure>) {
        Erasure::set_field(erasure, &mut self.extensions, TAG_ERASURE);
    }
}
