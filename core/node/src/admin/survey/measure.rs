//! Measures a disk's space by asking for that of each of its containers and its ancestors'.
//!
//! Invariant: a figure comes from every container or is not given. It is not of one instant while
//! the disk is written.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hedgerow_env::{ContainerIndex, LayerId, StoreId, TenantId, VirtualDiskId, WriterId};
use hedgerow_protocol::{
    DiskRecord, HistoryAnswer, HistoryQuery, LayerView, ReadSource, Retention, SNAPSHOT_PAGE_MAX,
    SpaceReport,
};

use super::Surveyor;
use super::history::{CONTAINERS_AT_ONCE, container_of, unexpected_shard_answer};
use super::space::{KeptSnapshot, Tally};
use crate::admin::lookup::no_such_disk;
use crate::control::AdminError;

/// With the other requests of a list, this stays below the client's time-out of 20 s.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(10);
const LOCK: &str = "no panic under this lock";

impl Surveyor {
    pub(in crate::admin) async fn measure_with_snapshots(
        &self,
        owner: Option<TenantId>,
        name: &str,
    ) -> Result<Tally, AdminError> {
        let measured = async {
            let source = self.lookup.disk_source(owner, name).await?;
            if source.retention == Retention::default() && source.chain.len() == 1 {
                return self.tally_blobs(&source.disk).await;
            }
            let kept = self.kept_snapshots(source.disk.disk).await?;
            self.tally(&source, Tally::new(kept)).await
        };
        let measured = self.env.timeout(MEASURE_TIMEOUT, measured).await;
        measured.unwrap_or_else(|_| {
            let seconds = MEASURE_TIMEOUT.as_secs();
            Err(AdminError::TryAgain(format!(
                "the space of disk {name} could not be measured within {seconds} s"
            )))
        })
    }

    /// Only the mapped and the inherited bytes. The caller sets the time-out.
    pub(in crate::admin) async fn measure_mapped(
        &self,
        disk: &DiskRecord,
    ) -> Result<SpaceReport, AdminError> {
        let source = self.lookup.disk_source(None, &disk.name).await?;
        if source.disk.disk != disk.disk {
            return Err(no_such_disk(&disk.name));
        }
        Ok(self.tally(&source, Tally::new(Vec::new())).await?.space)
    }

    /// The bytes that only its snapshots keep. The caller sets the time-out.
    pub(in crate::admin) async fn measure_snapshots(
        &self,
        disk: &DiskRecord,
    ) -> Result<u64, AdminError> {
        let kept = self.kept_snapshots(disk.disk).await?;
        if kept.is_empty() {
            return Ok(0);
        }
        Ok(self.tally_own(disk, kept).await?.space.snapshot_bytes)
    }

    /// The space of a disk's own layer and of its snapshots. The caller sets the time-out.
    pub(super) async fn measure_history(&self, disk: &DiskRecord) -> Result<Tally, AdminError> {
        let kept = self.kept_snapshots(disk.disk).await?;
        self.tally_own(disk, kept).await
    }

    /// What destroying a disk frees in each store: its stored bytes, less the part that its clones
    /// keep. That part is taken to be the same in every store.
    pub(in crate::admin) async fn freed_by_store(
        &self,
        disk: &DiskRecord,
    ) -> Result<BTreeMap<StoreId, u64>, AdminError> {
        let mut stores = self.bytes_by_store(disk).await?;
        let all = self.kept_snapshots(disk.disk).await?;
        let cloned = Vec::from_iter(all.iter().copied().filter(|one| one.has_clones));
        if cloned.is_empty() {
            return Ok(stores);
        }
        let whole = self.tally_own(disk, all).await?.space;
        let shared = self.tally_own(disk, cloned).await?.space;
        let total = whole.mapped_bytes + whole.snapshot_bytes;
        let kept = shared.mapped_bytes - shared.exclusive_bytes + shared.snapshot_bytes;
        for bytes in stores.values_mut() {
            let freed = u128::from(*bytes) * u128::from(total.saturating_sub(kept));
            *bytes = u64::try_from(freed / u128::from(total.max(1))).expect("at most what it was");
        }
        Ok(stores)
    }

    /// The space of a disk's own layer. The disk may be in the trash, where no name finds it.
    async fn tally_own(
        &self,
        disk: &DiskRecord,
        kept: Vec<KeptSnapshot>,
    ) -> Result<Tally, AdminError> {
        let own = |layer: &LayerId| LayerView {
            disk: disk.disk,
            layer: *layer,
            watermark: None,
        };
        let source = ReadSource {
            disk: disk.clone(),
            snapshot: None,
            chain: Vec::from_iter(disk.layers.first().map(own)),
            retention: Retention::default(),
        };
        self.tally(&source, Tally::new(kept)).await
    }

    /// The blobs of a disk that has never had a snapshot or a parent tell all, in fewer requests.
    async fn tally_blobs(&self, disk: &DiskRecord) -> Result<Tally, AdminError> {
        let usage = self.groups.disk_usage(disk, MEASURE_TIMEOUT).await?;
        let mut tally = Tally::new(Vec::new());
        tally.space.mapped_bytes = usage.used_bytes;
        tally.space.exclusive_bytes = usage.used_bytes;
        Ok(tally)
    }

    async fn kept_snapshots(&self, disk: VirtualDiskId) -> Result<Vec<KeptSnapshot>, AdminError> {
        let mut kept: Vec<KeptSnapshot> = Vec::new();
        loop {
            let after = kept.last().map_or(WriterId(0), |last| last.id.watermark);
            let page = self
                .lookup
                .snapshot_page(disk, (after, SNAPSHOT_PAGE_MAX), true);
            let (records, has_more) = page.await?;
            kept.extend(records.iter().map(|record| KeptSnapshot {
                id: record.id,
                has_clones: record.clones > 0,
            }));
            if !has_more {
                return Ok(kept);
            }
        }
    }

    async fn tally(&self, source: &ReadSource, tally: Tally) -> Result<Tally, AdminError> {
        let tally = Mutex::new(tally);
        let mut next = Some(ContainerIndex(0));
        while let Some(from) = next {
            let indices = self.indices(&source.disk, &source.chain, from).await?;
            next = indices.next;
            let containers = stream::iter(indices.found);
            let counted = containers.map(|index| self.tally_container(source, index, &tally));
            let counted = counted.buffer_unordered(CONTAINERS_AT_ONCE).boxed();
            counted.try_collect::<()>().await?;
        }
        Ok(tally.into_inner().expect(LOCK))
    }

    async fn tally_container(
        &self,
        source: &ReadSource,
        index: ContainerIndex,
        tally: &Mutex<Tally>,
    ) -> Result<(), AdminError> {
        let mut from = Some(0);
        while let Some(first_block) = from {
            let query = HistoryQuery::Space {
                container: container_of(&source.disk, index),
                chain: source.chain.clone(),
                first_block,
            };
            let HistoryAnswer::Space {
                lifetimes,
                inherited_blocks,
                next,
            } = self.ask_history(&source.disk, None, &query).await?
            else {
                return Err(unexpected_shard_answer());
            };
            let mut tally = tally.lock().expect(LOCK);
            tally.add_inherited(inherited_blocks);
            lifetimes.iter().for_each(|lifetime| tally.add(lifetime));
            from = next;
        }
        Ok(())
    }
}
