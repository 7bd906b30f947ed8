//! The class `imports`: an import loses its node while many fills are outstanding there.
//!
//! The production client goes on at other nodes. It completes the disk, which a host then overwrites.
//! Or it gives up, and the name gets a second import or an ordinary disk. Then the first node returns.
//!
//! Oracle `late-fills`: the disk holds the whole image when its import has succeeded, and no fill
//! changes it afterwards, nor a later disk of its name. Oracle `import-service`: each step ends.
//!
//! Invariant: the node returns after [`AWAY_MAX`] at the latest, since a cluster may need it.
//! Does not: run under the seed's faults, where the disk often serves no host that a late fill
//! could harm. The restores of [backups](crate::workloads::backups) send fills there.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, join, join_all, select};
use hedgerow_admin::{
    AdminClient, AdminError, DeleteOptions, Disk, DiskSpec, ErrorCode, IncompleteDisk,
};
use hedgerow_env::{BoxFuture, Random};
use hedgerow_protocol::PlacementRule;
use hedgerow_proxy::{IoError, OperationTag, VirtualDisk};

use super::await_idle;
use super::workload::{CONTAINER_BYTES, Workload};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::plan::ground::may_lose_writes;
use crate::plan::tuning::SMALL_BLOB_BYTES_MAX;
use crate::plan::{Class, Plan};
use crate::view::asking::on_node;
use crate::world::{FaultAction, FaultNumber, NodeIndex, NodeStatus};

const DISK: &str = "imported";
const ORACLE: &str = "late-fills";
const SERVICE: &str = "import-service";
const DESTROY: DeleteOptions = DeleteOptions {
    force: true,
    purge: true,
    revision: None,
};
/// Of so many mixed seeds without older nodes, one has the class.
const ONE_SEED_OF: u64 = 6;
/// The most is beyond what a holder accepts at once.
const FILLS: std::ops::Range<usize> = 8..100;
/// The blocks of one fill, with wide draws. Otherwise it has one.
const FILL_BLOCKS: [usize; 4] = [1, 1, 2, 12];
/// So many of the largest blocks fit the disk.
const BLOCKS_MAX: usize = 240;
/// No fault of a plan, of another workload or of a repair has this number.
const PARTITION: FaultNumber = FaultNumber(u32::MAX - 100);
/// Longer than a lease and an election together, and shorter than a request's time-out.
const AWAY_MAX: Duration = Duration::from_secs(13);
/// A holder releases a disk one or two seconds after its last fill.
const RELEASE_MS: u64 = 2_500;
/// The fills have reached their node after this long.
const ARRIVAL_MS: u64 = 200;
/// Fills that outlive their requests have had their turn after this long.
const LANDING_MS: u64 = 2_000;
const RETRY_PAUSE_MS: u64 = 200;

pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    plan.imports = Class::Imports.is_due(random, ONE_SEED_OF, wanted);
}

/// Runs one import that succeeds and one that fails on the healed cluster, if the plan has the class.
pub(super) async fn run(cluster: &Cluster) -> Result<(), Failure> {
    if !cluster.plan().imports {
        return Ok(());
    }
    let workload = Arc::new(Workload::new(cluster, DISK));
    let mut random = workload.random("imports", 0);
    let failure = [Ending::Retried, Ending::Replaced][random.index(2)];
    for ending in [Ending::Completed, failure] {
        if let Some(round) = Round::draw(&workload, ending, &mut random) {
            workload.spawn(round.run());
            await_idle(&workload, SERVICE).await?;
        }
    }
    let counts = workload.with(|state| format!("import workload: {:?}", state.counts));
    workload.console.note(counts);
    Ok(())
}

/// What becomes of the import that has lost its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    Completed,
    /// Its disk is deleted, and another image is imported under the same name.
    Retried,
    /// Its disk is deleted, and an ordinary disk gets the name.
    Replaced,
}

/// Who has the disk when the import's node goes away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Holder {
    /// The fills wait for an attachment.
    Nobody,
    /// The fills are under way, and their attachment ends with its lease.
    ImportNode,
    /// The host, whose attachment outlasts the import. The fills are on their way to it.
    Host,
}

struct Round {
    workload: Arc<Workload>,
    ending: Ending,
    holder: Holder,
    /// Where the import begins.
    first: NodeIndex,
    others: Vec<NodeIndex>,
    is_cut_off: bool,
    is_paused: bool,
    is_clustered: bool,
    fills: usize,
    fill_blocks: usize,
}

impl Round {
    /// `None` if the cluster has no two nodes to use.
    fn draw(workload: &Arc<Workload>, ending: Ending, random: &mut Random) -> Option<Self> {
        let cluster = &workload.cluster;
        let mut others = Vec::from_iter(cluster.nodes().into_iter().filter_map(|(index, node)| {
            let is_up = cluster.world().status(index) == NodeStatus::Up && !cluster.is_gone(index);
            (is_up && node.proxy().is_some()).then_some(index)
        }));
        let first = (others.len() > 1).then(|| others.remove(random.index(others.len())))?;
        let turn = random.index(others.len());
        others.rotate_left(turn);
        let holders = [Holder::Nobody, Holder::ImportNode, Holder::Host];
        let holder = holders[random.index(2 + usize::from(ending == Ending::Completed))];
        let is_paused = random.chance(2, 3) && !may_lose_writes(&cluster.plan().faults, first);
        let fill_blocks = match workload.has_wide_draws() {
            true => FILL_BLOCKS[random.index(FILL_BLOCKS.len())],
            false => 1,
        };
        Some(Self {
            workload: Arc::clone(workload),
            ending,
            holder,
            first,
            others,
            is_cut_off: !is_paused || random.chance(1, 2),
            is_paused,
            is_clustered: random.chance(1, 3),
            fills: (FILLS.start + random.index(FILLS.len())).min(BLOCKS_MAX / fill_blocks),
            fill_blocks,
        })
    }

    async fn run(self) {
        let workload = &self.workload;
        let mishap = (self.first, self.holder, self.is_cut_off, self.is_paused);
        workload.console.note(format!(
            "import {:?}, clustered {}; node, holder, cut off, paused: {mishap:?}",
            self.ending, self.is_clustered
        ));
        let (stuck, image) = (self.client(&[self.first]), self.values());
        let new = self.create_incomplete().await;
        if self.holder == Holder::Host {
            self.read(true).await;
        }
        // From here on the node passes fills to the holder without asking the root.
        self.insist(|| self.fill(&stuck, &new.disk, 0, &image[..self.fill_blocks]))
            .await;
        if self.holder == Holder::Nobody {
            workload.pause(RELEASE_MS).await;
        }
        self.send_away();
        let fills = image.chunks(self.fill_blocks).enumerate();
        let late =
            join_all(fills.map(|(number, values)| self.fill(&stuck, &new.disk, number, values)));
        let (_, (disk, expected)) = join(late, self.go_on_without_first(&new, &image)).await;
        workload.pause(LANDING_MS).await;
        self.judge(&expected, false, "after the first node had returned")
            .await;
        let client = self.client(&self.others);
        self.insist(|| client.delete_disk_with(&disk, DESTROY))
            .await;
        workload.count(match self.ending {
            Ending::Completed => "completed",
            Ending::Retried => "retried",
            Ending::Replaced => "replaced",
        });
    }

    fn send_away(&self) {
        let (workload, cluster) = (&self.workload, &self.workload.cluster);
        if self.is_cut_off {
            let mut rest = cluster.indexes();
            rest.retain(|node| *node != self.first);
            rest.push(cluster.machine());
            let sides = FaultAction::Partition(vec![vec![self.first, cluster.machine()], rest]);
            (cluster.world()).apply(&FaultAction::Begin(PARTITION, Box::new(sides)));
            workload.count("cut-off");
        } else {
            cluster.world().apply(&FaultAction::Pause(self.first));
            workload.count("paused");
        }
    }

    /// Ends the import, and then lets its first node return. Returns the disk that has the name now,
    /// with the value of each block.
    async fn go_on_without_first(&self, new: &IncompleteDisk, image: &[i64]) -> (Disk, Vec<i64>) {
        let world = self.workload.cluster.world();
        self.workload.pause(ARRIVAL_MS).await;
        if self.is_paused && self.is_cut_off {
            world.apply(&FaultAction::Pause(self.first));
        }
        let mut ending = Box::pin(self.end(new, image));
        let ended = match select(&mut ending, pin!(world.sleep(AWAY_MAX))).await {
            Either::Left((ended, _)) => Some(ended),
            Either::Right(_) => None,
        };
        world.apply(&FaultAction::End(PARTITION));
        world.apply(&FaultAction::Resume(self.first));
        match ended {
            Some(ended) => ended,
            None => ending.await,
        }
    }

    async fn end(&self, new: &IncompleteDisk, image: &[i64]) -> (Disk, Vec<i64>) {
        let client = self.client(&self.others);
        if self.ending != Ending::Completed {
            self.insist(|| client.abandon_disk(new)).await;
        }
        let disk = match self.ending {
            Ending::Completed => self.import(new, image).await,
            Ending::Replaced => {
                let create = || client.provision_disk(self.spec(), None);
                self.create(create).await.disk
            }
            Ending::Retried => {
                // An old fill shows in a hole as well as over data.
                let mut image = self.values();
                (image.chunks_mut(self.fill_blocks).step_by(2)).for_each(|values| values.fill(0));
                let new = self.create_incomplete().await;
                return (self.import(&new, &image).await, image);
            }
        };
        let values = self.values();
        let data: Vec<u8> = (values.iter().flat_map(|it| self.workload.contents(*it))).collect();
        let data = Bytes::from(data);
        self.on_host(self.holder == Holder::Host, move |disk| {
            let data = data.clone();
            Box::pin(async move {
                let piece_bytes = usize::try_from(SMALL_BLOB_BYTES_MAX).expect("it is small");
                for (number, piece) in data.chunks(piece_bytes).enumerate() {
                    let offset = (number * piece_bytes) as u64;
                    (disk.write(offset, data.slice_ref(piece), OperationTag(1))).await?;
                }
                Ok(())
            })
        })
        .await;
        (disk, values)
    }

    /// Sends the data of `image` through two other nodes, and completes the disk.
    async fn import(&self, new: &IncompleteDisk, image: &[i64]) -> Disk {
        let backwards = Vec::from_iter(self.others.iter().rev().copied());
        let clients = [self.client(&self.others), self.client(&backwards)];
        let mut data = Vec::from_iter(image.chunks(self.fill_blocks).enumerate());
        data.retain(|(_, values)| values[0] != 0);
        let mut fills = Vec::new();
        for ((number, values), client) in data.into_iter().zip(clients.iter().cycle()) {
            fills.push(self.insist(move || self.fill(client, &new.disk, number, values)));
        }
        join_all(fills).await;
        let completed = self.insist(|| clients[0].complete_disk(new)).await;
        self.judge(
            image,
            self.holder == Holder::Host,
            "when its import had succeeded",
        )
        .await;
        completed.disk
    }

    async fn judge(&self, expected: &[i64], stays: bool, when: &str) {
        let data = self.read(stays).await;
        let blocks = data.chunks(self.workload.policy.block_size as usize);
        let found = Vec::from_iter(blocks.map(|block| self.workload.value(block)));
        if let Some(block) = (0..expected.len()).find(|block| found[*block] != expected[*block]) {
            let (found, expected, last) = (found[block], expected[block], self.ending);
            let text = format!(
                "{when}, block {block} of {DISK} held {found} and not {expected} ({last:?})"
            );
            self.workload.fail(ORACLE, text);
        }
    }

    async fn read(&self, stays: bool) -> Bytes {
        let length =
            (self.fills * self.fill_blocks) as u64 * u64::from(self.workload.policy.block_size);
        self.on_host(stays, move |disk| {
            Box::pin(async move { disk.read(0, length).await })
        })
        .await
    }

    /// Repeats `work` under an attachment at the host's node until it succeeds. Unless the host
    /// `stays`, the disk is released afterwards.
    async fn on_host<T: Send + 'static>(
        &self,
        stays: bool,
        work: impl Fn(VirtualDisk) -> BoxFuture<'static, Result<T, IoError>> + Clone + Send + 'static,
    ) -> T {
        let cluster = &self.workload.cluster;
        loop {
            // An operator may have removed the first of them meanwhile.
            let mut running = self.others.iter().filter_map(|index| cluster.node(*index));
            let (node, work) = (running.next(), work.clone());
            if let Some((node, proxy)) = node.and_then(|node| node.proxy().map(|it| (node, it))) {
                let attempt = async move {
                    let disk = proxy.attach(DISK).await.ok()?;
                    let working = work(disk.clone());
                    let done = working.await.ok()?;
                    (stays || proxy.detach(&disk).await.is_ok()).then_some(done)
                };
                if let Some(done) = on_node(cluster.world(), &node, attempt).await.flatten() {
                    return done;
                }
            }
            self.workload.pause(RETRY_PAUSE_MS).await;
        }
    }

    async fn fill(
        &self,
        client: &AdminClient,
        disk: &Disk,
        number: usize,
        values: &[i64],
    ) -> Result<(), AdminError> {
        let offset = (number * self.fill_blocks) as u64 * u64::from(disk.block_size);
        let data = (values.iter().flat_map(|it| self.workload.contents(*it))).collect();
        client.fill_disk(disk, offset, data).await
    }

    async fn create_incomplete(&self) -> IncompleteDisk {
        let client = self.client(&self.others);
        self.create(|| client.create_incomplete_disk(self.spec(), "import"))
            .await
    }

    /// Repeats a creation, and deletes what an attempt without an answer has made.
    async fn create<T, F>(&self, create: impl Fn() -> F) -> T
    where
        F: Future<Output = Result<T, AdminError>>,
    {
        let client = self.client(&self.others);
        self.insist(|| async {
            let created = create().await;
            if created
                .as_ref()
                .is_err_and(|error| error.code == ErrorCode::Exists)
            {
                let found = client.find_disk(DISK).await?;
                client.delete_disk_with(&found, DESTROY).await?;
            }
            created
        })
        .await
    }

    async fn insist<T, F>(&self, request: impl Fn() -> F) -> T
    where
        F: Future<Output = Result<T, AdminError>>,
    {
        loop {
            match request().await {
                Ok(done) => return done,
                Err(error) => self.workload.console.note(format!("{DISK}: {error}")),
            }
            self.workload.pause(RETRY_PAUSE_MS).await;
        }
    }

    fn spec(&self) -> DiskSpec {
        let policy = &self.workload.policy;
        DiskSpec {
            name: DISK.into(),
            size_bytes: CONTAINER_BYTES,
            block_size: Some(policy.block_size),
            replication_factor: Some(policy.replication_factor),
            placement: Some(PlacementRule::Agnostic),
            clustered: self.is_clustered,
            ..DiskSpec::default()
        }
    }

    /// A value for each block that nobody has written before.
    fn values(&self) -> Vec<i64> {
        Vec::from_iter(
            (0..self.fills * self.fill_blocks).map(|_| 1 + self.workload.tick().cast_signed()),
        )
    }

    fn client(&self, nodes: &[NodeIndex]) -> AdminClient {
        let addresses = nodes
            .iter()
            .map(|node| self.workload.cluster.address(*node));
        AdminClient::new(self.workload.env.clone(), addresses.collect())
            .expect("a client does not listen")
    }
}
