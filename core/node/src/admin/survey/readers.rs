//! Which deduplicated disks read data that is corrupt, or has no live copy. The shards' reports say
//! only that a disk refers to some data of its domain, so this asks for the pins.
//!
//! Invariants: where the pins are not known in time, every disk that may share the data counts as
//! its reader; a shard is asked only about unreadable data that may be shared, or marked as lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::{BlobName, GroupId, StoreId, VirtualDiskId};
use hedgerow_protocol::{
    ClusterView, CorruptBlob, DamageAnswer, DamageQuery, DiskReplication, LEVEL_SAFE_DEFAULTS,
    LOG_INDEX, Liveness, NAMES_MAX, ReplicationReport, ShardReply, ShardRequest, UnrepairableBlobs,
};

use super::Surveyor;
use super::conditions::ConditionSurvey;

/// For all questions about one kind of damage. A status must stay within its client's time-out.
const PINS_TIMEOUT: Duration = Duration::from_secs(2);

type Readers = BTreeMap<BlobName, Vec<VirtualDiskId>>;

/// The removed stores, and those of the others that `counts` takes.
pub(in crate::admin) fn stores(
    view: &ClusterView,
    counts: impl Fn(StoreId) -> bool,
) -> Vec<StoreId> {
    let listed = view.topology.nodes.iter().flat_map(|node| &node.stores);
    let known = (listed.map(|it| it.store)).chain(view.state.stores.iter().map(|it| it.store));
    let removed = view.state.removed.iter().flat_map(|it| it.stores.clone());
    let found = known.filter(|store| counts(*store));
    Vec::from_iter(BTreeSet::from_iter(found.chain(removed)))
}

fn add_corrupt_bytes(report: &mut ReplicationReport, disk: VirtualDiskId, bytes: u64) {
    let found = report.disks.binary_search_by_key(&disk, |it| it.disk);
    let position = found.unwrap_or_else(|position| {
        let new = DiskReplication {
            disk,
            ..DiskReplication::default()
        };
        report.disks.insert(position, new);
        position
    });
    report.disks[position].unavailable_bytes += bytes;
    report.disks[position].add_corrupt_bytes(bytes);
}

impl Surveyor {
    /// Counts the corrupt data that nodes report for the disks that read it.
    pub(in crate::admin) async fn add_corruption(
        &self,
        view: &ClusterView,
        conditions: &ConditionSurvey,
        report: &mut ReplicationReport,
    ) {
        let mut unsure = conditions.corrupt_blobs();
        unsure.retain(|blob| {
            let container = blob.name.container;
            let owner = report.disk(container.disk.home());
            // Stores report a unit for a while after it was marked as lost.
            let may_be_given_up = owner.lost_bytes() > 0 && container.index != LOG_INDEX;
            (owner.lent_to().is_some() || may_be_given_up)
                && view.state.feature_level >= LEVEL_SAFE_DEFAULTS
        });
        let mut readers = Readers::new();
        if !unsure.is_empty() {
            let asking = Box::pin(self.find_readers(unsure, &mut readers));
            let _what_is_found_in_time_counts = self.env.timeout(PINS_TIMEOUT, asking).await;
        }
        let mut others = Vec::new();
        for (name, bytes) in conditions.unrepairable.sizes() {
            match readers.get(name) {
                Some(disks) => (disks.iter()).for_each(|it| add_corrupt_bytes(report, *it, *bytes)),
                None => others.push((*name, *bytes)),
            }
        }
        UnrepairableBlobs::new(others).add_to(report);
    }

    async fn find_readers(&self, blobs: Vec<CorruptBlob>, readers: &mut Readers) {
        let mut by_shard = BTreeMap::<GroupId, Vec<CorruptBlob>>::new();
        for blob in blobs {
            if let Ok(group) = self.cluster.shard_for(blob.name.container) {
                by_shard.entry(group).or_default().push(blob);
            }
        }
        for (group, blobs) in by_shard {
            for blobs in blobs.chunks(NAMES_MAX) {
                let answer = self.ask_damage(group, DamageQuery::Readers(blobs.to_vec()));
                if let Some(DamageAnswer::Readers(found)) = answer.await {
                    let found = blobs.iter().zip(found);
                    readers.extend(found.filter_map(|(blob, disks)| Some((blob.name, disks?))));
                }
            }
        }
    }

    /// The disks that have pins on blobs without a live copy. `None` if they are not known, or if
    /// `report` also has shared data that is corrupt.
    pub(super) async fn borrowers(
        &self,
        view: &ClusterView,
        report: &ReplicationReport,
    ) -> Option<BTreeSet<VirtualDiskId>> {
        let lacks = |disk: &&DiskReplication| disk.shared().lent.unavailable_bytes > 0;
        let lenders = Vec::from_iter(report.disks.iter().filter(lacks));
        if lenders.is_empty() || lenders.iter().any(|disk| disk.corrupt_bytes() > 0) {
            return None;
        }
        let down = stores(view, |store| view.store_liveness(store) != Liveness::Up);
        let shards = self.groups.directory().shards();
        let asked = Vec::from_iter(shards.iter().map(|group| self.borrowers_in(*group, &down)));
        let found = self.env.timeout(PINS_TIMEOUT, join_all(asked)).await.ok()?;
        Some(
            Option::<Vec<_>>::from_iter(found)?
                .into_iter()
                .flatten()
                .collect(),
        )
    }

    async fn borrowers_in(
        &self,
        group: GroupId,
        down: &[StoreId],
    ) -> Option<BTreeSet<VirtualDiskId>> {
        let (mut disks, mut cursor) = (BTreeSet::new(), Some(Vec::new()));
        while let Some(from) = cursor {
            let down = down.to_vec();
            let answer = self.ask_damage(group, DamageQuery::Containers { down, from });
            let DamageAnswer::Containers { pins, next, .. } = answer.await? else {
                return None;
            };
            disks.extend(pins.iter().map(|pin| pin.by.container.disk.home()));
            cursor = next;
        }
        Some(disks)
    }

    async fn ask_damage(&self, group: GroupId, query: DamageQuery) -> Option<DamageAnswer> {
        let request = ShardRequest::Damage(Box::new(query));
        match self.groups.shard(group, request, PINS_TIMEOUT).await {
            Ok(ShardReply::Damage(answer)) => Some(answer),
            _ => None,
        }
    }
}
