//! A versioned bucket keeps every acknowledged version once, until it is removed or reverted.
//!
//! Versions of shared keys are never removed. That is done to keys that one step has for itself.

use std::collections::BTreeMap;

use hedgerow_env::Random;
use hedgerow_protocol::{
    DeleteObject, LISTED_MAX, ListRange, ObjectError, ObjectRange, Precondition, Stamp,
    VersionChoice,
};

use super::bodies;
use super::calls::{SHARED, Session, name};
use crate::oracles::keys::ABSENT;
use crate::plan::streams::any;

/// The keys that one step has for itself begin with this.
pub(super) const OWN: &str = "own/";
/// With wide draws, one of so many stacks has up to `TALL_MAX` more versions.
const ONE_IS_TALL_OF: u64 = 4;
const TALL_MAX: u64 = 8;

/// Reads a version whole, and demands that it is the body `tag`.
async fn expect(session: &Session, key: &str, version: VersionChoice, tag: u64) -> Option<()> {
    let found = match session.open_version(key, version, ObjectRange::All).await {
        Err(
            ObjectError::NoSuchKey | ObjectError::NoSuchVersion | ObjectError::DeleteMarker { .. },
        ) => ABSENT,
        result => {
            let download = session.answer(("get", key, version), result)?;
            session.verify(download, ObjectRange::All).await?
        }
    };
    match found == tag {
        true => Some(()),
        false if session.may_be_reverted() => None,
        false => session.fail(&format!(
            "version {version:?} of {key} holds write {found} instead of write {tag}"
        )),
    }
}

pub(super) async fn read_any(session: &Session, random: &mut Random) -> Option<()> {
    let (key, stamp, tag) = any(random, session.known.versions.iter())?;
    expect(session, &name(key), VersionChoice::Exactly(stamp), tag).await?;
    session.done("get-version")
}

/// Stacks versions and delete markers on a new key, and removes them in any order.
pub(super) async fn stack(session: &Session, random: &mut Random) -> Option<()> {
    let key = format!("{OWN}{}", session.workload.number());
    let delete = async |version| {
        let request = DeleteObject {
            key: key.clone(),
            version,
            ..DeleteObject::default()
        };
        session.answer(
            ("delete", &key, version),
            session.delete_object(request).await,
        )
    };
    let mut stack: Vec<(Stamp, u64)> = Vec::new();
    let is_tall = session.has_wide_draws() && random.chance(1, ONE_IS_TALL_OF);
    for _ in 0..2
        + random.below(2)
        + if is_tall {
            1 + random.below(TALL_MAX)
        } else {
            0
        }
    {
        if random.chance(1, 4) {
            let Some(marker) = delete(VersionChoice::Current).await?.marker else {
                return session.fail(&format!(
                    "deleting the versioned key {key} left no delete marker"
                ));
            };
            stack.push((marker.stamp, ABSENT));
        } else {
            let (tag, staged) = session.stage(bodies::small_size(random)).await?;
            let put = session.put_object(
                &key,
                (tag, staged),
                bodies::attributes(tag),
                Precondition::default(),
            );
            stack.push((session.answer(("put", &key, tag), put.await)?.stamp, tag));
        }
    }
    if is_tall {
        list_stack(session, &key, &stack, [1, 2, 3][random.index(3)]).await?;
    }
    while !stack.is_empty() {
        let (stamp, _) = stack.remove(random.index(stack.len()));
        delete(VersionChoice::Exactly(stamp)).await?;
        let newest = stack.last().map_or(ABSENT, |(_, tag)| *tag);
        expect(session, &key, VersionChoice::Current, newest).await?;
    }
    session.done("remove-versions")
}

/// Lists the versions of `key` in pages. They are those of `stack`, from its top.
async fn list_stack(
    session: &Session,
    key: &str,
    stack: &[(Stamp, u64)],
    limit: u32,
) -> Option<()> {
    let mut found: Vec<(Stamp, u64)> = Vec::new();
    for _ in 0..=stack.len() {
        let last = found
            .last()
            .map(|(stamp, _)| VersionChoice::Exactly(*stamp));
        let listing = session.bucket.versions(ListRange {
            prefix: key.into(),
            after: last.map(|_| key.into()).unwrap_or_default(),
            after_version: last,
            limit,
            ..ListRange::default()
        });
        let page = session.answer(("list versions", key, last), listing.await)?;
        // Longer keys with this prefix follow.
        for head in page.entries.iter().filter(|head| head.key == key) {
            found.push(match head.is_delete_marker {
                true => (head.stamp, ABSENT),
                false => (head.stamp, session.identify(head)?),
            });
        }
        if !page.is_truncated || page.entries.iter().any(|head| head.key != key) {
            break;
        }
    }
    found.reverse();
    match found == stack {
        true => session.done("many-versions"),
        false if session.may_be_reverted() => None,
        false => session.fail(&format!(
            "{key} lists the versions {found:?}, and not {stack:?}"
        )),
    }
}

/// Lists the versions of the shared keys: none is missing or undone, and no write has made two.
pub(super) async fn list(session: &Session) -> Option<()> {
    let listing = session.bucket.versions(ListRange {
        prefix: SHARED.into(),
        limit: LISTED_MAX,
        ..ListRange::default()
    });
    let page = session.answer("list versions", listing.await)?;
    assert!(!page.is_truncated, "a run writes fewer versions");
    let mut stamps = BTreeMap::new();
    for head in page.entries.iter().filter(|head| !head.is_delete_marker) {
        if stamps.insert(session.identify(head)?, head.stamp).is_some() {
            return session.fail(&format!("one PUT created two versions: {head:?}"));
        }
    }
    let mut undone = session.known.undone.iter();
    if let Some(kept) = undone.find(|(.., tag)| stamps.contains_key(tag)) {
        return session.fail(&format!(
            "version {kept:?} is still listed after a revert undid it"
        ));
    }
    let mut versions = session.known.versions.iter();
    match versions.find(|(_, stamp, tag)| stamps.get(tag) != Some(stamp)) {
        Some(lost) => session.fail(&format!("the acknowledged version {lost:?} is not listed")),
        None => session.done("list-versions"),
    }
}
