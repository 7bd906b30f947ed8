//! [`Revocations`]: which object ACLs were changed when, so that older rows do not bring them back.
//!
//! A revert and a clone take a bucket's rows from a snapshot, but this log from the present. Another
//! row, which they take from the snapshot, has the log's [`Revocations::position`] at that time.
//! Invariant: the log is bounded, and whatever it forgets voids more ACLs, never fewer.
//! Does not: read an ACL. Every change counts as a revocation.

use std::collections::BTreeMap;

use bytes::Bytes;
use hedgerow_protocol::{Extensions, ObjectError, RowChange, digest};
use serde::{Deserialize, Serialize};

use super::keys::Table;
use super::records::{Version, damaged, put};

/// The note of an object or an upload, and the document of a bucket, that holds its S3 ACL.
pub(crate) const ACL: &str = "s3.acl";
/// Entries of each list. Both together take less than half of a row.
pub(crate) const REVOCATIONS_MAX: usize = 1024;
/// The field of a [`Version`] with the term in which its ACL was last written, if that is not the
/// term of its stamp. 8 bytes, little-endian.
const TAG_ACL_TERM: u16 = 93;
/// The field of the log, without a value, that says that it was last loaded below feature level 11.
const TAG_PROVISIONAL: u16 = 94;

/// Keys are hashes, so a collision voids one ACL too many. Times are terms: a snapshot ends one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Revocations {
    /// The clone that was given this row together with its configuration; 0 if none was.
    pub(crate) given_to: u64,
    /// Changes up to this term may be missing from `changed`.
    forgotten: u64,
    /// The keys whose ACL was changed, each with the term of its last change; oldest first.
    changed: Vec<(u64, u64)>,
    /// Every ACL that was written before this term is void.
    void_before: u64,
    /// The same for single keys.
    void: BTreeMap<u64, u64>,
    extensions: Extensions,
}

/// Which ACLs of a snapshot are void in a bucket that takes its rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Voided {
    Nothing,
    Keys(usize),
    All,
}

fn hash(key: &str) -> u64 {
    u64::try_from(digest(key.as_bytes()).0 >> 64).expect("64 bits")
}

/// The value of the row [`Table::RevocationsSeen`]; 0 without one.
pub(crate) fn read_position(value: Option<&[u8]>) -> Result<u64, ObjectError> {
    let bytes = value.map(<[u8; 8]>::try_from).transpose();
    let bytes = bytes.map_err(|_| damaged("the position in the log of ACLs is malformed"))?;
    Ok(bytes.map_or(0, u64::from_be_bytes))
}

impl Revocations {
    /// A log that knows nothing of the changes up to `term`.
    pub(crate) fn starting_after(term: u64) -> Self {
        Self {
            forgotten: term,
            ..Self::default()
        }
    }

    /// Whether a holder of a release that keeps no log may have served since it was stored.
    pub(crate) fn is_provisional(&self) -> bool {
        self.extensions.get(TAG_PROVISIONAL).is_some()
    }

    /// For a holder that loads it in `term`. Returns whether it has changed.
    pub(crate) fn take_over(&mut self, term: u64) -> bool {
        let may_have_gap = self.is_provisional();
        if may_have_gap {
            self.forgotten = self.forgotten.max(term);
        }
        self.extensions.remove(TAG_PROVISIONAL);
        may_have_gap
    }

    /// The term of the newest change.
    pub(crate) fn position(&self) -> u64 {
        let newest = self.changed.last().map_or(0, |(_, term)| *term);
        newest.max(self.forgotten)
    }

    /// The changes that store it.
    pub(crate) fn rows(&self) -> Vec<(Bytes, RowChange)> {
        let position = Bytes::copy_from_slice(&self.position().to_be_bytes());
        vec![
            (Table::Revocations.prefix(), put(self)),
            (Table::RevocationsSeen.prefix(), RowChange::Put(position)),
        ]
    }

    /// The log after a change of an ACL of `key`; `None` if it covers that already.
    pub(crate) fn with_change(&self, key: &str, term: u64) -> Option<Self> {
        let entry = (hash(key), term);
        if self.forgotten >= term || self.changed.contains(&entry) {
            return None;
        }
        let mut log = self.clone();
        log.changed.retain(|(other, _)| *other != entry.0);
        log.changed.push(entry);
        if log.changed.len() > REVOCATIONS_MAX {
            log.forgotten = log.changed.remove(0).1;
        }
        Some(log)
    }

    /// Takes the listed changes for all that there were.
    pub(crate) fn assume_complete(&mut self) {
        self.forgotten = 0;
    }

    /// How many of the listed changes came after `position`.
    fn changes_after(&self, position: u64) -> usize {
        let later = self.changed.iter().filter(|(_, term)| *term > position);
        later.count()
    }

    /// Voids the ACLs that were changed after `position`, for rows from then that are used in `term`.
    pub(crate) fn rewind(&mut self, position: u64, term: u64) -> Voided {
        if self.position() <= position {
            return Voided::Nothing;
        }
        let later = (self.changed.iter()).filter(|(_, changed)| *changed > position);
        self.void.extend(later.map(|(key, _)| (*key, term)));
        if self.forgotten > position || self.void.len() > REVOCATIONS_MAX {
            (self.void_before, self.void) = (term, BTreeMap::new());
            return Voided::All;
        }
        Voided::Keys(self.changes_after(position))
    }

    /// Voids every ACL up to and including `term`, also for the snapshots taken before it.
    pub(crate) fn void_through(&mut self, term: u64) {
        self.forgotten = self.forgotten.max(term);
        self.void_before = self.void_before.max(term + 1);
        (self.changed, self.void) = Default::default();
    }

    /// Whether all ACLs that were written in `term` are void.
    pub(crate) fn voids_term(&self, term: u64) -> bool {
        term < self.void_before
    }

    /// Removes a void ACL from a version of `key`, which leaves it private to the bucket's owner.
    pub(crate) fn apply(&self, key: &str, version: &mut Version) {
        if version.acl().is_none() {
            return;
        }
        let of_key = self.void.get(&hash(key)).copied().unwrap_or(0);
        if version.acl_term() < of_key.max(self.void_before) {
            version.attributes.notes.remove(ACL);
        }
    }
}

impl Version {
    pub(crate) fn acl(&self) -> Option<&String> {
        self.attributes.notes.get(ACL)
    }

    pub(crate) fn acl_term(&self) -> u64 {
        let field = self.extensions.get(TAG_ACL_TERM);
        let bytes = field.and_then(|field| <[u8; 8]>::try_from(field).ok());
        bytes.map_or(self.stamp.0, u64::from_le_bytes)
    }

    /// Records that its ACL, if it has one, is written in `term`.
    pub(crate) fn set_acl_term(&mut self, term: u64) {
        if self.acl().is_some() {
            (self.extensions).set(TAG_ACL_TERM, term.to_le_bytes().to_vec());
        }
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::WallTime;
    use hedgerow_protocol::{ROW_VALUE_BYTES_MAX, Stamp, encode};

    use super::*;

    fn keeps_acl(log: &Revocations, key: &str, term: u64) -> bool {
        let mut version = Version::marker(Stamp(1, 1), true, WallTime(0));
        (version.attributes.notes).insert(ACL.into(), "public".into());
        version.set_acl_term(term);
        log.apply(key, &mut version);
        version.acl().is_some()
    }

    #[test]
    fn only_acls_that_changed_after_the_snapshot_are_void_until_they_are_set_again() {
        let log = Revocations::default().with_change("early", 2).unwrap();
        let snapshot = log.position();
        let mut log = log.with_change("late", 4).unwrap();
        assert_eq!(log.with_change("late", 4), None);
        assert_eq!(log.rewind(log.position(), 5), Voided::Nothing);
        assert!(keeps_acl(&log, "late", 1));
        assert_eq!(log.rewind(snapshot, 6), Voided::Keys(1));
        assert!(keeps_acl(&log, "early", 2) && keeps_acl(&log, "other", 1));
        assert!(!keeps_acl(&log, "late", 1) && keeps_acl(&log, "late", 6));
    }

    #[test]
    fn a_snapshot_from_before_what_the_log_has_forgotten_keeps_no_acl() {
        let mut log = Revocations::default();
        for (term, number) in (1 << 38..).zip(0..=REVOCATIONS_MAX) {
            log = log.with_change(&number.to_string(), term).unwrap();
        }
        let (first, now) = (1 << 38, 1 << 39);
        assert_eq!(log.rewind(first, now), Voided::Keys(REVOCATIONS_MAX));
        assert!(encode(&log).len() < ROW_VALUE_BYTES_MAX / 2);
        assert!(keeps_acl(&log, "other", 1));
        assert_eq!(log.rewind(first - 1, now), Voided::All);
        assert!(!keeps_acl(&log, "other", 1) && keeps_acl(&log, "other", now));
        assert_eq!(Revocations::starting_after(3).rewind(0, 4), Voided::All);
    }

    #[test]
    fn a_log_that_an_earlier_release_may_have_ignored_vouches_for_no_snapshot_before() {
        let mut log = Revocations::default();
        log.extensions.set(TAG_PROVISIONAL, Vec::new());
        let before = log.position();
        assert!(log.take_over(5));
        let after = log.position();
        assert!(!log.take_over(7));
        assert_eq!(log.rewind(after, 8), Voided::Nothing);
        assert_eq!(log.rewind(before, 8), Voided::All);
    }

    #[test]
    fn voided_acls_stay_void_through_a_revert() {
        let mut log = Revocations::default().with_change("key", 2).unwrap();
        let snapshot = log.position();
        log.void_through(4);
        assert!(!keeps_acl(&log, "other", 4) && keeps_acl(&log, "other", 5));
        assert_eq!(log.rewind(log.position(), 5), Voided::Nothing);
        assert_eq!(log.rewind(snapshot, 6), Voided::All);
        assert!(!keeps_acl(&log, "other", 1));
    }

    #[test]
    fn the_log_keeps_its_bytes() {
        let log = Revocations {
            given_to: 1,
            forgotten: 2,
            changed: vec![(3, 4)],
            void_before: 5,
            void: [(6, 7)].into(),
            extensions: Extensions::default(),
        };
        assert!(encode(&log).ends_with(&[1, 2, 1, 3, 4, 5, 1, 6, 7, 0]));
        let keys: Vec<Bytes> = log.rows().into_iter().map(|(key, _)| key).collect();
        assert_eq!(keys, ["k", "e"]);
        let kept = [Table::Config, Table::Revocations].map(Table::prefix);
        assert_eq!(kept, hedgerow_protocol::UNREVERTED_ROWS);
    }
}
