//! Repair of damaged copies: fetch a sound one from another member, or else salvage one from the damaged
//! ones, and write it in place.
//!
//! Invariants: a copy is replaced only by bytes whose every unit has its digest, and whose header
//! is that of the damaged copy where that can still be read; nothing is fetched for a name that its
//! shard does not call live; nothing is deleted but what its shard calls collected.
//! Does not: find damage (readers and the scrub do).

use std::sync::Arc;

use futures_util::future::{Either, select};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, Phase, StoreId, event};
use hedgerow_protocol::{
    CorruptBlob, DamageQuery, HBlockRefusal, LOG_INDEX, NameState, ShardRequest,
};

use crate::catch_up;
use crate::context::Context;
use crate::damaged_logs::DamagedLogs;
use crate::fetch::{Blob, Fetch, payload_bytes};
use crate::fragments::Rebuild;
use crate::local::LocalStore;
use crate::salvage::Salvage;

/// Repairs the copies of one store, one at a time, for as long as the task lives.
pub(crate) async fn run(context: Arc<Context>, local: Arc<LocalStore>, mut logs: DamagedLogs) {
    loop {
        let now = context.env.now();
        if let Some(name) = local.with_wounds(|repair_queue| repair_queue.next(now)) {
            repair(&context, &local, name).await;
            if name.container.index == LOG_INDEX {
                logs.update(&local).await;
            }
            continue;
        }
        let wounded = std::pin::pin!(local.wounded());
        match local.with_wounds(|repair_queue| repair_queue.wake_at()) {
            Some(wake_at) => match select(wounded, context.env.sleep_until(wake_at)).await {
                Either::Left(_) | Either::Right(_) => {}
            },
            None => wounded.await,
        }
    }
}

/// Settles one damaged copy, or leaves it listed for a later attempt.
async fn repair(context: &Context, local: &Arc<LocalStore>, name: BlobName) {
    let _phase = context.env.phase(Phase::Repair);
    let missing = match local.check(name).await {
        Ok(()) => {
            local.with_wounds(|repair_queue| repair_queue.settled(name));
            return;
        }
        Err(HBlockRefusal::Damaged) => false,
        Err(HBlockRefusal::Missing) if !local.with_member(|member| member.wants(name)) => {
            // Collected, or its container was retired here since: nothing is missing.
            local.with_wounds(|repair_queue| repair_queue.settled(name));
            return;
        }
        Err(HBlockRefusal::Missing) => true,
        Err(_) => return,
    };
    let states = context.name_states(local.id(), &[name]).await;
    match states.as_deref() {
        Some([NameState::Collected]) => {
            // The feed tells of it too; whichever comes first frees the space.
            let _later = local.delete(vec![name]).await;
            return;
        }
        Some([NameState::Live]) => {}
        Some([NameState::Pending]) if !missing => {}
        Some([NameState::Unknown]) if missing => {
            local.with_wounds(|repair_queue| repair_queue.settled(name));
            return;
        }
        Some([NameState::Unknown]) => {
            // No disk reads it, whatever was found before a recovery of the cluster.
            local.with_wounds(|repair_queue| repair_queue.found_source(name));
            return;
        }
        // Pending and missing: if it is committed it is wanted, and if not it is collected. Without
        // an answer nothing is known. Either way it stays listed.
        _ => return,
    }
    let blob = match find_intact(context, local, name).await {
        Ok(blob) => blob,
        Err(NoSource::Busy) => {
            local.with_wounds(|repair_queue| repair_queue.discount_attempt(name));
            return;
        }
        Err(NoSource::Corrupt(units)) => {
            if matches!(states.as_deref(), Some([NameState::Live])) {
                report_corrupt(context, local, CorruptBlob { name, units }).await;
            }
            event!(
                context.env,
                Debug,
                "hblock",
                "no sound copy of {name} found yet"
            );
            return;
        }
    };
    local.with_wounds(|repair_queue| repair_queue.found_source(name));
    replace(context, local, blob).await;
}

/// Writes `blob` in the place of its damaged copy.
async fn replace(context: &Context, local: &Arc<LocalStore>, blob: Blob) {
    let (name, blobs) = (blob.0.name, vec![blob]);
    if active(Mutant::RepairSettlesUnwritten) {
        local.with_wounds(|repair_queue| repair_queue.repaired(name));
        return;
    }
    let bytes = payload_bytes(&blobs);
    let stored = catch_up::store(context, local, blobs, false).await.pop();
    match stored.expect("one blob was stored").1 {
        Ok(true) => {
            local.with_wounds(|repair_queue| repair_queue.settled(name));
            let store = local.id();
            event!(
                context.env,
                Info,
                "hblock",
                "{store}: repaired {name}, {bytes} bytes"
            );
        }
        // Under way by another hand, or not wanted any more.
        Ok(false) => {}
        Err(refusal) => {
            event!(context.env, Warn, "hblock", "repair of {name}: {refusal}");
        }
    }
}

/// Why no intact copy or fragment was found.
enum NoSource {
    /// A source was too busy to answer.
    Busy,
    /// These units of the blob are intact at no member that answers. Empty if they are not known.
    Corrupt(Vec<u16>),
}

/// A store without a header of its own waits until another has salvaged its copy.
async fn find_intact(
    context: &Context,
    local: &LocalStore,
    name: BlobName,
) -> Result<Blob, NoSource> {
    let (mut blobs, mut is_busy) = fetch(context, local, name).await;
    if let Some(blob) = blobs.pop() {
        return Ok(blob);
    }
    let mut corrupt = Vec::new();
    if !is_busy
        && !active(Mutant::RepairNeedsWholeCopy)
        && let Ok(header) = local.store().read_header(name).await
    {
        let mut salvage = Salvage::new(context, local, &header, sources(local, name));
        match Box::pin(salvage.run()).await {
            Ok(blob) => return Ok(blob),
            Err(units) => corrupt = units,
        }
        is_busy = salvage.met_busy_source;
    }
    Err(match is_busy {
        true => NoSource::Busy,
        false => NoSource::Corrupt(corrupt),
    })
}

/// Lists `blob` for the cluster's health. If its corrupt units are dead, its shard has the rest relocated.
async fn report_corrupt(context: &Context, local: &LocalStore, blob: CorruptBlob) {
    let bytes = corrupt_bytes(local, &blob).await;
    local.with_wounds(|repair_queue| repair_queue.found_no_source(blob.clone(), bytes));
    let shards = &context.shards;
    if !blob.units.is_empty()
        && let Some(group) = shards.shard_of(blob.name.container)
    {
        let request = ShardRequest::Damage(Box::new(DamageQuery::Rewrite(blob)));
        let asked = shards.ask(group, request, context.config.shard_timeout);
        let _asked_again_at_the_next_attempt = asked.await;
    }
}

/// The plain bytes of the corrupt units; one block if the header cannot be read.
async fn corrupt_bytes(local: &LocalStore, blob: &CorruptBlob) -> u64 {
    let header = local.store().read_header(blob.name).await;
    let units = header
        .iter()
        .flat_map(|it| (0..=u16::MAX).zip(it.blob_units()));
    let corrupt = units.filter(|(number, _)| blob.covers(*number));
    let bytes: u64 = corrupt.map(|(_, unit)| u64::from(unit.logical_bytes)).sum();
    bytes.max(BLOCK_UNIT_BYTES)
}

/// A sound copy or fragment, if there is one, and whether a source was too busy to answer.
async fn fetch(context: &Context, local: &LocalStore, name: BlobName) -> (Vec<Blob>, bool) {
    let (own, sources) = (local.id(), sources(local, name));
    if name.container.scheme().is_none() {
        let mut fetch = Fetch::new(context, own, vec![name], sources, false);
        return (
            fetch.next().await.unwrap_or_default().blobs,
            fetch.met_busy_source(),
        );
    }
    match Rebuild::new(context, own, name.container, &sources).await {
        Some(mut rebuild) => (rebuild.round(&[name]).await.blobs, rebuild.met_busy_source),
        None => (Vec::new(), false),
    }
}

/// The members of the blob's container, as the shard last told.
fn sources(local: &LocalStore, name: BlobName) -> Vec<StoreId> {
    local.with_member(|member| {
        let record = member.record(name.container);
        record.map_or_else(Vec::new, |record| record.members.clone())
    })
}
