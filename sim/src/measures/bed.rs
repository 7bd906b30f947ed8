//! What the measurements share: a formed cluster with one disk, and a client of that disk.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use hedgerow_node::{Node, OperationTag, VirtualDisk};
use hedgerow_protocol::{PlacementRule, Policy, RootCommand, RootOutcome};

use crate::cluster::{Cluster, opening};
use crate::oracles::census::{ASK_TIMEOUT, Census};
use crate::oracles::{replication, voters};
use crate::plan::{DISK, Plan};
use crate::world::{NodeIndex, World, WorldConfig, run_in_world};

pub(super) const CONTAINER_BYTES: u64 = 1 << 20;
pub(super) const BLOCK_BYTES: u64 = 4_096;
/// Nothing that is waited for takes longer.
const TIMEOUT_NS: u64 = 900_000_000_000;
/// Between two looks; it is also the resolution of rebuild times.
const PAUSE: Duration = Duration::from_millis(200);
/// Writes at once while a disk is filled.
const FILL_DEPTH: usize = 16;

/// Runs `measure` on a formed cluster of the shape of `plan`.
pub(super) fn run<T, F>(
    config: WorldConfig,
    plan: Plan,
    measure: impl FnOnce(Bed) -> F + Send + 'static,
) -> Result<T, String>
where
    T: Send + 'static,
    F: Future<Output = Result<T, String>> + 'static,
{
    run_prepared(config, plan, || {}, measure)
}

/// As [`run`]. `prepare` runs on the world's thread, before any node starts.
pub(super) fn run_prepared<T, F>(
    config: WorldConfig,
    plan: Plan,
    prepare: fn(),
    measure: impl FnOnce(Bed) -> F + Send + 'static,
) -> Result<T, String>
where
    T: Send + 'static,
    F: Future<Output = Result<T, String>> + 'static,
{
    let run = run_in_world(config, move |world| async move {
        prepare();
        let cluster = Cluster::start_alone(&world, &plan, 0, false);
        let bed = Bed { world, cluster };
        let opening = opening::open_new_disks(&bed.cluster);
        opening.await.map_err(|failure| failure.text)?;
        bed.settle().await?;
        measure(bed).await
    });
    run.map_err(|failure| failure.message)?.value
}

/// A count or a time as a figure.
#[expect(clippy::cast_precision_loss, reason = "figures are far below 2^53")]
pub(super) fn figure(count: u64) -> f64 {
    count as f64
}

pub(super) fn milliseconds(nanoseconds: u64) -> f64 {
    figure(nanoseconds) / 1e6
}

pub(super) fn seconds(nanoseconds: u64) -> f64 {
    figure(nanoseconds) / 1e9
}

/// The median and the highest of some samples.
pub(super) fn median_and_highest(mut samples: Vec<u64>) -> (u64, u64) {
    samples.sort_unstable();
    let median = samples.get(samples.len() / 2).copied();
    (median.unwrap_or(0), samples.pop().unwrap_or(0))
}

/// A cluster under measurement.
pub(super) struct Bed {
    pub(super) world: World,
    pub(super) cluster: Cluster,
}

impl Bed {
    /// Waits for a census that `accepts`.
    pub(super) async fn until(
        &self,
        accepts: impl Fn(&Census) -> Result<(), String>,
    ) -> Result<Census, String> {
        let give_up_ns = self.world.now_ns() + TIMEOUT_NS;
        loop {
            let census = Census::take(&self.cluster).await;
            match census.and_then(|census| accepts(&census).map(|()| census)) {
                Ok(census) => return Ok(census),
                Err(lack) if self.world.now_ns() >= give_up_ns => return Err(lack),
                Err(_) => self.world.sleep(PAUSE).await,
            }
        }
    }

    /// Waits until every node has joined, and every copy and voter is where it belongs.
    pub(super) async fn settle(&self) -> Result<Census, String> {
        self.until(|census| {
            let joined = census.view.topology.nodes.len();
            if joined < self.cluster.indexes().len() || census.table.shards.is_empty() {
                return Err(format!("{joined} nodes have joined"));
            }
            replication::judge_all(census)?;
            voters::judge_all(census, self.cluster.group_replicas())
        })
        .await
    }

    /// Runs what `work` makes of the node at `index` as a task of that node.
    pub(super) async fn on<T, F>(
        &self,
        index: NodeIndex,
        work: impl FnOnce(Node) -> F,
    ) -> Result<T, String>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, String>> + Send + 'static,
    {
        let node = self
            .cluster
            .node(index)
            .ok_or("the client's node is down")?;
        let (answer, result) = tokio::sync::oneshot::channel();
        let working = work(node.clone());
        (node.env()).spawn("measure", async move { drop(answer.send(working.await)) });
        result.await.map_err(|_| "the client's node has stopped")?
    }

    /// Creates a disk of three copies, writes `bytes` to each container, and waits for all copies.
    pub(super) async fn fill(
        &self,
        placement: PlacementRule,
        containers: u64,
        bytes: u64,
    ) -> Result<Census, String> {
        let command = RootCommand::CreateDisk {
            nonce: 1,
            name: DISK.into(),
            size_bytes: containers * CONTAINER_BYTES,
            container_bytes: CONTAINER_BYTES,
            policy: Policy {
                replication_factor: 3,
                placement,
                compression: false,
                client_cache: self.cluster.plan().has_caches(),
                ..Policy::default()
            },
            description: String::new(),
        };
        self.on(NodeIndex(0), |node| async move {
            match node.groups().root_command(command, ASK_TIMEOUT).await {
                Ok(RootOutcome::Disk(_)) => {}
                other => return Err(format!("creating the disk: {other:?}")),
            }
            let disk = attach(&node).await?;
            let writes =
                (0..containers).map(|at| write(&disk, at * CONTAINER_BYTES, bytes, at + 1));
            let results = stream::iter(writes).buffer_unordered(FILL_DEPTH);
            let results: Vec<_> = results.collect().await;
            detach(&node, &disk).await?;
            results.into_iter().collect::<Result<(), _>>()
        })
        .await?;
        self.settle().await
    }
}

pub(super) async fn attach(node: &Node) -> Result<VirtualDisk, String> {
    let proxy = node.proxy().ok_or("the node has no proxy")?;
    (proxy.attach(DISK).await).map_err(|error| format!("attach: {error}"))
}

pub(super) async fn detach(node: &Node, disk: &VirtualDisk) -> Result<(), String> {
    let proxy = node.proxy().ok_or("the node has no proxy")?;
    (proxy.detach(disk).await).map_err(|error| format!("detach: {error}"))
}

pub(super) async fn write(
    disk: &VirtualDisk,
    offset: u64,
    bytes: u64,
    tag: u64,
) -> Result<(), String> {
    let data = Bytes::from(vec![1; usize::try_from(bytes).expect("a small write")]);
    let written = disk.write(offset, data, OperationTag(tag)).await;
    written.map_err(|error| format!("write: {error}"))
}
