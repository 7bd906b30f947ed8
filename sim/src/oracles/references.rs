//! References are exact: nothing that they keep is freed early, and nothing leaks.
//!
//! At all times a reference has its pin. At rest every pin has its reference, every queue is empty,
//! every counter agrees with the rows, and no reference leaves its domain. That the stores then hold
//! exactly the blobs that some view names is what `blobs` and `copies` ask.
//!
//! Does not: demand that every hook leads to a live blob, since a delayed message may add one late;
//! judge while a voter may have forgotten what it said. Runs without deduplication ask nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use hedgerow_env::VirtualDiskId;
use hedgerow_pages::root::query;
use hedgerow_pages::shard::inspect::{self, Shared};
use hedgerow_protocol::{DiskRecord, DomainId, Pin, ROOT_GROUP, RootAnswer, RootQuery, ShardTable};

use super::census::{Census, leader, read_replica};
use super::new_disk::eventually;
use crate::failure::Failure;
use crate::view::ReadOnlyCluster;

const ORACLE: &str = "references";

/// What was seen so far.
#[derive(Debug, Default)]
pub(crate) struct References {
    is_on: AtomicBool,
    /// References whose pins the last look did not see.
    suspects: Mutex<BTreeSet<Pin>>,
}

impl References {
    /// Judges `seen`, which comes from replicas that may lag. A reference that lacks its pin at two
    /// looks is checked at the leaders.
    pub(crate) async fn look(
        &self,
        cluster: &ReadOnlyCluster,
        seen: &Shared,
    ) -> Result<(), Failure> {
        self.is_on
            .fetch_or(!seen.domains.is_empty(), Ordering::Relaxed);
        let now: BTreeSet<Pin> = unpinned(seen, seen).collect();
        let is_suspect = {
            let mut suspects = self.suspects.lock().expect("no panic under this lock");
            let is_suspect = !suspects.is_disjoint(&now);
            *suspects = now;
            is_suspect
        };
        match is_suspect {
            true => none_freed_early(cluster).await,
            false => Ok(()),
        }
    }

    /// Waits until pins and references are the same.
    pub(crate) async fn check(
        &self,
        cluster: &ReadOnlyCluster,
        disks: &[DiskRecord],
    ) -> Result<(), Failure> {
        let has_any = disks.iter().any(|disk| disk.policy.deduplication);
        if !(self.is_on.fetch_or(has_any, Ordering::Relaxed) || has_any) {
            return Ok(());
        }
        none_freed_early(cluster).await?;
        eventually(cluster.world(), ORACLE, async || {
            let census = Census::take(cluster).await?;
            let shards = Shards::read(cluster).await?;
            match shards.faults.first() {
                Some(fault) => Err(fault.clone()),
                None if shards.remember(cluster) => judge(&shards.shared, &census.domain_of),
                None => Ok(()),
            }
        })
        .await
    }
}

/// The references of `referring` that have no pin in `pinning`.
fn unpinned<'a>(referring: &'a Shared, pinning: &'a Shared) -> impl Iterator<Item = Pin> + 'a {
    let references = referring.references.keys().copied();
    references.filter(|pin| !pinning.pins.contains(pin))
}

/// Shards are read one after the other. A reference that is gone never returns, so one that is there
/// in the first and the third reading was there throughout the second.
async fn none_freed_early(cluster: &ReadOnlyCluster) -> Result<(), Failure> {
    let mut readings = Vec::new();
    for _ in 0..3 {
        let Ok(shards) = Shards::read(cluster).await else {
            return Ok(());
        };
        readings.push(shards);
    }
    let (first, second, third) = (&readings[0], &readings[1], &readings[2]);
    if first.table.epoch != third.table.epoch || !third.remember(cluster) {
        return Ok(());
    }
    let mut suspects = unpinned(&first.shared, &second.shared);
    match suspects.find(|pin| third.shared.references.contains_key(pin)) {
        Some(Pin { blob, by }) => {
            let text = format!(
                "{by} refers to the deduplicated blob {blob} without pinning it, so the blob may \
                 be freed while in use"
            );
            Err(Failure::correctness(ORACLE, text))
        }
        None => Ok(()),
    }
}

/// What is wrong with all shards together, at rest.
fn judge(shared: &Shared, domain_of: &BTreeMap<VirtualDiskId, DomainId>) -> Result<(), String> {
    if let Some(Pin { blob, by }) = unpinned(shared, shared).next() {
        return Err(format!(
            "{by} refers to the deduplicated blob {blob} without pinning it, so the blob may be \
             freed while in use"
        ));
    }
    let mut pins = shared.pins.iter();
    if let Some(Pin { blob, by }) = pins.find(|pin| !shared.references.contains_key(pin)) {
        return Err(format!(
            "a pin is leaked: {by} pins blob {blob}, but no longer refers to it"
        ));
    }
    for Pin { blob, by } in &shared.pins {
        let (own, other) = (
            domain_of.get(&by.container.disk),
            shared.domains.get(&blob.container),
        );
        if own != other || own.is_none() {
            return Err(format!(
                "{by} of deduplication domain {own:?} refers to blob {blob} of domain {other:?}"
            ));
        }
    }
    if let Some(pin) = shared.unpins.first().or(shared.unconfirmed.first()) {
        return Err(format!(
            "{pin:?} is still queued to be confirmed or released"
        ));
    }
    match shared.queued.first() {
        Some(blob) => Err(format!(
            "the fingerprints of blob {blob} are still queued for the deduplication index"
        )),
        None => Ok(()),
    }
}

/// The state of every shard's confirmed leader.
struct Shards {
    table: ShardTable,
    shared: Shared,
    faults: Vec<String>,
}

impl Shards {
    /// Fails, with the reason, while a group has no leader or a shard is being split.
    async fn read(cluster: &ReadOnlyCluster) -> Result<Self, String> {
        let (_, root) = leader(cluster, ROOT_GROUP).await?;
        let table = read_replica(cluster, &*root, |view| {
            let split = query::answer(view, &RootQuery::Split).ok()?;
            (query::table(view).ok()).filter(|_| split == RootAnswer::Split(None))
        });
        let table = (table.await).ok_or("the root cannot be read, or a shard is being split")?;
        let (mut shared, mut faults) = (Shared::default(), Vec::new());
        for shard in table.distinct() {
            let (_, replica) = leader(cluster, shard.group).await?;
            let read = read_replica(cluster, &*replica, |view| {
                inspect::shared(view).ok().zip(inspect::audit(view).ok())
            });
            let (own, own_faults) = read
                .await
                .ok_or("the state of a shard's leader cannot be read")?;
            shared.add(own);
            faults.extend(own_faults);
        }
        Ok(Self {
            table,
            shared,
            faults,
        })
    }

    fn remember(&self, cluster: &ReadOnlyCluster) -> bool {
        let mut shards = self.table.shards.iter();
        shards.all(|shard| cluster.remembers(shard.group))
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{BlobName, ContainerId};

    use super::*;

    #[test]
    fn a_missing_pin_a_leaked_pin_and_a_reference_across_domains_are_found() {
        let name = |disk| BlobName {
            container: ContainerId {
                disk: VirtualDiskId(disk),
                ..ContainerId::default()
            },
            ..BlobName::default()
        };
        let (blob, by) = (name(1), name(2));
        let pin = Pin { blob, by };
        let exact = Shared {
            pins: [pin].into(),
            references: [(pin, 8)].into(),
            domains: [(blob.container, DomainId(1))].into(),
            ..Shared::default()
        };
        let verdict = |domain, change: &dyn Fn(&mut Shared)| {
            let mut shared = exact.clone();
            change(&mut shared);
            judge(&shared, &[(VirtualDiskId(2), DomainId(domain))].into())
        };
        verdict(1, &|_| {}).unwrap();
        verdict(2, &|_| {}).unwrap_err();
        verdict(1, &|shared| shared.pins.clear()).unwrap_err();
        verdict(1, &|shared| shared.references.clear()).unwrap_err();
        verdict(1, &|shared| shared.unconfirmed.extend([pin])).unwrap_err();
    }
}
