//! Checks a peer's replies, and words their failures.

use std::ops::Range;

use hedgerow_protocol::{
    DamagedBytes, MirrorPulled, MirrorSummary, OLDEST_SERVING_LEVEL, RefusalKind,
    TAG_FOLLOWS_MEMBERS,
};

use crate::control::AdminError;

/// A failure that a retry of the same request would not mend.
pub(crate) fn failed(text: impl Into<String>) -> AdminError {
    AdminError::Refused(RefusalKind::OTHER, text.into())
}

/// A failure for lack of room at the secondary.
pub(super) const fn no_room(text: String) -> AdminError {
    AdminError::Refused(RefusalKind::NO_ROOM, text)
}

pub(crate) fn malformed_reply() -> AdminError {
    failed("the peer's reply is damaged, or does not fit the request")
}

/// Refuses the list of a `peer` that runs 1.0.0 at a preview's feature level. The handshake admits
/// such a peer, but its summaries lack [`TAG_FOLLOWS_MEMBERS`].
pub(super) fn check_peer_level(peer: &str, list: &[MirrorSummary]) -> Result<(), AdminError> {
    if (list.iter()).all(|summary| summary.extensions.get(TAG_FOLLOWS_MEMBERS).is_some()) {
        return Ok(());
    }
    let text = format!(
        "peer {peer} is below feature level {OLDEST_SERVING_LEVEL}, which mirrors need on both \
         sides: run `hedgerow cluster upgrade` there"
    );
    Err(AdminError::Refused(RefusalKind::NEEDS_UPGRADE, text))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_below_level_24_is_refused_with_the_advice_to_upgrade_it() {
        let mut list = [MirrorSummary::default()];
        let refusal = check_peer_level("far", &list).unwrap_err();
        let text = refusal.text();
        assert!(
            text.starts_with("peer far is below feature level 24"),
            "{text}"
        );
        // A mirror without a point has the field too, with no numbers.
        list[0].extensions.set(TAG_FOLLOWS_MEMBERS, Vec::new());
        assert!(check_peer_level("far", &list).is_ok());
    }
}
