//! Sealing a store against a writer, for the recovery of its staged writes.
//!
//! Invariants: blobs are listed only after the writer's generation is refused durably and its appends
//! in flight have ended, so the list has every blob that this store has acknowledged or ever will; a
//! store that may have lost such blobs without knowing their names says so.
//! Does not: verify payloads. Whoever recovers a blob fetches it.

use std::collections::BTreeSet;

use hedgerow_env::{BlobName, Generation, GroupId, Knob, Sequence};
use hedgerow_protocol::{HBlockRefusal, SEAL_PAGE_BLOBS, Seal, SealPage};

use crate::local::LocalStore;
use crate::ports::StoreFault;

/// Seals `local`, and lists one page. `group` is the shard of the container.
pub(crate) async fn seal(
    local: &LocalStore,
    group: Option<GroupId>,
    seal: Seal,
) -> Result<SealPage, HBlockRefusal> {
    let name = |sequence| BlobName {
        container: seal.container,
        writer: seal.writer,
        sequence,
    };
    let wanted = name(seal.from)..=name(Sequence(u64::MAX));
    let above = Generation(seal.generation.0.saturating_add(1));
    let (version, pending) = local.with_member(|member| {
        let version = member.seal(seal.container, seal.writer, above)?;
        Ok((version, member.pending_within(wanted.clone())))
    })?;
    local.make_durable(seal.container, version).await?;
    for name in pending {
        local.await_pending(name).await;
    }
    // Before the store's own names: a copy that is repaired meanwhile is then in one of the lists.
    let mut names: BTreeSet<_> = local
        .with_wounds(|queue| queue.names())
        .into_iter()
        .collect();
    let before = name(Sequence(seal.from.0.saturating_sub(1)));
    let listed = local
        .store()
        .list(Some(before), Knob::SealPage.of(SEAL_PAGE_BLOBS) + 1)
        .await;
    names.extend(listed.map_err(|fault| local.refusal(fault))?);
    let mut names = names.range(wanted).copied();
    let mut page = SealPage {
        is_unsure: local.doubt.covers(group, seal.opened_at),
        ..SealPage::default()
    };
    for name in names.by_ref().take(Knob::SealPage.of(SEAL_PAGE_BLOBS)) {
        match local.store().read_header(name).await {
            Ok(header) if !local.is_wounded(name) => page.held.push(header),
            Ok(_) | Err(StoreFault::Damaged | StoreFault::Missing) => {
                page.damaged.push(name.sequence);
            }
            Err(fault) => return Err(local.refusal(fault)),
        }
    }
    page.next = names.next().map(|name| name.sequence);
    Ok(page)
}
