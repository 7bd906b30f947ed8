//! Checks a peer's replies, and words their failures.

use std::ops::Range;

use hedgerow_protocol::{DamagedBytes, MirrorPulled, RefusalKind};

use crate::control::AdminError;

/// A failure that a retry of the same request would not mend.
pub(crate) fn failed(text: impl Into<String>) -> AdminError {
    AdminError::Refused(RefusalKind::OTHER, text.into())
}

pub(crate) fn malformed_reply() -> AdminError {
    failed("the peer's reply is damaged, or does not fit the request")
}

/// The ranges in the answer to `MirrorPull::Unreadable`, which must ascend within those `asked` about.
pub(super) fn unreadable_in(
    reply: MirrorPulled,
    asked: &[Range<u64>],
) -> Result<Vec<DamagedBytes>, AdminError> {
    let MirrorPulled::Unreadable(found) = reply else {
        return Err(malformed_reply());
    };
    let mut end = 0;
    for range in &found {
        let next = range.offset.checked_add(range.length);
        end = (next.filter(|_| range.offset >= end)).ok_or_else(malformed_reply)?;
    }
    let bytes = |ranges: &[Range<u64>]| ranges.iter().map(|it| it.end - it.start).sum::<u64>();
    let found_bytes: u64 = found.iter().map(|it| it.length).sum();
    match bytes(asked) - bytes(&around(&found, asked)) == found_bytes {
        true => Ok(found),
        false => Err(malformed_reply()),
    }
}

/// What is left of `ranges` without those that are `unreadable`.
pub(super) fn around(unreadable: &[DamagedBytes], ranges: &[Range<u64>]) -> Vec<Range<u64>> {
    let parts = ranges
        .iter()
        .map(|it| DamagedBytes::around(unreadable, it.clone()));
    parts.flatten().collect()
}
