//! [`Trial`]: a new disk, two nodes, and the operator's steps that all trials share.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{Env, Random};
use hedgerow_protocol::{
    AdminReply, AdminRequest, DiskEdit, DiskReport, Edit, PlacementRule, Policy, RootCommand,
    RootOutcome, SnapshotRequest, TenancyRequest,
};

use crate::cluster::console::Console;
use crate::cluster::requests::ask;
use crate::cluster::{Cluster, pair};
use crate::failure::{Failure, demand};
use crate::workloads::snapshots::any_policy;
use crate::world::NodeIndex;

/// The blocks in use. Half of them are in each of the disk's two containers.
pub(super) const BLOCKS: u64 = 48;
const CONTAINER_BYTES: u64 = 1 << 20;
/// Between two attempts of any step.
pub(super) const RETRY_PAUSE_MS: u64 = 250;

/// The names of the steps that a trial has taken, or what its oracle has found.
pub(super) type Outcome = Result<Vec<String>, Failure>;

pub(super) struct Trial {
    pub(super) cluster: Cluster,
    pub(super) console: Console,
    /// Of the hosts' machine.
    pub(super) env: Env,
    pub(super) disk: String,
    pub(super) policy: Policy,
    /// The node of the host that gives up, or of a migration's source.
    pub(super) old: NodeIndex,
    /// The node of its successor.
    pub(super) new: NodeIndex,
    seed: u64,
}

impl Trial {
    /// `None` if fewer than two nodes serve at their own addresses.
    pub(super) fn draw(cluster: &Cluster, number: u64, random: &mut Random) -> Option<Self> {
        let mut nodes = cluster.indexes();
        nodes.retain(|node| {
            let is_paired = pair::pair_of(cluster.plan(), *node).is_some();
            cluster.node(*node).is_some() && !cluster.is_gone(*node) && !is_paired
        });
        let mut any_node = || (!nodes.is_empty()).then(|| nodes.remove(random.index(nodes.len())));
        let (old, new) = (any_node()?, any_node()?);
        let env = cluster.world().env(cluster.machine());
        Some(Self {
            cluster: cluster.clone(),
            console: Console::new(cluster),
            env: env.expect("the machine of the initiators runs as long as the world"),
            disk: format!("late-{number}"),
            policy: Policy {
                clustered: random.chance(1, 4),
                placement: PlacementRule::Agnostic,
                ..any_policy(cluster.plan(), random)
            },
            old,
            new,
            seed: random.bits(),
        })
    }

    /// Creates the disk and runs `steps` on the hosts' machine. `oracle` names a trial that hangs.
    pub(super) async fn run<F: Future<Output = Outcome> + Send + 'static>(
        self,
        oracle: &'static str,
        steps: fn(Self, Random) -> F,
    ) -> Outcome {
        let (console, cluster) = (self.console.clone(), self.cluster.clone());
        let outcome = Arc::new(Mutex::new(None));
        let shared = Arc::clone(&outcome);
        cluster.spawn("late-writes", async move {
            let mut random = Random::from_seed(self.seed);
            self.create_disk(random.bits()).await;
            let ended = steps(self, random).await;
            *shared.lock().expect("no panic under this lock") = Some(ended);
        });
        let ended = || outcome.lock().expect("no panic under this lock");
        let has_ended = async || demand(ended().is_some(), "the trial has not ended");
        console.until(oracle, has_ended).await?;
        ended().take().expect("it has ended")
    }

    pub(super) async fn pause(&self, ms: u64) {
        self.env.sleep(Duration::from_millis(ms)).await;
    }

    /// The logical block address of a block in use.
    pub(super) fn address(&self, block: u64) -> u64 {
        CONTAINER_BYTES / u64::from(self.policy.block_size) - BLOCKS / 2 + block
    }

    /// Blocks that are filled with `byte`.
    pub(super) fn contents(&self, block_count: u32, byte: u8) -> Bytes {
        vec![byte; (block_count * self.policy.block_size) as usize].into()
    }

    /// Cuts the old host's node off from the other nodes, but not from the hosts.
    pub(super) fn isolate_old_node(&self) {
        let others = self.cluster.indexes().into_iter();
        for other in others.filter(|other| *other != self.old) {
            self.cluster.world().cut(self.old, other);
        }
    }

    pub(super) fn heal(&self) {
        self.cluster.world().heal_links();
        self.cluster.world().resume(self.old);
    }

    /// Asks the root, since operators cannot choose a container size.
    async fn create_disk(&self, nonce: u64) {
        let command = RootCommand::CreateDisk {
            nonce,
            name: self.disk.clone(),
            size_bytes: 2 * CONTAINER_BYTES,
            container_bytes: CONTAINER_BYTES,
            policy: self.policy.clone(),
            description: String::new(),
        };
        loop {
            if let Some(node) = self.console.any_node() {
                let outcome = ask(self.cluster.world(), &node, command.clone()).await;
                (self.console).note(format!("creating {}: {outcome:?}", self.disk));
                if matches!(outcome, Some(RootOutcome::Disk(_))) {
                    return;
                }
            }
            self.pause(RETRY_PAUSE_MS).await;
        }
    }

    /// Whether the root says that the old host's node does not hold the disk.
    pub(super) async fn has_old_lease_ended(&self) -> bool {
        let nodes = [self.old, self.new].map(|node| self.cluster.node(node));
        let [Some(old), Some(new)] = nodes else {
            return false;
        };
        let (groups, name) = (new.groups().clone(), self.disk.clone());
        let limit = Duration::from_secs(2);
        let listing = async move { groups.disk_entries(Some(&name), limit).await.ok() };
        let listed = self.console.run_on(&new, limit, listing).await.flatten();
        listed.is_some_and(|listed| {
            let mut holders = listed.entries.iter().flat_map(|it| &it.record.attachments);
            holders.all(|held| held.session.node != old.id())
        })
    }

    async fn report(&self) -> Option<Box<DiskReport>> {
        let name = self.disk.clone();
        let reply = self.console.ask(&AdminRequest::ReportDisk { name }).await;
        match reply.done()? {
            AdminReply::DiskReport(report) => Some(report),
            other => panic!("unexpected reply to a request for a disk: {other:?}"),
        }
    }

    /// Asks once for a QoS limit.
    pub(super) async fn limit_iops(&self, iops: u64) -> Option<()> {
        let report = self.report().await?;
        let mut edit = DiskEdit::default();
        edit.qos.iops = Edit::Set(iops);
        let request = AdminRequest::Tenancy(TenancyRequest::ChangeDisk {
            name: self.disk.clone(),
            disk: report.view.record.disk,
            revision: report.revision,
            edit: Box::new(edit),
        });
        self.console.retry(&request).await.done().map(drop)
    }

    /// Asks once for a snapshot.
    pub(super) async fn snapshot(&self, nonce: u64) {
        let request = SnapshotRequest::Create {
            nonce,
            disks: vec![self.disk.clone()],
            name: format!("s{nonce}"),
            description: String::new(),
            keep_ms: None,
        };
        self.console.snapshots(request).await;
    }
}
