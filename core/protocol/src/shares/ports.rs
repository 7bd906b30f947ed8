//! The exports that take calls only from source ports below 1024, and the export of a share that
//! has none. Feature level 25.
//!
//! Only root can bind such a port, so only a host's kernel can then vouch for the host's users.
//!
//! Invariant: rules without [`TAG_SECURE_EXPORTS`] mean what they did below level 25. Every export
//! of theirs takes any port, and a share without exports trusts root.

use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{CRITICAL_TAG, CodecError, ExportRule, Extensions, IpRange, decode, encode};

/// The [`ExportRanges`] that demand a privileged port. In [`AccessRules`](crate::AccessRules) and in a
/// [`ShareSummary`](crate::ShareSummary) they are all such exports. In a
/// [`DiskEdit`](crate::DiskEdit) they are those that say `secure`.
pub const TAG_SECURE_EXPORTS: u16 = CRITICAL_TAG | 290;
/// The [`ExportRanges`] of a [`DiskEdit`](crate::DiskEdit) that say `insecure`. It is not critical,
/// since that is all that an older node knows.
pub const TAG_INSECURE_EXPORTS: u16 = 291;

/// Some exports of a share, each named by its range.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportRanges(pub Vec<Option<IpRange>>);

impl ExportRanges {
    /// Reads the field `tag`, if there is one.
    ///
    /// # Errors
    /// It cannot be decoded.
    pub fn read(extensions: &Extensions, tag: u16) -> Result<Option<Self>, CodecError> {
        extensions.get(tag).map(decode).transpose()
    }

    /// Replaces the field `tag`.
    pub fn write(&self, extensions: &mut Extensions, tag: u16) {
        extensions.set(tag, encode(self).to_vec());
    }
}

/// An export as a gateway applies it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EffectiveExport {
    /// Its range and options.
    pub rule: ExportRule,
    /// It demands a privileged port, unless it demands a client certificate.
    pub is_secure: bool,
}

impl EffectiveExport {
    /// The exports of a share that is not closed. `stored` are its own, and `extensions` are those of
    /// its rules or its summary. A share without any has one *implied* export, for every address.
    ///
    /// # Errors
    /// The field [`TAG_SECURE_EXPORTS`] cannot be read: the share must not be exported.
    pub fn all_of(stored: &[ExportRule], extensions: &Extensions) -> Result<Vec<Self>, CodecError> {
        let secure = ExportRanges::read(extensions, TAG_SECURE_EXPORTS)?;
        let implied = stored.is_empty().then_some(match secure {
            Some(_) => ExportRule::new(None),
            None => ExportRule::OPEN,
        });
        let secure = secure.unwrap_or_default().0;
        let effective = |rule: ExportRule| Self {
            rule,
            is_secure: secure.contains(&rule.range),
        };
        Ok((stored.iter().copied().chain(implied).map(effective)).collect())
    }
}

impl crate::AccessRules {
    /// The exports that a gateway applies: none if the share is closed.
    ///
    /// # Errors
    /// They cannot be read: the share must not be exported.
    pub fn effective_exports(&self) -> Result<Vec<EffectiveExport>, CodecError> {
        match self.is_closed() {
            true => Ok(Vec::new()),
            false => EffectiveExport::all_of(&self.exports()?.0, &self.extensions),
        }
    }
}

envelope! { ExportRanges = 520 v 1 }
