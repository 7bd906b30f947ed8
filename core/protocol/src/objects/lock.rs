//! Object lock beyond single versions: what is locked in a bucket, and who may override that.
//!
//! Invariant: what is not known to be unlocked counts as locked.

use hedgerow_env::WallTime;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    Attributes, BucketConfig, BucketEntry, BucketStatus, CRITICAL_TAG, Extensions, Settings,
    decode, encode,
};

/// The document of a bucket with object lock: S3's `ObjectLockConfiguration`.
pub const LOCK_DOCUMENT: &str = "s3.lock";
/// The field of a [`BucketEntry`] and of a bucket's snapshot, without a value, that says that it
/// has no locked version. In a [`crate::BucketReport`] it has one byte: 1 says so, 0 takes it back.
pub const TAG_UNLOCKED: u16 = 100;
/// The field of the [`Settings`], without a value, that takes the operator's override away.
pub const TAG_NO_LOCK_OVERRIDE: u16 = CRITICAL_TAG | 101;
/// The field of the [`Settings`], without a value, by which an admin allows the override.
pub const TAG_LOCK_OVERRIDE: u16 = 377;
/// The field of a [`BucketStatus`] that holds the envelope [`LockStatus`].
pub const TAG_LOCK_STATUS: u16 = 102;

/// The locks that are in force in a bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BucketLocks {
    /// Some version has a legal hold.
    pub legal_hold: bool,
    /// When the last retention for compliance ends.
    pub compliance_until: Option<WallTime>,
    /// When the last retention for governance ends.
    pub governance_until: Option<WallTime>,
    /// Not every version has been indexed, so there may be more.
    pub is_partial: bool,
}

impl BucketLocks {
    /// The locks of a bucket of which nothing is known.
    #[must_use]
    pub fn unknown() -> Self {
        Self {
            is_partial: true,
            ..Self::default()
        }
    }

    /// Whether some version is locked; `None` if that is not known.
    #[must_use]
    pub fn is_locked(&self) -> Option<bool> {
        let is_found = self.legal_hold || self.compliance_until.or(self.governance_until).is_some();
        (is_found || !self.is_partial).then_some(is_found)
    }

    /// The locked versions, for people; `None` if there certainly are none.
    #[must_use]
    pub fn summary(&self) -> Option<String> {
        let retention = |mode, until| format!("{mode} retention until {until}");
        let locks = [
            (self.compliance_until).map(|until| retention("compliance", until)),
            (self.governance_until).map(|until| retention("governance", until)),
            self.legal_hold.then(|| "a legal hold".to_owned()),
        ];
        let locks: Vec<String> = locks.into_iter().flatten().collect();
        match self.is_locked() {
            Some(true) => Some(format!("versions under {}", locks.join(" or "))),
            Some(false) => None,
            None => Some("versions that may be locked".into()),
        }
    }
}

/// The warning of an override. `action` is `deleting` or `reverting`, and `versions` a
/// [`BucketLocks::summary`].
#[must_use]
pub fn lock_override_warning(action: &str, bucket: &str, versions: &str) -> String {
    format!("{action} {bucket} overrides its object lock, which protects {versions}")
}

/// The retention that a bucket gives each new version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DefaultRetention {
    /// No request may bypass it.
    pub is_compliance: bool,
    /// Its length, if that was given in days.
    pub days: Option<u32>,
    /// Its length, if that was given in years.
    pub years: Option<u32>,
}

impl DefaultRetention {
    /// That of a version which is written at `now`.
    #[must_use]
    pub fn starting_at(self, now: WallTime) -> crate::ObjectRetention {
        // A year is rounded up, so that a leap day never makes a period too short.
        let of_years = (u64::from(self.years.unwrap_or(0)) * 1461).div_ceil(4);
        let days = self.days.map_or(of_years, u64::from);
        crate::ObjectRetention {
            until: WallTime(now.0.saturating_add(days.saturating_mul(86_400_000))),
            is_compliance: self.is_compliance,
        }
    }
}

/// What operators see of a bucket's object lock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LockStatus {
    /// That of new versions.
    pub default_retention: Option<DefaultRetention>,
    /// The locks in force.
    pub locks: BucketLocks,
    /// Whether the requester may delete or revert the bucket despite them.
    pub can_override: bool,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl Attributes {
    /// Whether a retention or a legal hold is in force at `now`.
    #[must_use]
    pub fn is_locked(&self, now: WallTime) -> bool {
        self.legal_hold == Some(true) || self.retention.is_some_and(|kept| kept.until > now)
    }
}

impl BucketConfig {
    /// Whether its versions can be locked.
    #[must_use]
    pub fn has_object_lock(&self) -> bool {
        self.documents.contains_key(LOCK_DOCUMENT)
    }

    /// The retention of new versions. The S3 gateway has validated and printed the document, so
    /// its elements have no attributes, prefixes or padding.
    #[must_use]
    pub fn default_retention(&self) -> Option<DefaultRetention> {
        let document = self.documents.get(LOCK_DOCUMENT)?;
        let text = |tag: &str| Some(document.split_once(tag)?.1.split_once('<')?.0);
        Some(DefaultRetention {
            is_compliance: text("<Mode>")? == "COMPLIANCE",
            days: text("<Days>").and_then(|days| days.parse().ok()),
            years: text("<Years>").and_then(|years| years.parse().ok()),
        })
    }
}

impl BucketEntry {
    /// Whether the root lets it be deleted or reverted without an override. Never below feature
    /// level 11, where the root does not know.
    #[must_use]
    pub fn is_unlocked(&self) -> bool {
        self.extensions.get(TAG_UNLOCKED).is_some()
    }
}

impl BucketStatus {
    /// `None` if the bucket has no object lock, or its holder did not answer.
    #[must_use]
    pub fn lock(&self) -> Option<LockStatus> {
        decode(self.extensions.get(TAG_LOCK_STATUS)?).ok()
    }

    /// Sets [`BucketStatus::lock`].
    pub fn set_lock(&mut self, lock: &LockStatus) {
        (self.extensions).set(TAG_LOCK_STATUS, encode(lock).to_vec());
    }
}

impl Settings {
    /// Whether an operator may delete or revert a bucket that has locked versions.
    #[must_use]
    pub fn lock_override(&self) -> bool {
        self.chosen_lock_override() == Some(true)
    }

    /// What an admin has set `lock-override` to; `None` while it is unset, which refuses.
    #[must_use]
    pub fn chosen_lock_override(&self) -> Option<bool> {
        let has = |tag| self.extensions.get(tag).is_some();
        match has(TAG_NO_LOCK_OVERRIDE) {
            true => Some(false),
            false => has(TAG_LOCK_OVERRIDE).then_some(true),
        }
    }

    /// Sets [`Settings::chosen_lock_override`]. The root refuses any change from `Some(false)`.
    pub fn set_lock_override(&mut self, chosen: Option<bool>) {
        for (tag, value) in [(TAG_LOCK_OVERRIDE, true), (TAG_NO_LOCK_OVERRIDE, false)] {
            match chosen == Some(value) {
                true => self.extensions.set(tag, Vec::new()),
                false => self.extensions.remove(tag),
            }
        }
    }
}

envelope! { LockStatus = 270 v 1 }
