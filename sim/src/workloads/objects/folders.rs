//! A client writes many keys of a versioned bucket at once, and lists them with a delimiter.
//!
//! Oracle `objects`: the pages have each object and each common prefix once and in order, and no
//! folder whose only key was deleted.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use hedgerow_env::Random;
use hedgerow_protocol::{DeleteObject, ListRange, Precondition};

use super::bodies;
use super::calls::Session;
use super::versions::OWN;

/// Below the step's own prefix. Some sort between a folder's name and its keys.
const NAMES: [&str; 12] = [
    "a", "a-b", "a/1", "a/2", "a/c/1", "a0", "b/1", "c/1", "c/2", "c/3", "d", "e/f/1",
];

pub(super) async fn step(session: &Session, random: &mut Random) -> Option<()> {
    let prefix = format!("{OWN}{}/", session.workload.number());
    let mut names = NAMES.to_vec();
    names.retain(|name| *name == NAMES[0] || random.chance(2, 3));
    let mut puts = Vec::new();
    for name in &names {
        puts.push(put(
            session,
            format!("{prefix}{name}"),
            8 + random.below(6_000),
        ));
    }
    join_all(puts).await.into_iter().collect::<Option<()>>()?;
    let key = format!("{prefix}{}", names.remove(random.index(names.len())));
    let deleting = session.delete_object(DeleteObject {
        key: key.clone(),
        ..DeleteObject::default()
    });
    session.answer(("delete", key), deleting.await)?;
    let entry = |name: &&str| {
        let end = name.find('/').map_or(name.len(), |slash| slash + 1);
        format!("{prefix}{}", &name[..end])
    };
    let expected = Vec::from_iter(BTreeSet::from_iter(names.iter().map(entry)));
    let found = list(session, &prefix, [1, 2, 3, 1000][random.index(4)]).await?;
    match found == expected {
        true => session.done("list-folders"),
        false if session.may_be_reverted() => None,
        false => session.fail(&format!("{prefix} lists {found:?}, and not {expected:?}")),
    }
}

async fn put(session: &Session, key: String, size: u64) -> Option<()> {
    let (tag, staged) = session.stage(size).await?;
    let attributes = bodies::attributes(tag);
    let put = session.put_object(&key, (tag, staged), attributes, Precondition::default());
    session.answer(("put", &key, tag), put.await).map(drop)
}

/// The keys and common prefixes of all pages.
async fn list(session: &Session, prefix: &str, limit: u32) -> Option<Vec<String>> {
    let mut found: Vec<String> = Vec::new();
    for _ in 0..=NAMES.len() {
        let listing = session.bucket.list(ListRange {
            prefix: prefix.into(),
            delimiter: "/".into(),
            after: found.last().cloned().unwrap_or_default(),
            limit,
            ..ListRange::default()
        });
        let page = session.answer(("list", prefix), listing.await)?;
        let mut names = page.prefixes;
        for head in page.entries {
            session.identify(&head)?;
            names.push(head.key);
        }
        names.sort();
        found.extend(names);
        if !page.is_truncated {
            break;
        }
    }
    Some(found)
}
