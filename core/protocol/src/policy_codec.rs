//! The codec of a compressed disk, in requests and in records.
//!
//! Invariant: a request carries it in a critical field, so a node that does not know it refuses the request.
//! A record without the field means Snappy.

use crate::{
    CRITICAL_TAG, ClassEdit, ClassRecord, Codec, DiskEdit, DiskOptions, DiskReport, Extensions,
    Lineage, PolicyChange,
};

/// The field of a [`DiskEdit`], a [`ClassEdit`] or a [`PolicyChange`] that names a codec, in one byte.
pub const TAG_CODEC_EDIT: u16 = CRITICAL_TAG | 176;
/// The same field of [`DiskOptions`], a [`ClassRecord`], a [`Lineage`] and a [`DiskReport`].
pub const TAG_CODEC: u16 = 177;

impl Codec {
    /// The codec whose number in stored formats is `number`.
    #[must_use]
    pub const fn from_number(number: u8) -> Option<Self> {
        match number {
            0 => Some(Self::Snappy),
            1 => Some(Self::Zstd),
            _ => None,
        }
    }

    /// As users write it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Snappy => "snappy",
            Self::Zstd => "zstd",
        }
    }

    pub(crate) fn in_field(extensions: &Extensions, tag: u16) -> Option<Self> {
        let [number] = extensions.get(tag)?.try_into().ok()?;
        Self::from_number(number)
    }

    /// Writes it to the fields of a record.
    pub fn store_in(self, extensions: &mut Extensions) {
        match self {
            Self::Snappy => extensions.remove(TAG_CODEC),
            Self::Zstd => extensions.set(TAG_CODEC, vec![self as u8]),
        }
    }
}

macro_rules! asks_for_codec {
    ($($type:ty),+) => {$(
        impl $type {
            /// The codec that it asks for; `None` keeps the present one.
            #[must_use]
            pub fn codec(&self) -> Option<Codec> {
                Codec::in_field(&self.extensions, TAG_CODEC_EDIT)
            }

            /// Adds the codec to one that has none. Without it, older nodes still accept the request.
            pub fn set_codec(&mut self, codec: Option<Codec>) {
                if let Some(codec) = codec {
                    self.extensions.set(TAG_CODEC_EDIT, vec![codec as u8]);
                }
            }
        }
    )+};
}

asks_for_codec!(DiskEdit, ClassEdit, PolicyChange);

macro_rules! has_codec {
    ($($type:ty),+) => {$(
        impl $type {
            /// The codec of new writes, if they are compressed.
            #[must_use]
            pub fn codec(&self) -> Codec {
                Codec::in_field(&self.extensions, TAG_CODEC).unwrap_or_default()
            }
        }
    )+};
}

has_codec!(DiskOptions, ClassRecord, Lineage, DiskReport);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServicesEdit;

    #[test]
    fn a_request_for_an_unknown_codec_is_refused() {
        let mut edit = DiskEdit::default();
        edit.set_codec(Some(Codec::Zstd));
        assert_eq!(edit.codec(), Some(Codec::Zstd));
        assert_eq!(ServicesEdit::check(&edit.extensions), Ok(()));
        edit.extensions.set(TAG_CODEC_EDIT, vec![2]);
        assert!(ServicesEdit::check(&edit.extensions).is_err());
    }
}
