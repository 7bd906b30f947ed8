//! [`MemberSettings`]: the settings of a mirrored disk, as its primary sends them with each round.
//!
//! Does not: interpret a value. The table of settings says which ones a standby takes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Extensions, MemberShape, MirrorId, MirrorReport, RecordTable, decode, encode};

/// The field of a [`MemberShape`] that holds the envelope [`MemberSettings`].
pub const TAG_MEMBER_SETTINGS: u16 = 270;
/// The field of a [`MirrorReport`] with the warnings of the request that it answers: UTF-8, one
/// warning in each line.
pub const TAG_MIRROR_WARNINGS: u16 = 271;
/// The field of [`MemberSettings`] that names the kinds of a bucket's configuration that do not
/// travel, such as its grants: UTF-8, one in each line.
pub const TAG_UNMIRRORED_GRANTS: u16 = 276;

impl RecordTable {
    /// The [`MemberSettings`] that each standby has last received, by [`MemberSettings::key`].
    /// Level 24.
    pub const MEMBER_SETTINGS: Self = Self(21);
}

/// The settings that a standby has taken from its primary.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedSettings {
    /// The primary's epoch at that time.
    pub epoch: u64,
    /// A digest of each value that was not the default, by key. 0 matches no value.
    pub digests: BTreeMap<String, u64>,
}

/// The settings of one member of a mirror.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberSettings {
    /// The primary's epoch.
    pub epoch: u64,
    /// The primary's values that are not the default, by key: JSON text, or for a string a
    /// quotation mark and then its characters.
    pub values: BTreeMap<String, String>,
    /// What the cluster that sends or stores this has last taken as a standby.
    pub applied: AppliedSettings,
    /// Later fields: [`TAG_UNMIRRORED_GRANTS`].
    pub extensions: Extensions,
}

impl MemberSettings {
    /// The key of a member's record in [`RecordTable::MEMBER_SETTINGS`].
    #[must_use]
    pub fn key(mirror: MirrorId, disk: hedgerow_env::VirtualDiskId) -> Vec<u8> {
        [mirror.0.to_be_bytes(), disk.0.to_be_bytes()].concat()
    }
}

impl MemberShape {
    /// Adds the settings. Returns false, and adds nothing, if they do not fit.
    pub fn set_settings(&mut self, settings: &MemberSettings) -> bool {
        (self.extensions).set(TAG_MEMBER_SETTINGS, encode(settings).to_vec());
        let fits = self.extensions.check(&[]).is_ok();
        if !fits {
            self.extensions.remove(TAG_MEMBER_SETTINGS);
        }
        fits
    }

    /// `None` if the peer's release sends no settings, or they are malformed.
    #[must_use]
    pub fn settings(&self) -> Option<MemberSettings> {
        self.extensions.check(&[]).ok()?;
        decode(self.extensions.get(TAG_MEMBER_SETTINGS)?).ok()
    }
}

impl MirrorReport {
    /// Adds the warnings of a request, none of which has a line break.
    pub fn set_warnings(&mut self, warnings: &[String]) {
        if !warnings.is_empty() {
            (self.extensions).set(TAG_MIRROR_WARNINGS, warnings.join("\n").into_bytes());
        }
    }

    /// The warnings of the request that this report answers.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let field = self.extensions.get(TAG_MIRROR_WARNINGS).unwrap_or_default();
        Vec::from_iter(String::from_utf8_lossy(field).lines().map(str::to_owned))
    }
}

envelope! { MemberSettings = 500 v 1 }
