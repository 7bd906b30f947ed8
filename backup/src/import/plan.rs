//! What an import adds to one key, and how it cuts an object into parts. Pure.
//!
//! Invariant: a plan only appends, and afterwards the key's current state is the source's.

use hedgerow_protocol::{BODY_BYTES_MAX, PARTS_MAX, Stamp};

use super::listing::Listed;
use crate::object::Hash;

const MIB: u64 = 1 << 20;
/// The part sizes of the usual clients, in MiB, the most common first.
const USUAL_PARTS_MIB: [u64; 13] = [8, 5, 16, 15, 10, 32, 50, 64, 100, 128, 256, 512, 1024];

/// A short form of an [origin](Listed::origin), which needs to differ only within one key.
pub(super) fn fingerprint(origin: &str) -> u64 {
    let hash = Hash::of(origin.as_bytes()).0;
    u64::from_le_bytes(*hash.first_chunk().expect("it has 32 bytes"))
}

/// The newest version or marker of a key in the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Newest {
    pub(super) stamp: Stamp,
    pub(super) is_marker: bool,
}

/// What earlier runs have written to one key.
#[derive(Debug, Clone, Default)]
pub(super) struct Imported {
    pub(super) newest: Option<Newest>,
    /// The fingerprints, newest first.
    pub(super) origins: Vec<u64>,
}

impl Imported {
    /// Of the source's `entries`, oldest first: those that an earlier run has passed over, and those
    /// to append.
    pub(super) fn missing<'a>(&self, entries: &'a [Listed]) -> (Vec<&'a Listed>, &'a [Listed]) {
        let known = std::collections::BTreeSet::from_iter(&self.origins);
        let is_known = |entry: &Listed| known.contains(&fingerprint(&entry.origin()));
        let first_new = entries.iter().rposition(is_known).map_or(0, |at| at + 1);
        let (earlier, mut new) = entries.split_at(first_new);
        // The source has removed its newest versions, so an earlier one is current again.
        if let ([.., current], []) = (earlier, new) {
            let is_same = self.origins.first() == Some(&fingerprint(&current.origin()));
            let are_deleted = current.is_marker && self.newest.is_some_and(|it| it.is_marker);
            if !is_same && !are_deleted {
                new = std::slice::from_ref(current);
            }
        }
        (earlier.iter().filter(|it| !is_known(it)).collect(), new)
    }
}

/// The number of parts that an entity tag says.
pub(super) fn part_count(etag: &str) -> Option<u32> {
    let count = etag.split_once('-')?.1.parse().ok();
    count.filter(|count| (1..=PARTS_MAX).contains(count))
}

/// The likely sizes of the parts of an object whose service does not tell them. Empty if one body
/// will do.
pub(super) fn likely_parts(size: u64, count: Option<u32>) -> Vec<u64> {
    let fits = |part: &u64| count == u32::try_from(size.div_ceil(*part)).ok();
    let even = count.map(|count| size.div_ceil(count.into()).next_multiple_of(MIB).max(MIB));
    let usual = USUAL_PARTS_MIB.into_iter().map(|mib| mib * MIB);
    let part = match usual.chain(even).find(fits) {
        Some(part) if part <= BODY_BYTES_MAX => part,
        _ if size <= BODY_BYTES_MAX => return Vec::new(),
        _ => size.div_ceil(PARTS_MAX.into()).max(64 * MIB),
    };
    let starts = (0..size.div_ceil(part)).map(|index| index * part);
    starts.map(|start| part.min(size - start)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a version, and each capital a marker, oldest first. The result has what was
    /// passed over, a bar, and what is appended.
    fn check(bucket: &str, source: &str) -> String {
        let entry = |id: char| {
            let mut entry = Listed::default();
            (entry.version_id, entry.is_marker) = (Some(id.into()), id.is_uppercase());
            entry
        };
        let imported = Imported {
            newest: bucket.chars().last().map(|id| Newest {
                stamp: Stamp(1, 1),
                is_marker: id.is_uppercase(),
            }),
            origins: Vec::from_iter(bucket.chars().rev().map(|id| fingerprint(&id.to_string()))),
        };
        let entries = Vec::from_iter(source.chars().map(entry));
        let (passed, new) = imported.missing(&entries);
        let passed = String::from_iter(passed.into_iter().map(Listed::origin));
        format!(
            "{passed}|{}",
            String::from_iter(new.iter().map(Listed::origin))
        )
    }

    #[test]
    fn a_repeat_appends_until_the_current_state_is_the_sources() {
        assert_eq!(check("", "aBc"), "|aBc");
        assert_eq!(check("aB", "aBcD"), "|cD");
        assert_eq!(check("abc", "c"), "|", "the source has expired some");
        assert_eq!(check("ab", "cd"), "|cd");
        assert_eq!(check("aB", "a"), "|a", "the source has undeleted it");
        assert_eq!(check("aBa", "a"), "|");
        assert_eq!(check("aBa", "ac"), "|c");
        assert_eq!(check("aBC", "aB"), "|");
        assert_eq!(check("ac", "abc"), "b|");
    }

    #[test]
    fn parts_add_up_to_the_object_and_are_the_usual_ones_if_the_count_fits() {
        assert_eq!(likely_parts(20 * MIB, Some(3)), [8 * MIB, 8 * MIB, 4 * MIB]);
        assert_eq!(likely_parts(700 * MIB, Some(100))[0], 7 * MIB);
        assert_eq!(likely_parts(MIB, Some(9)), [0; 0]);
        assert_eq!(likely_parts(0, Some(1)), [0; 0]);
        let huge = likely_parts(5 << 40, None);
        assert_eq!((huge.len(), huge.iter().sum::<u64>()), (10_000, 5 << 40));
    }
}
