//! Lists the data that has no copy, and marks it as lost when the operator accepts that.
//!
//! Invariants: only what failed drives, removed stores and the named nodes hold is marked, never what another
//! node does that is down; a request works for a bounded time, and returns a cursor.
//! Does not: mark corrupt data (`corruption` does).

mod corruption;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{
    BLOCK_UNIT_BYTES, BlobName, ContainerId, ContainerIndex, Env, GroupId, StoreId,
};
use hedgerow_net::{GroupClient, GroupName, Rpc};
use hedgerow_protocol::{
    ClusterView, CorruptBlob, DamageAnswer, DamageCursor, DamageQuery, DamageReply, DamageRequest,
    DamagedBytes, DamagedExtent, ExtentDamage, LOG_INDEX, Liveness, MarkLost, NAMES_MAX,
    PARTITIONS_MAX, Pin, ReadSource, RowAnswer, RowRead, RowScan, SCAN_ROWS_MAX, ShardCommand,
    ShardOutcome, ShardReply, ShardRequest,
};

use crate::admin::cluster::{ClusterClient, GROUP_TIMEOUT, naming};
use crate::admin::holders::Holders;
use crate::admin::lookup::Lookup;
use crate::admin::survey::{Surveyor, stores};
use crate::control::{AdminError, unexpected_answer};

/// No page begins later than this, so that the answer comes before the client gives up.
const PATIENCE: Duration = Duration::from_secs(3);
/// An answer ends with the page that brings it to so many ranges.
const RANGES_MAX: usize = 1 << 16;

/// Lists lost and corrupt data, and gives it up.
pub(super) struct Damage {
    env: Env,
    rpc: Rpc,
    groups: GroupClient,
    cluster: Arc<ClusterClient>,
    lookup: Arc<Lookup>,
    holders: Arc<Holders>,
    surveyor: Arc<Surveyor>,
}

/// What a listing has beside the ranges that are marked as lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sought {
    All,
    /// Only units that repairs have found intact in no copy.
    Corrupt,
}

/// The stores whose data is given up: removed ones, those of failed drives, and those of `nodes`.
fn gone_stores(view: &ClusterView, nodes: &[String]) -> Result<Vec<StoreId>, AdminError> {
    // A store's liveness is also `Failed` while its node has only been off for some minutes.
    let has_failed = |store| (view.state.store(store)).is_some_and(|it| it.failure.is_some());
    let mut gone = stores(view, has_failed);
    for node in nodes {
        let record = naming::member(view, node)?;
        if view.liveness_of(record) == Liveness::Up {
            let text = format!("{} is up, so nothing of it is lost: drain it", record.name);
            return Err(AdminError::invalid(text));
        }
        gone.extend(record.stores.iter().map(|store| store.store));
    }
    Ok(gone)
}

/// Asks for the extents without a live copy, and for those in the `corrupt` units.
fn extents_query(
    source: &ReadSource,
    down: &[StoreId],
    corrupt: &[CorruptBlob],
    from: (ContainerIndex, u32),
) -> DamageQuery {
    let (family, chain, down) = (source.disk.family, source.chain.clone(), down.to_vec());
    match corrupt {
        [] => DamageQuery::Extents {
            family,
            chain,
            down,
            from,
        },
        _ => DamageQuery::ExtentsWithCorrupt {
            family,
            chain,
            down,
            from,
            corrupt: corrupt.to_vec(),
        },
    }
}

impl Damage {
    pub(super) fn new(
        cluster: &Arc<ClusterClient>,
        lookup: &Arc<Lookup>,
        holders: &Arc<Holders>,
        surveyor: &Arc<Surveyor>,
    ) -> Arc<Self> {
        Arc::new(Self {
            env: cluster.env().clone(),
            rpc: cluster.rpc().clone(),
            groups: cluster.groups().clone(),
            cluster: Arc::clone(cluster),
            lookup: Arc::clone(lookup),
            holders: Arc::clone(holders),
            surveyor: Arc::clone(surveyor),
        })
    }

    pub(super) async fn answer_damage(
        &self,
        request: DamageRequest,
    ) -> Result<DamageReply, AdminError> {
        match request {
            DamageRequest::Ranges { source, cursor } => {
                self.damaged_ranges(&source, cursor, Sought::All).await
            }
            DamageRequest::CorruptRanges { source, cursor } => {
                self.damaged_ranges(&source, cursor, Sought::Corrupt).await
            }
            DamageRequest::Rows {
                source,
                partition,
                from,
            } => self.rows_of(&source, partition, from).await,
            DamageRequest::Accept { nodes, cursor } => self.accept(&nodes, cursor).await,
            DamageRequest::AcceptCorrupt { nodes, after } => {
                Box::pin(self.accept_corrupt(&nodes, after)).await
            }
            DamageRequest::Dismiss { disk } => self.dismiss_missing_writes(&disk).await,
        }
    }

    /// The shards from `first` on, in the order of their numbers. A split adds a higher one.
    async fn shards_from(&self, first: GroupId) -> Result<Vec<GroupId>, AdminError> {
        let (table, split) = self.cluster.table_and_split().await?;
        if split.is_some() {
            return Err(AdminError::TryAgain("a shard is being split".into()));
        }
        let groups = BTreeSet::from_iter(table.shards.iter().map(|shard| shard.group));
        Ok(groups.range(first..).copied().collect())
    }

    async fn ask_damage(
        &self,
        group: GroupId,
        query: DamageQuery,
    ) -> Result<DamageAnswer, AdminError> {
        let request = ShardRequest::Damage(Box::new(query));
        match self.groups.shard(group, request, GROUP_TIMEOUT).await? {
            ShardReply::Damage(answer) => Ok(answer),
            ShardReply::Refused(refusal) => Err(AdminError::TryAgain(refusal.to_string())),
            _ => Err(unexpected_answer()),
        }
    }

    async fn damaged_ranges(
        &self,
        name: &str,
        cursor: DamageCursor,
        sought: Sought,
    ) -> Result<DamageReply, AdminError> {
        let source = self.lookup.source_called(name).await?;
        let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
        let surveyed = self.surveyor.conditions(&view).await;
        let (disk, mut corrupt) = (&source.disk, surveyed.corrupt_blobs());
        corrupt.retain(|it| disk.policy.deduplication || it.name.container.family == disk.family);
        if sought == Sought::Corrupt && corrupt.is_empty() {
            let (ranges, cursor) = (Vec::new(), None);
            return Ok(DamageReply::Ranges { ranges, cursor });
        }
        let began = self.env.now();
        let mut down = stores(&view, |store| view.store_liveness(store) != Liveness::Up);
        down.retain(|_| sought == Sought::All);
        let (mut ranges, mut next) = (Vec::new(), Some(cursor.position));
        let is_live = source
            .chain
            .first()
            .is_some_and(|it| it.watermark.is_none());
        if cursor == DamageCursor::default()
            && sought == Sought::All
            && is_live
            && surveyed.unrecovered().contains(&disk.disk)
            && self.awaits_replay(disk).await?
        {
            // Nothing is served before the log is replayed.
            ranges.push(DamagedBytes {
                offset: 0,
                length: disk.size_bytes,
                is_lost: false,
            });
        }
        for group in self.shards_from(cursor.group).await? {
            let mut position = next.take().or(Some((ContainerIndex(0), 0)));
            while let Some(from) = position {
                if self.env.now().since(began) >= PATIENCE || ranges.len() >= RANGES_MAX {
                    let cursor = Some(DamageCursor {
                        group,
                        position: from,
                        key: Vec::new(),
                    });
                    return Ok(DamageReply::Ranges { ranges, cursor });
                }
                let query = extents_query(&source, &down, &corrupt, from);
                let DamageAnswer::Extents { extents, next } = self.ask_damage(group, query).await?
                else {
                    return Err(unexpected_answer());
                };
                ranges.extend(self.ranges_of(&source, &extents, &down).await?);
                position = next;
            }
        }
        let cursor = None;
        Ok(DamageReply::Ranges { ranges, cursor })
    }

    /// The first ranges of `source` that are marked as lost. It costs one question to each shard if there are none.
    pub(super) async fn lost_in(
        &self,
        source: &ReadSource,
    ) -> Result<Vec<DamagedBytes>, AdminError> {
        let mut ranges = Vec::new();
        for group in self.groups.directory().shards() {
            let mut position = Some((ContainerIndex(0), 0));
            while let Some(from) = position.filter(|_| ranges.len() < RANGES_MAX) {
                let query = extents_query(source, &[], &[], from);
                let DamageAnswer::Extents { extents, next } = self.ask_damage(group, query).await?
                else {
                    return Err(unexpected_answer());
                };
                ranges.extend(self.ranges_of(source, &extents, &[]).await?);
                position = next;
            }
        }
        ranges.retain(|range| range.is_lost);
        Ok(ranges)
    }

    /// Leaves out the references whose blobs have a copy, by the word of those blobs' shards.
    async fn ranges_of(
        &self,
        source: &ReadSource,
        extents: &[DamagedExtent],
        down: &[StoreId],
    ) -> Result<Vec<DamagedBytes>, AdminError> {
        let mut by_shard = BTreeMap::<GroupId, BTreeSet<BlobName>>::new();
        for extent in extents {
            if let ExtentDamage::Elsewhere(blob) = extent.damage {
                (by_shard
                    .entry(self.cluster.shard_for(blob.container)?)
                    .or_default())
                .insert(blob);
            }
        }
        let mut unavailable = BTreeSet::new();
        for (group, blobs) in by_shard {
            for blobs in Vec::from_iter(blobs).chunks(NAMES_MAX) {
                let (blobs, down) = (blobs.to_vec(), down.to_vec());
                match self
                    .ask_damage(group, DamageQuery::Among { blobs, down })
                    .await?
                {
                    DamageAnswer::Among(found) => unavailable.extend(found),
                    _ => return Err(unexpected_answer()),
                }
            }
        }
        let damaged = extents.iter().filter(|extent| match extent.damage {
            ExtentDamage::Elsewhere(blob) => unavailable.contains(&blob),
            ExtentDamage::Lost | ExtentDamage::Unavailable => true,
        });
        let mut ranges = Vec::from_iter(damaged.map(|extent| {
            let (offset, length) = match extent.index {
                // Nothing is served before the log is replayed.
                LOG_INDEX => (0, source.disk.size_bytes),
                index => (
                    u64::from(index.0) * source.disk.container_bytes
                        + u64::from(extent.first_block) * BLOCK_UNIT_BYTES,
                    u64::from(extent.blocks) * BLOCK_UNIT_BYTES,
                ),
            };
            DamagedBytes {
                offset,
                length,
                is_lost: extent.damage == ExtentDamage::Lost,
            }
        }));
        DamagedBytes::coalesce(&mut ranges);
        Ok(ranges)
    }

    async fn rows_of(
        &self,
        name: &str,
        partition: u32,
        from: Bytes,
    ) -> Result<DamageReply, AdminError> {
        if partition >= PARTITIONS_MAX {
            return Err(AdminError::invalid(format!(
                "there is no partition {partition}"
            )));
        }
        let source = self.lookup.source_called(name).await?;
        let scan = RowRead::Scan(RowScan {
            from,
            limit: SCAN_ROWS_MAX,
            ..RowScan::default()
        });
        let RowAnswer::Page(page) = self.holders.ask_partition(&source, partition, scan).await?
        else {
            return Err(unexpected_answer());
        };
        let options = self.lookup.entry(source.disk.disk).await?.options;
        let page = self
            .holders
            .opened((&source.disk, options.is_share()), page)
            .await?;
        let partitions = options.bucket().map(|shape| shape.partitions);
        Ok(DamageReply::Rows { page, partitions })
    }

    /// Finishes the containers of one page of a shard, or as many of them as there is time for.
    async fn accept(
        &self,
        nodes: &[String],
        mut cursor: DamageCursor,
    ) -> Result<DamageReply, AdminError> {
        let (view, began) = (
            self.groups.cluster_view(GROUP_TIMEOUT).await?,
            self.env.now(),
        );
        let gone = gone_stores(&view, nodes)?;
        let shards = self.shards_from(cursor.group).await?;
        let Some(group) = shards.first().copied() else {
            return Ok(DamageReply::Accepted(None));
        };
        let (down, from) = (gone.clone(), cursor.key.clone());
        let found = self
            .ask_damage(group, DamageQuery::Containers { down, from })
            .await?;
        let DamageAnswer::Containers {
            containers,
            pins,
            next,
        } = found
        else {
            return Err(unexpected_answer());
        };
        let mut work = BTreeMap::<ContainerId, Vec<Pin>>::new();
        work.extend(containers.into_iter().map(|it| (it, Vec::new())));
        for pin in pins {
            work.entry(pin.by.container).or_default().push(pin);
        }
        cursor.group = group;
        for (container, pins) in work {
            // What is marked is no longer listed, so the same page has only the rest.
            if self.env.now().since(began) >= PATIENCE {
                return Ok(DamageReply::Accepted(Some(cursor)));
            }
            let step = |from| {
                let (gone, pins) = (gone.clone(), pins.clone());
                ShardCommand::MarkLost(Box::new(MarkLost {
                    container,
                    gone,
                    pins,
                    from,
                }))
            };
            self.mark(container, step).await?;
        }
        Ok(DamageReply::Accepted(match next {
            Some(key) => Some(DamageCursor { key, ..cursor }),
            None => shards.get(1).map(|group| DamageCursor {
                group: *group,
                ..DamageCursor::default()
            }),
        }))
    }

    /// Proposes the `step` for each cursor, until all rows at the index of `container` are looked at.
    async fn mark(
        &self,
        container: ContainerId,
        step: impl Fn(Vec<u8>) -> ShardCommand,
    ) -> Result<(), AdminError> {
        let mut cursor = Some(Vec::new());
        while let Some(from) = cursor {
            let (group, request) = (
                self.cluster.shard_for(container)?,
                ShardRequest::Propose(vec![step(from)]),
            );
            let ShardReply::Outcomes(outcomes) =
                self.groups.shard(group, request, GROUP_TIMEOUT).await?
            else {
                return Err(AdminError::TryAgain(format!(
                    "{} is not ready for it",
                    GroupName(group)
                )));
            };
            cursor = match outcomes.into_iter().next() {
                Some(ShardOutcome::MarkedLost(next)) => next,
                other => {
                    return Err(AdminError::TryAgain(format!(
                        "{}: {other:?}",
                        GroupName(group)
                    )));
                }
            };
        }
        Ok(())
    }
}
