//! Disasters: nodes are destroyed for good, and an operator gets the cluster back by its commands.
//!
//! `workload` writes and remembers what was acknowledged, `operator` runs the commands while nodes
//! crash, and `oracle` compares what is read afterwards with that history and with the report.
//! `burst` leaves writes in the survivors' write log, and demands them back.
//!
//! Invariant: a run is a function of its seed.

mod burst;
mod operator;
mod oracle;
mod outdated;
mod share;
#[cfg(test)]
mod tests;
mod volume;
mod workload;

use std::time::Duration;

use hedgerow_admin::{AdminClient, AdminError};
use hedgerow_env::{Env, Random, event};
use hedgerow_node::Node;
use hedgerow_protocol::{DumpPage, RecoveryReport};

use self::oracle::{Claims, Differences, Proof};
use self::workload::History;
use crate::cluster::{Cluster, opening};
use crate::failure::Failure;
use crate::oracles::{invariants, stuck};
use crate::plan::disaster::SPARES;
use crate::plan::{Disaster, Plan};
use crate::world::{Crash, FaultAction, NodeIndex, World, WorldConfig, run_in_world};

const SECOND: Duration = Duration::from_secs(1);

/// The world of one run, as its operator has it.
struct Site {
    world: World,
    cluster: Cluster,
    /// Of the operator's machine, which never fails.
    env: Env,
    disaster: Disaster,
    /// The nodes that belong to the cluster now.
    members: Vec<NodeIndex>,
}

impl Site {
    fn client(&self, nodes: &[NodeIndex]) -> AdminClient {
        let addresses = nodes.iter().map(|node| self.cluster.address(*node));
        AdminClient::new(self.env.clone(), addresses.collect()).expect("a client does not listen")
    }

    /// A step for the story of a failure.
    fn note(&self, text: &str) {
        event!(self.env, Info, "incident", "{text}");
    }

    /// What `work` returns as a task of the node; `None` if it takes over `limit`, or the node stops.
    async fn on<T, F>(
        &self,
        (index, limit): (NodeIndex, Duration),
        work: impl FnOnce(Node) -> F,
    ) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let node = self.cluster.node(index)?;
        let ((answer, result), working) = (tokio::sync::oneshot::channel(), work(node.clone()));
        (node.env()).spawn("disaster", async move { drop(answer.send(working.await)) });
        self.env.timeout(limit, result).await.ok()?.ok()
    }

    /// Repeats `attempt` until it succeeds, for ten minutes.
    async fn until<T, E, F>(&self, what: &str, mut attempt: impl FnMut() -> F) -> Result<T, Failure>
    where
        E: std::fmt::Display,
        F: Future<Output = Result<T, E>>,
    {
        let give_up = self.env.now() + 600 * SECOND;
        loop {
            match attempt().await.map_err(|error| error.to_string()) {
                Ok(value) => return Ok(value),
                Err(text) if self.env.now() >= give_up => {
                    return Err(Failure::liveness("operator", format!("{what}: {text}")));
                }
                Err(_) => self.env.sleep(SECOND).await,
            }
        }
    }

    /// Waits until the members, and no others, have all copies and all replicas.
    async fn settle(&self) -> Result<(), Failure> {
        let client = self.client(&self.members);
        let look = async || {
            let status = client
                .status()
                .await
                .map_err(|error: AdminError| error.message)?;
            let is_whole = |disk: &hedgerow_admin::NamedDiskHealth| {
                disk.copies.under_replicated_bytes == 0 && disk.copies.outage().is_none()
            };
            let is_settled = status.nodes.len() == self.members.len()
                && status.silent_nodes.is_empty()
                && status.catching_up.is_empty()
                && status.split.is_none()
                && !status.shards.is_empty()
                && status.shards.iter().all(|shard| shard.members.len() == 3)
                && status
                    .disk_health
                    .is_some_and(|disks| disks.iter().all(is_whole));
            is_settled
                .then_some(())
                .ok_or_else(|| status.warnings.join("; "))
        };
        self.until("settling", look).await
    }

    /// The nodes that have a replica of each group, the root first.
    fn replica_hosts(&self) -> Vec<Vec<NodeIndex>> {
        let nodes = self.cluster.nodes();
        let table = nodes[0].1.groups().directory().table();
        let hosts = |group: &hedgerow_protocol::GroupRecord| {
            let is_member = |node: &Node| group.members.iter().any(|it| it.node == node.id());
            let hosts = nodes.iter().filter(|(_, node)| is_member(node));
            hosts.map(|(index, _)| *index).collect()
        };
        let groups = [&table.root].into_iter().chain(table.distinct());
        groups.map(hosts).collect()
    }

    /// Draws the victims among the hosts of one group, and returns whether the root is lost too.
    fn choose_victims(&self, random: &mut Random) -> (Vec<NodeIndex>, bool) {
        let hosts = self.replica_hosts();
        let mut victims = hosts[random.index(hosts.len())].clone();
        while victims.len() > self.disaster.victims {
            victims.remove(random.index(victims.len()));
        }
        let loses_root = hosts[0].iter().all(|host| victims.contains(host));
        (victims, loses_root)
    }

    /// Waits until every copy is complete and every follower has had time to catch up.
    async fn catch_up(&self) -> Result<(), Failure> {
        self.settle().await?;
        self.env.sleep(5 * SECOND).await;
        Ok(())
    }

    /// Cuts the survivors off from the victims and from the operator's machine.
    fn isolate(&self, victims: &[NodeIndex]) {
        let survivors = self.members.iter().filter(|node| !victims.contains(node));
        let sides = vec![
            survivors.copied().collect(),
            [victims, &[self.cluster.machine()]].concat(),
        ];
        self.world.apply(&FaultAction::Partition(sides));
    }

    /// Cuts the victims' power, and ends any partition.
    fn destroy(&mut self, victims: &[NodeIndex]) {
        let names = Vec::from_iter(victims.iter().map(ToString::to_string)).join(" ");
        self.note(&format!(
            "the workload ends, and these nodes are destroyed for good: {names}"
        ));
        self.members.retain(|node| !victims.contains(node));
        for victim in victims {
            self.world.crash(*victim, Crash::POWER);
        }
        self.world.apply(&FaultAction::HealLinks);
    }

    /// Until the victims are dark. Returns them, and the dump.
    async fn live(
        &mut self,
        history: &mut History,
        random: &mut Random,
    ) -> Result<(Vec<NodeIndex>, Vec<DumpPage>), Failure> {
        self.settle().await?;
        history.create(self, random).await?;
        history.work(self, &self.members, random).await;
        self.settle().await?;
        let dump = self.until("dumping", || self.dump()).await?;
        self.note("the metadata is backed up, and clients go on writing");
        if self.disaster.variety.is_some() {
            history.write_runs(self, random).await;
        }
        history.work(self, &self.members, random).await;
        self.catch_up().await?;
        let (victims, loses_root) = self.choose_victims(random);
        if self.disaster.is_isolated {
            self.isolate(&victims);
            self.note("the survivors are cut off, and clients go on writing to the others");
            history.work(self, &victims, random).await;
        }
        self.note_last_writes(history, victims[0]).await;
        if self.disaster.variety.is_some_and(|it| it.has_busy_disk) {
            history.keep_busy(self, victims[0], random).await;
        }
        if self.disaster.burst.is_some() {
            history.begin_burst(self, victims[0], random).await;
        }
        self.destroy(&victims);
        Ok((
            victims,
            if self.disaster.has_dump || loses_root {
                dump
            } else {
                Vec::new()
            },
        ))
    }

    /// Runs the drawn disaster, and returns a line about it.
    async fn run(mut self, mut random: Random) -> Result<String, Failure> {
        let (mut history, random) = (History::default(), &mut random);
        let (victims, dump) = self.live(&mut history, random).await?;
        let differences = if let [victim] = victims[..] {
            self.survive_loss(&mut history, victim, random).await?
        } else {
            let surviving = self.survive_recovery(&mut history, &victims, &dump, random);
            surviving.await?.1
        };
        Ok(format!("{}: {differences}", self.disaster.summary()))
    }

    /// Accepts the loss of one node, checks the listed damage, and resumes service.
    async fn survive_loss(
        &mut self,
        history: &mut History,
        victim: NodeIndex,
        random: &mut Random,
    ) -> Result<Differences, Failure> {
        let claims = self.accept_loss(history, victim).await?;
        self.note("the loss is accepted, and everything is compared with the listed damage");
        let differences = oracle::judge(self, history, &claims).await?;
        self.grow(1).await?;
        history.heal(self, random).await?;
        self.check_stable(history).await?;
        Ok(differences)
    }

    /// Recovers from the loss of a majority, checks the report, and resumes service.
    async fn survive_recovery(
        &mut self,
        history: &mut History,
        victims: &[NodeIndex],
        dump: &[DumpPage],
        random: &mut Random,
    ) -> Result<(RecoveryReport, Differences), Failure> {
        let source = ["the metadata backup", "no backup"][usize::from(dump.is_empty())];
        self.note(&format!("the operator runs `recover` with {source}"));
        let (report, kept) = self.recover(victims, dump, random).await?;
        self.note("the cluster is recovered, and everything is compared with the report");
        if self.disaster.victims_return {
            self.bring_back(victims).await?;
        }
        let proof = Proof::of(victims.len() == 3, self.disaster.is_isolated);
        let mut claims = Claims::of_report(&report, proof);
        claims.logged = self.logged_cells(&history.burst).await?;
        claims.proven = self.proven_cells(history).await?;
        let differences = oracle::judge(self, history, &claims).await?;
        self.grow(victims.len()).await?;
        share::check_preallocation(self).await?;
        history.heal(self, random).await?;
        self.finish(&kept).await?;
        self.check_stable(history).await?;
        Ok((report, differences))
    }

    /// Checks that the repaired cluster loses nothing more.
    async fn check_stable(&self, history: &mut History) -> Result<(), Failure> {
        self.settle().await?;
        self.note("the cluster is repaired, and everything is read once more");
        // Long enough for sweeps and compaction to delete what they take for garbage.
        self.env.sleep(45 * SECOND).await;
        oracle::judge(self, history, &Claims::exact()).await?;
        invariants::check(&self.world.take_errors(), &self.cluster)
    }
}

/// Runs the disaster of `plan`, which must have one, and returns a line about it. With `print`, nodes log to standard error.
///
/// # Errors
/// What an oracle has found.
pub fn run(plan: Plan, print: bool) -> Result<String, Failure> {
    let disaster = plan.disaster.expect("the class was asked for");
    in_world(plan.seed, print, move |world| async move {
        strike(disaster, &world, &plan).await
    })
}

fn in_world<T, F>(
    seed: u64,
    print: bool,
    scenario: impl FnOnce(World) -> F + Send + 'static,
) -> Result<T, Failure>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Failure>> + 'static,
{
    let config = WorldConfig {
        print,
        ..WorldConfig::new(seed)
    };
    let ran = run_in_world(config, scenario);
    ran.map_err(|failure| Failure::crash("panic", failure.message))?
        .value
}

/// Starts the nodes of `plan`, lives through the disaster, and returns a line about it.
pub(crate) async fn strike(
    disaster: Disaster,
    world: &World,
    plan: &Plan,
) -> Result<String, Failure> {
    let random = Random::from_seed(plan.seed);
    on_site(disaster, world, plan, |site| site.run(random)).await
}

/// Starts the nodes of `plan`, and runs `scenario` as the operator.
async fn on_site<T, F>(
    disaster: Disaster,
    world: &World,
    plan: &Plan,
    scenario: impl FnOnce(Site) -> F + Send + 'static,
) -> Result<T, Failure>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Failure>> + Send + 'static,
{
    let cluster = Cluster::start_small(world, plan, SPARES);
    let env = world.env(cluster.machine()).expect("it never fails");
    let site = Site {
        members: (0..disaster.nodes).map(NodeIndex).collect(),
        env: env.clone(),
        world: world.clone(),
        cluster: cluster.clone(),
        disaster,
    };
    let (answer, result) = tokio::sync::oneshot::channel();
    env.spawn("operator", async move {
        let opened = opening::open_new_disks(&site.cluster).await;
        drop(answer.send(match opened {
            Ok(()) => Box::pin(scenario(site)).await,
            Err(failure) => Err(failure),
        }));
    });
    let verdict = result.await.expect("nothing ends the operator");
    stuck::explained(&cluster, verdict).await
}
