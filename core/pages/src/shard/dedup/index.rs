//! The fingerprint index: INDEX, HOOKS and HOOKED.
//!
//! Invariants: a manifest exists exactly while its blob is live and marked as indexed; making and
//! removing it queue the same change for its hooks, and the removal replaces a queued addition.
//! Does not: keep a hook from being wrong. It only leads to a manifest, and a pin needs a live blob.

use hedgerow_env::BlobName;
use hedgerow_protocol::{DomainId, HookChange, IndexBlob, encode};

use super::rows::{self, HookRow, Indexed, QueuedHooks, key_of_name};
use crate::shard::apply::{Apply, Stop};
use crate::shard::attempt::malformed;
use crate::shard::grains::GrainCounts;
use crate::shard::{keys, tables};
use crate::state::StateError;

/// INDEX.
pub(super) fn add(apply: &mut Apply<'_>, blobs: &[IndexBlob]) -> Result<(), Stop> {
    if let Some(bad) = blobs.iter().find(|one| !one.manifest.is_valid()) {
        let reason = format!("the manifest of {} does not describe a blob", bad.blob);
        return Err(malformed(reason).into());
    }
    for one in blobs {
        add_one(apply, one)?;
    }
    Ok(())
}

fn add_one(apply: &mut Apply<'_>, one: &IndexBlob) -> Result<(), StateError> {
    let name = one.blob;
    let blob = tables::blob(apply.view(), name)?.filter(|blob| blob.indexed.is_none());
    let (Some(mut blob), Some(mut row)) = (blob, apply.container(name.container)?) else {
        return Ok(());
    };
    match row.sharing.domain.replace(one.domain) {
        None => apply.set_container(name.container, Some(row)),
        Some(domain) if domain == one.domain => {}
        Some(_) => return Ok(()),
    }
    let kept_blocks = blob
        .grains
        .as_ref()
        .map_or(u32::MAX, GrainCounts::kept_blocks);
    blob.indexed = Some(Indexed {
        plain_blocks: one.manifest.plain_blocks().min(kept_blocks),
        pins: 0,
    });
    apply.put(&keys::blob(name), &blob.encode())?;
    apply.put(&key_of_name(keys::MANIFEST, name), &encode(&one.manifest))?;
    let queued = QueuedHooks {
        is_live: true,
        domain: one.domain,
        hooks: one.manifest.hooks(),
    };
    apply.put(&key_of_name(keys::HOOK_QUEUE, name), &queued.encode())
}

/// Removes the manifest of a blob that was freed, in a container of `domain`.
pub(in crate::shard) fn remove(
    apply: &mut Apply<'_>,
    name: BlobName,
    domain: Option<DomainId>,
) -> Result<(), StateError> {
    let key = key_of_name(keys::MANIFEST, name);
    let (Some(value), Some(domain)) = (apply.view().get(&key)?, domain) else {
        let what = format!("{name} is indexed, and has no manifest or no domain");
        return Err(StateError::Damaged(what));
    };
    apply.delete(&key)?;
    let queued = QueuedHooks {
        is_live: false,
        domain,
        hooks: rows::manifest(&value)?.hooks(),
    };
    apply.put(&key_of_name(keys::HOOK_QUEUE, name), &queued.encode())
}

/// HOOKS.
pub(super) fn change_hooks(
    apply: &mut Apply<'_>,
    changes: &[HookChange],
) -> Result<(), StateError> {
    for change in changes {
        let (hook, blob) = (change.hook, change.blob);
        let key = HookRow::key(change.domain, hook);
        let value = HookRow { hook, blob }.encode();
        if change.is_live {
            apply.put(&key, &value)?;
        } else if apply.view().get(&key)? == Some(value) {
            apply.delete(&key)?;
        }
    }
    Ok(())
}

/// HOOKED.
pub(super) fn dequeue(apply: &mut Apply<'_>, blobs: &[(BlobName, bool)]) -> Result<(), StateError> {
    for (blob, is_live) in blobs {
        let key = key_of_name(keys::HOOK_QUEUE, *blob);
        if let Some(value) = apply.view().get(&key)?
            && QueuedHooks::decode(&value)?.is_live == *is_live
        {
            apply.delete(&key)?;
        }
    }
    Ok(())
}
