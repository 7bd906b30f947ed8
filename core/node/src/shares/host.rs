//! [`Host`]: what a share's file system is told of its size, its limits and its snapshots.
//!
//! Invariant: concurrent questions about snapshots share a request to the root.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hedgerow_env::{BoxFuture, Instant, VirtualDiskId, WriterId};
use hedgerow_namespace::files::{
    Admitted, FileError, Reply, ShareHost, ShareReader, SnapshotEntry,
};
use hedgerow_protocol::{
    DiskEntry, IoKind, RootAnswer, RootQuery, SNAPSHOT_PAGE_MAX, SnapshotAnswer, SnapshotId,
    SnapshotQuery,
};
use hedgerow_proxy::{DiskTerms, MeteredRequest, Proxy, Traffic};

use super::reader::Reader;
use super::room::{ClusterRoom, Redundancy};
use super::{ROOT_TIMEOUT, root_unavailable, unavailable};

/// How long a request waits for QoS limits before its client is told to try again. Clients
/// retransmit after a minute.
const THROTTLE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a list of snapshots is used.
const SNAPSHOTS_AGE_MAX: Duration = Duration::from_secs(1);

struct Snapshots {
    entries: Arc<Vec<SnapshotEntry>>,
    asked: Instant,
    /// The number of the request that it answers.
    request: u64,
}

pub(super) struct Host {
    proxy: Proxy,
    disk: VirtualDiskId,
    epoch: u64,
    traffic: Arc<Traffic>,
    size_bytes: AtomicU64,
    room: ClusterRoom,
    /// Held while they are listed.
    snapshots: tokio::sync::Mutex<Option<Snapshots>>,
    /// The number of the newest request for them.
    requests: AtomicU64,
}

struct Metered<'a>(MeteredRequest<'a>);

impl Admitted for Metered<'_> {
    fn succeed(self: Box<Self>, bytes: u64) {
        self.0.count_usage(bytes);
        self.0.succeed(bytes);
    }

    fn blame_corruption(&self) {
        self.0.blame_corruption();
    }
}

impl Host {
    /// It has no room until [`Host::follow`].
    pub(super) fn new(proxy: Proxy, share: &DiskEntry, epoch: u64, traffic: Arc<Traffic>) -> Self {
        Self {
            proxy,
            disk: share.record.disk,
            room: ClusterRoom::new(share),
            epoch,
            traffic,
            size_bytes: AtomicU64::new(0),
            snapshots: tokio::sync::Mutex::default(),
            requests: AtomicU64::new(0),
        }
    }

    pub(super) fn follow(&self, size_bytes: u64, terms: &DiskTerms) {
        self.size_bytes.store(size_bytes, Ordering::SeqCst);
        self.traffic.follow(terms);
    }

    pub(super) fn follow_redundancy(&self, redundancy: Redundancy) {
        self.room.follow(redundancy);
    }

    async fn ask(&self, query: SnapshotQuery) -> Result<SnapshotAnswer, FileError> {
        let query = RootQuery::Snapshots(query);
        let answer = self.proxy.groups().root_query(query, ROOT_TIMEOUT).await;
        match answer.map_err(|error| root_unavailable(&error))? {
            RootAnswer::Snapshots(answer) => Ok(answer),
            _ => Err(unexpected()),
        }
    }

    async fn list_snapshots(&self) -> Result<Vec<SnapshotEntry>, FileError> {
        let mut entries: Vec<SnapshotEntry> = Vec::new();
        loop {
            let query = SnapshotQuery::Page {
                disk: self.disk,
                after: WriterId(entries.last().map_or(0, |last| last.id)),
                limit: SNAPSHOT_PAGE_MAX,
                with_deleted: false,
            };
            let SnapshotAnswer::Page {
                snapshots,
                has_more,
            } = self.ask(query).await?
            else {
                return Err(unexpected());
            };
            let is_last = !has_more || snapshots.is_empty();
            entries.extend(snapshots.into_iter().map(|record| SnapshotEntry {
                id: record.id.watermark.0,
                name: record.name,
                created: record.created,
            }));
            if is_last {
                return Ok(entries);
            }
        }
    }

    async fn recent_snapshots(&self, fresh: bool) -> Result<Arc<Vec<SnapshotEntry>>, FileError> {
        let (env, stale) = (self.proxy.env(), self.requests.load(Ordering::SeqCst));
        let (began, known) = (env.now(), env.timeout(ROOT_TIMEOUT, self.snapshots.lock()));
        let waited = |_| unavailable("the root is slow to list the share's snapshots");
        let mut known = known.await.map_err(waited)?;
        let will_do = |known: &&Snapshots| match fresh {
            true => known.request > stale,
            false => began.since(known.asked) < SNAPSHOTS_AGE_MAX,
        };
        if let Some(known) = known.as_ref().filter(will_do) {
            return Ok(Arc::clone(&known.entries));
        }
        let (asked, request) = (env.now(), self.requests.fetch_add(1, Ordering::SeqCst) + 1);
        let entries = Arc::new(self.list_snapshots().await?);
        *known = Some(Snapshots {
            entries: Arc::clone(&entries),
            asked,
            request,
        });
        Ok(entries)
    }
}

fn unexpected() -> FileError {
    unavailable("unexpected answer of the root")
}

impl ShareHost for Host {
    fn capacity_bytes(&self) -> u64 {
        self.size_bytes.load(Ordering::SeqCst)
    }

    fn cluster_room_bytes(&self) -> BoxFuture<'_, Option<u64>> {
        Box::pin(self.room.bytes(&self.proxy))
    }

    fn epoch(&self) -> u64 {
        self.epoch
    }

    fn admit(&self, kind: IoKind, bytes: u64) -> Reply<'_, Box<dyn Admitted + '_>> {
        Box::pin(async move {
            let request = self.traffic.begin(kind, bytes);
            if request.is_limited() {
                let admitted = (self.proxy.env()).timeout(THROTTLE_TIMEOUT, request.admitted(1));
                let too_many = |_| unavailable("too many requests wait for the share's QoS limits");
                admitted.await.map_err(too_many)?;
            }
            Ok(Box::new(Metered(request)) as Box<dyn Admitted + '_>)
        })
    }

    fn snapshots(&self, fresh: bool) -> Reply<'_, Arc<Vec<SnapshotEntry>>> {
        Box::pin(self.recent_snapshots(fresh))
    }

    fn open_snapshot(&self, id: u64) -> Reply<'_, Arc<dyn ShareReader>> {
        let (disk, watermark) = (self.disk, WriterId(id));
        Box::pin(async move {
            let query = SnapshotQuery::ById(SnapshotId { disk, watermark });
            let SnapshotAnswer::Source(source) = self.ask(query).await? else {
                return Err(unexpected());
            };
            let reader = Reader::open(&self.proxy, *source.ok_or(FileError::Stale)?).await?;
            Ok(Arc::new(reader) as Arc<dyn ShareReader>)
        })
    }
}
