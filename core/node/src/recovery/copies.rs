//! Lists the blobs of a store for the coordinator of a recovery.

use std::collections::BTreeSet;

use hedgerow_disk::Store;
use hedgerow_env::{BlobName, ContainerId, DiskError, Knob, Sequence, WriterId};
use hedgerow_protocol::{RecoveryAnswer, StoredCopy, StoredFragment};

/// Containers or copies of one answer: each costs a look-up in the store's index.
const PAGE: usize = 1024;
/// Headers of one answer: with 256 ranges each, about 1 MiB.
const HEADERS_PAGE: usize = 64;

pub(super) async fn containers(
    store: &Store,
    mut after: Option<ContainerId>,
) -> Result<RecoveryAnswer, DiskError> {
    let last_of = |container| BlobName {
        container,
        writer: WriterId(u64::MAX),
        sequence: Sequence(u64::MAX),
    };
    let mut found = Vec::new();
    while found.len() < Knob::ContainersPage.of(PAGE)
        && let Some(name) = store.list(after.map(last_of), 1).await?.pop()
    {
        after = Some(name.container);
        found.push(name.container);
    }
    Ok(RecoveryAnswer::Containers(found))
}

pub(super) async fn copies(store: &Store, after: BlobName) -> Result<RecoveryAnswer, DiskError> {
    let mut names = store.list(Some(after), Knob::NamesPage.of(PAGE)).await?;
    names.retain(|name| name.container == after.container);
    let damaged = BTreeSet::from_iter(store.damaged_blobs());
    let (mut copies, mut fragments) = (Vec::new(), Vec::new());
    for name in names.iter().copied().filter(|name| !damaged.contains(name)) {
        let Some((header, dropped)) = store.header_and_dead_grains(name).await? else {
            continue;
        };
        match name.container.scheme() {
            Some(_) => fragments.extend(StoredFragment::of(&header)),
            None => copies.push(StoredCopy {
                name,
                dropped,
                has_ranges: !header.ranges().is_empty(),
            }),
        }
    }
    let next = names.pop();
    Ok(match after.container.scheme() {
        Some(_) => RecoveryAnswer::Fragments { fragments, next },
        None => RecoveryAnswer::Copies { copies, next },
    })
}

pub(super) async fn headers(
    store: &Store,
    names: &[BlobName],
) -> Result<RecoveryAnswer, DiskError> {
    let mut headers = Vec::new();
    for name in names {
        headers.extend(store.header_and_dead_grains(*name).await?.map(|it| it.0));
    }
    Ok(RecoveryAnswer::Headers(headers))
}

/// The index keeps the header of a copy whose data is damaged.
pub(super) async fn damaged(
    store: &Store,
    after: Option<BlobName>,
) -> Result<RecoveryAnswer, DiskError> {
    let mut headers = Vec::new();
    for name in BTreeSet::from_iter(store.damaged_blobs()) {
        if Some(name) > after && headers.len() < HEADERS_PAGE {
            headers.extend(store.header_and_dead_grains(name).await?.map(|it| it.0));
        }
    }
    Ok(RecoveryAnswer::Headers(headers))
}
