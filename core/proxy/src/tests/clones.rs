//! Disks with a lineage, and readers of snapshots.

use hedgerow_env::WallTime;
use hedgerow_protocol::{
    DiskEntries, DiskEntry, Extensions, HistoryAnswer, HistoryCommand, HistoryQuery, LayerView,
    Lineage, ReadSource, Retention, SnapshotAnswer, SnapshotId, SnapshotOutcome, SnapshotRecord,
    TAG_READ_ONLY,
};

use super::*;
use crate::{SnapshotReadError, SnapshotReader};

const MIB: u64 = 1 << 20;
const PARENT: LayerView = LayerView {
    disk: VirtualDiskId(5),
    layer: LayerId(5),
    watermark: Some(WriterId(4)),
};

/// What the played root and shard know of snapshots.
#[derive(Default)]
pub(super) struct Played {
    /// What grants carry.
    pub(super) lineage: Option<Lineage>,
    pub(super) is_read_only: bool,
    /// The size in the disk's entry, if it has grown.
    pub(super) grown_to: Option<u64>,
    /// The revision of each fence's retention.
    pub(super) fenced_with: Vec<u64>,
    /// The views of each look-up.
    chains: Vec<Vec<LayerView>>,
    /// The revision of the retention, at the root and at the shard.
    revision: u64,
    is_deleted: bool,
    is_dropped: bool,
    /// How often the root was asked whether the snapshot exists.
    confirmations: u32,
}

impl Played {
    pub(super) fn granted(&self, grant: Grant) -> RootOutcome {
        match self.lineage.clone() {
            Some(lineage) => {
                RootOutcome::Snapshots(SnapshotOutcome::Granted(Box::new(grant), lineage))
            }
            None => RootOutcome::Granted(grant),
        }
    }

    /// Notes the retention of a fence, and returns the command without it.
    pub(super) fn plain(&mut self, command: &ShardCommand) -> ShardCommand {
        let ShardCommand::History(HistoryCommand::Fence {
            container,
            generation,
            writers,
            layer,
            retention,
        }) = command.clone()
        else {
            return command.clone();
        };
        self.fenced_with.push(retention.revision);
        ShardCommand::Fence {
            container,
            generation,
            writers,
            layer,
        }
    }

    /// A snapshot from when the disk had half its size.
    fn source(&self) -> ReadSource {
        let (disk, watermark) = (VirtualDiskId(1), WriterId(10));
        ReadSource {
            disk: Other::record(),
            snapshot: Some(SnapshotRecord {
                id: SnapshotId { disk, watermark },
                name: "monday".into(),
                nonce: 1,
                size_bytes: 4 * MIB,
                created: WallTime::default(),
                expires: None,
                is_scheduled: false,
                description: String::new(),
                holds: Vec::new(),
                clones: 0,
                is_deleted: false,
                extensions: Extensions::default(),
            }),
            chain: vec![LayerView {
                disk,
                layer: LayerId(1),
                watermark: Some(watermark),
            }],
            retention: lineage(self.revision).retention,
        }
    }

    pub(super) fn entries(&self) -> DiskEntries {
        let mut entry = DiskEntry::from(Other::record());
        entry.record.size_bytes = self.grown_to.unwrap_or(entry.record.size_bytes);
        if self.is_read_only {
            entry.options.extensions.set(TAG_READ_ONLY, Vec::new());
        }
        DiskEntries {
            feature_level: hedgerow_protocol::OLDEST_SERVING_LEVEL,
            entries: vec![entry],
            extensions: Extensions::default(),
        }
    }
}

/// The lineage of a disk with snapshots and no parent.
pub(super) fn lineage(revision: u64) -> Lineage {
    let retention = Retention {
        revision,
        ..Retention::default()
    };
    Lineage {
        retention,
        ..Lineage::default()
    }
}

impl Other {
    pub(super) fn answer_snapshots(&self, request: &RootRequest) -> Option<RootAnswer> {
        self.with(|State { history, .. }| match request {
            RootRequest::Query(RootQuery::Snapshots(_)) => {
                history.confirmations += 1;
                let source = (!history.is_deleted).then(|| Box::new(history.source()));
                Some(RootAnswer::Snapshots(SnapshotAnswer::Source(source)))
            }
            RootRequest::Query(RootQuery::Entries { .. }) => {
                Some(RootAnswer::Entries(history.entries()))
            }
            _ => None,
        })
    }

    /// The parent has the containers 3 and 5, and the first block of each view is in its blob.
    pub(super) fn answer_history(&self, query: HistoryQuery) -> ShardReply {
        if self.with(|state| state.history.is_dropped) {
            return ShardReply::Refused(ShardRefusal::Deleted);
        }
        ShardReply::History(match query {
            HistoryQuery::Indices { from, .. } => HistoryAnswer::Indices {
                found: vec![from.max(ContainerIndex(3))],
                next: (from.0 == 0).then_some(ContainerIndex(5)),
            },
            HistoryQuery::Lookup { chain, .. } => {
                let mut view = self.view();
                view.placements[0].0.disk = PARENT.disk;
                if let MapTarget::Data { blob, .. } = &mut view.extents[0].target {
                    blob.container.disk = PARENT.disk;
                }
                let revision = self.with(|state| {
                    state.history.chains.push(chain);
                    state.history.revision
                });
                HistoryAnswer::View { view, revision }
            }
            other => panic!("not asked here: {other:?}"),
        })
    }
}

impl Stage {
    async fn with_clone() -> (Self, VirtualDisk) {
        let stage = Self::set().await;
        let lineage = Lineage {
            ancestors: vec![PARENT],
            ..lineage(3)
        };
        stage
            .other
            .with(|state| state.history.lineage = Some(lineage));
        let disk = stage.attach().await;
        disk.settled().await.unwrap();
        (stage, disk)
    }

    async fn with_reader() -> (Self, SnapshotReader) {
        let stage = Self::set().await;
        let source = stage.other.with(|state| state.history.source());
        let (rpc, groups) = (stage.rpc.clone(), stage.proxy.groups().clone());
        let reader = SnapshotReader::new(stage.env.clone(), rpc, groups, source);
        (stage, reader)
    }
}

#[tokio::test(start_paused = true)]
async fn a_clone_reads_through_its_chain_behind_the_fences_of_a_plain_disk() {
    let (stage, disk) = Stage::with_clone().await;
    stage.read(&disk).await;
    stage.read(&disk).await;
    let own = LayerView {
        disk: disk.id(),
        layer: LayerId(1),
        watermark: None,
    };
    stage.other.with(|state| {
        assert_eq!(state.history.chains, [[own, PARENT]], "then from the cache");
        assert_eq!(state.history.fenced_with, [3, 3]);
        assert_eq!(state.fenced, [0, 7].into());
    });
}

#[tokio::test(start_paused = true)]
async fn the_snapshots_of_a_disk_do_not_change_how_it_is_read() {
    let stage = Stage::set().await;
    stage
        .other
        .with(|state| state.history.lineage = Some(lineage(3)));
    stage.read(&stage.attach().await).await;
    assert!(stage.other.with(|state| state.history.chains.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn a_container_that_only_the_parent_has_is_not_taken_for_unused() {
    let (_stage, disk) = Stage::with_clone().await;
    let unused_until = |mib: u64| disk.fences().unused_until(mib * MIB) / MIB;
    assert_eq!([1, 3, 4, 5, 6].map(unused_until), [3, 3, 5, 5, 7]);
    let runs = disk.allocation(3 * MIB, 4096).await.unwrap();
    assert!(runs[0].allocated);
}

#[tokio::test(start_paused = true)]
async fn clearing_a_clone_hides_what_its_parent_has_beyond_the_end() {
    let (stage, disk) = Stage::with_clone().await;
    disk.clear(4 * MIB..1 << 40, OperationTag(1)).await.unwrap();
    let mut holes = stage.other.with(|state| state.holes.clone());
    holes.sort_unstable();
    assert_eq!(holes, [(5, 0, 2048), (7, 0, 2048)]);
}

#[tokio::test(start_paused = true)]
async fn a_grant_with_a_lineage_that_was_not_heard_is_given_back() {
    let stage = Stage::set().await;
    stage.other.with(|state| {
        state.history.lineage = Some(lineage(1));
        state.mute_root = true;
    });
    assert!(stage.proxy.attach("demo").await.is_err());
    stage.other.with(|state| state.mute_root = false);
    stage.seconds(25).await;
    assert!(stage.other.with(|state| state.detached));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_is_read_without_a_log_entry_and_confirmed_once_for_each_revision() {
    let (stage, reader) = Stage::with_reader().await;
    for (revision, confirmations) in [(0, 0), (2, 1), (2, 1), (3, 2)] {
        stage.other.with(|state| state.history.revision = revision);
        assert_eq!(reader.read(0, 4096).await.unwrap(), vec![7; 4096]);
        let asked = stage.other.with(|state| state.history.confirmations);
        assert_eq!(asked, confirmations);
    }
    assert!(
        stage
            .other
            .with(|state| state.attached == 0 && state.applied.is_empty())
    );
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_was_pruned_or_dropped_is_reported_as_deleted() {
    for (revision, is_dropped) in [(1, false), (0, true)] {
        let (stage, reader) = Stage::with_reader().await;
        stage.other.with(|State { history, .. }| {
            (history.revision, history.is_dropped) = (revision, is_dropped);
            history.is_deleted = true;
        });
        assert_eq!(reader.read(0, 4096).await, Err(SnapshotReadError::Deleted));
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_looks_a_missing_blob_up_again_before_it_calls_it_damaged() {
    let (stage, reader) = Stage::with_reader().await;
    let lack = |stores: &[u64]| {
        let stores = stores.iter().copied().map(StoreId).collect();
        stage.other.with(|state| state.lacks = stores);
    };
    lack(&[10, 20]);
    let error = reader.read(0, 4096).await.unwrap_err();
    assert!(matches!(error, SnapshotReadError::Damaged(_)), "{error}");
    assert!(stage.other.with(|state| state.look_ups) > 2);
    lack(&[10]);
    assert_eq!(reader.read(0, 4096).await.unwrap(), vec![7; 4096]);
    stage.seconds(1).await;
    assert_eq!(
        stage.other.with(|state| state.suspected.clone()),
        [StoreId(10)]
    );
}

#[tokio::test(start_paused = true)]
async fn a_reader_refuses_what_is_misaligned_too_long_or_beyond_the_snapshot() {
    let (_stage, reader) = Stage::with_reader().await;
    for (offset, length, cause) in [
        (1, 512, "multiples of 512"),
        (0, 32 * MIB, "at most"),
        (4 * MIB, 512, "ends at 4194304"),
        (u64::MAX - 511, 1024, "ends at"),
    ] {
        let error = reader.read(offset, length).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
    assert_eq!(reader.read(4 * MIB, 0).await, Ok(Bytes::new()));
}
