//! The questions about pins and the fingerprint index.
//!
//! Invariant: each reads a bounded number of rows, and its answer fits one message.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, ContainerId, Knob};
use hedgerow_protocol::{
    DedupAnswer, DedupQuery, DomainId, Hook, Located, MANIFEST_PAGE_ITEMS, Manifest, OrphanUsage,
    ShardReply,
};

use super::rows::{self, HookRow, key_of_name};
use super::{check_count, references};
use crate::fields::{Put, after_prefix};
use crate::shard::moving::Own;
use crate::shard::query::lacking;
use crate::shard::rows::ContainerRow;
use crate::shard::{keys, tables};
use crate::state::{StateError, View};

/// Container rows read for one answer: a few milliseconds in which the replica applies nothing.
const ORPHAN_PAGE_ROWS: usize = 4096;
/// Manifests in one answer, however short they are.
const MANIFEST_PAGE_ROWS: usize = 2048;
/// Successors that are read at once: the longest have 100 KiB together, the shortest 16 chunks.
const SUCCESSORS_AT_ONCE: usize = 16;

/// Answers `query`, whose containers are this shard's.
///
/// # Errors
/// [`StateError`].
pub fn answer(view: &dyn View, query: &DedupQuery) -> Result<ShardReply, StateError> {
    if let Err(refusal) = check_count(query.containers().len()) {
        return Ok(ShardReply::Refused(refusal));
    }
    Ok(ShardReply::Dedup(match query {
        DedupQuery::Hooks { domain, hooks } => {
            let blobs = hooks.iter().map(|hook| follow(view, *domain, *hook));
            DedupAnswer::Hooks(blobs.collect::<Result<_, _>>()?)
        }
        DedupQuery::Manifests {
            domain,
            blobs,
            following_chunks,
        } => DedupAnswer::Manifests(manifests(view, *domain, blobs, *following_chunks)?),
        DedupQuery::Locate(blobs) => DedupAnswer::Located(locate(view, blobs)?),
        DedupQuery::Pins(pins) => {
            let states = pins.iter().map(|pin| references::state(view, *pin));
            DedupAnswer::Pins(states.collect::<Result<_, _>>()?)
        }
        DedupQuery::Orphans { after } => orphans(view, *after)?,
    }))
}

fn follow(view: &dyn View, domain: DomainId, hook: Hook) -> Result<Option<BlobName>, StateError> {
    let value = view.get(&HookRow::key(domain, hook))?;
    let row = value.map(|value| HookRow::decode(&value)).transpose()?;
    Ok(row.filter(|row| row.hook == hook).map(|row| row.blob))
}

/// The manifests of one answer.
#[derive(Default)]
struct Page {
    manifests: BTreeMap<BlobName, Manifest>,
    /// What was read counts, also if it was read twice.
    rows: usize,
    items: usize,
}

impl Page {
    fn has_room(&self) -> bool {
        self.rows < Knob::ManifestPage.of(MANIFEST_PAGE_ROWS) && self.items < MANIFEST_PAGE_ITEMS
    }

    /// Returns the manifest's chunks.
    fn add(&mut self, name: BlobName, value: &[u8]) -> Result<usize, StateError> {
        let manifest = rows::manifest(value)?;
        let chunks = manifest.chunks.len();
        self.rows += 1;
        self.items += manifest.items();
        self.manifests.insert(name, manifest);
        Ok(chunks)
    }

    fn add_successors(
        &mut self,
        view: &dyn View,
        blob: BlobName,
        mut chunks: usize,
    ) -> Result<(), StateError> {
        let end = after_prefix(&Put::new(keys::MANIFEST).container(blob.container).done());
        let mut last = key_of_name(keys::MANIFEST, blob);
        while chunks > 0 && self.has_room() {
            let rows = view.scan(
                &after_prefix(&last),
                &end,
                Knob::ManifestPage.of(SUCCESSORS_AT_ONCE),
            )?;
            let is_last = rows.len() < Knob::ManifestPage.of(SUCCESSORS_AT_ONCE);
            for (key, value) in rows {
                if chunks > 0 && self.has_room() {
                    chunks = chunks.saturating_sub(self.add(keys::name_of_key(&key)?, &value)?);
                }
                last = key;
            }
            if is_last {
                break;
            }
        }
        Ok(())
    }
}

fn manifests(
    view: &dyn View,
    domain: DomainId,
    blobs: &[BlobName],
    following_chunks: u32,
) -> Result<Vec<(BlobName, Manifest)>, StateError> {
    let (mut page, mut asked) = (Page::default(), BTreeSet::new());
    for blob in blobs {
        let row = tables::container(view, blob.container)?;
        let is_in_domain = row.is_some_and(|row| row.sharing.domain == Some(domain));
        if is_in_domain
            && page.has_room()
            && asked.insert(*blob)
            && let Some(value) = view.get(&key_of_name(keys::MANIFEST, *blob))?
        {
            page.add(*blob, &value)?;
        }
    }
    for blob in asked {
        page.add_successors(view, blob, following_chunks as usize)?;
    }
    Ok(page.manifests.into_iter().collect())
}

/// Where `blobs` are; those that are not live are missing.
pub(super) fn locate(view: &dyn View, blobs: &[BlobName]) -> Result<Located, StateError> {
    let mut located = Located::default();
    let names: Vec<BlobName> = Vec::from_iter(BTreeSet::from_iter(blobs.iter().copied()));
    for names in names.chunk_by(|one, next| one.container == next.container) {
        let container = names[0].container;
        let placement = tables::container(view, container)?.and_then(|row| row.placement);
        let mut has_live = false;
        for name in names {
            let (Some(placement), Some(blob)) = (&placement, tables::blob(view, *name)?) else {
                located.missing.push(*name);
                continue;
            };
            has_live = true;
            let stores = lacking(placement, &blob);
            if !stores.is_empty() {
                located.incomplete.push((*name, stores));
            }
        }
        if let Some(placement) = placement.filter(|_| has_live) {
            located.placements.push((container, placement.view()));
        }
    }
    Ok(located)
}

fn orphans(view: &dyn View, after: Option<ContainerId>) -> Result<DedupAnswer, StateError> {
    let first = keys::kind(keys::CONTAINER);
    let end = after_prefix(&first);
    let from = after.map_or(first, |last| after_prefix(&keys::container(last)));
    let rows = view.scan(&from, &end, Knob::ContainersPage.of(ORPHAN_PAGE_ROWS))?;
    let (own, mut usage, mut last) = (Own::of(view)?, OrphanUsage::default(), None);
    for (key, value) in &rows {
        let (container, row) = (keys::container_of_key(key)?, ContainerRow::decode(value)?);
        last = Some(container);
        if row.sharing.is_orphan && own.has(container) {
            usage.plain_bytes += row.sharing.pinned_blocks * BLOCK_UNIT_BYTES;
            usage.stored_bytes += row.stored_bytes;
        }
    }
    let next = last.filter(|_| rows.len() == Knob::ContainersPage.of(ORPHAN_PAGE_ROWS));
    Ok(DedupAnswer::Orphans { usage, next })
}
