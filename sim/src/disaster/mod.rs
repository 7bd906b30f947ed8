//! Disasters: nodes are destroyed for good, and an operator gets the cluster back by its commands.
//!
//! `workload` writes and remembers what was acknowledged, `operator` runs the commands while nodes
//! crash, and `oracle` compares what is read afterwards with that history and with the report.
//!
//! Invariant: a run is a function of its seed.

mod operator;
mod oracle;
mod workload;

use std::time::Duration;

use hedgerow_admin::{AdminClient, AdminError};
use hedgerow_env::{Env, Random};
use hedgerow_node::Node;
use hedgerow_protocol::DumpPage;

use self::oracle::{Claims, Proof};
use self::workload::History;
use crate::oracles::invariants;
use crate::scenario::{Cluster, Failure, Plan, Tunables};
use crate::world::{Crash, FaultAction, NodeIndex, World, WorldConfig, run_in_world};

/// Machines that take the place of lost ones. As many nodes as a group has replicas can be lost.
const SPARES: u16 = 3;
const SECOND: Duration = Duration::from_secs(1);

/// What a seed draws beside its operations.
#[derive(Debug, Clone, Copy)]
struct Disaster {
    nodes: u16,
    /// Of the three replicas of one group. With one, the cluster keeps its quorum.
    victims: usize,
    /// The survivors are cut off for the last operations.
    is_isolated: bool,
    /// The metadata is dumped halfway, and the recovery is given that dump.
    has_dump: bool,
    /// The victims keep their disks, and are started again.
    victims_return: bool,
    /// There is one shard, that is the group, and its dump lacks writes. No seed draws this.
    strikes_all_maps: bool,
}

impl Disaster {
    fn draw(random: &mut Random) -> Self {
        let victims = [1, 2, 2, 2, 3, 3][random.index(6)];
        let nodes = [3, 4, 5][random.index(3)];
        Self {
            nodes: if victims == 2 { nodes } else { nodes.max(4) },
            victims,
            is_isolated: victims > 1 && random.chance(1, 2),
            has_dump: random.chance(1, 2),
            victims_return: victims > 1 && random.chance(1, 2),
            strikes_all_maps: false,
        }
    }
}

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

    /// Some replicas' nodes of one group, and that group.
    fn choose_victims(&self, random: &mut Random) -> (Vec<NodeIndex>, bool) {
        let nodes = self.cluster.nodes();
        let table = nodes[0].1.groups().directory().table();
        let groups = Vec::from_iter([&table.root].into_iter().chain(table.distinct()));
        let hosts = |group: &hedgerow_protocol::GroupRecord| {
            let is_member = |node: &Node| group.members.iter().any(|it| it.node == node.id());
            Vec::from_iter(
                nodes
                    .iter()
                    .filter(|(_, node)| is_member(node))
                    .map(|it| it.0),
            )
        };
        let drawn = random.index(groups.len());
        let mut victims = hosts(groups[drawn.max(self.disaster.strikes_all_maps.into())]);
        while victims.len() > self.disaster.victims {
            victims.remove(random.index(victims.len()));
        }
        let loses_root = hosts(&table.root).iter().all(|host| victims.contains(host));
        (victims, loses_root)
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
        history.work(self, &self.members, random).await;
        if self.disaster.strikes_all_maps {
            history.extend_log(self, random).await;
        }
        self.settle().await?;
        self.env.sleep(5 * SECOND).await;
        let (victims, loses_root) = self.choose_victims(random);
        self.members.retain(|node| !victims.contains(node));
        if self.disaster.is_isolated {
            let sides = vec![
                self.members.clone(),
                [&victims[..], &[self.cluster.machine()]].concat(),
            ];
            self.world.apply(&FaultAction::Partition(sides));
            history.work(self, &victims, random).await;
        }
        for victim in &victims {
            self.world.crash(*victim, Crash::POWER);
        }
        self.world.apply(&FaultAction::HealLinks);
        Ok((
            victims,
            if self.disaster.has_dump || loses_root {
                dump
            } else {
                Vec::new()
            },
        ))
    }

    async fn run(mut self, mut random: Random) -> Result<String, Failure> {
        let (mut history, random) = (History::default(), &mut random);
        let (victims, dump) = self.live(&mut history, random).await?;
        let (claims, kept) = if victims.len() == 1 {
            (self.accept_loss(&history, victims[0]).await?, None)
        } else {
            let (report, kept) = self.recover(&victims, &dump, random).await?;
            if self.disaster.victims_return {
                self.bring_back(&victims).await?;
            }
            let proof = Proof::of(victims.len() == 3, self.disaster.is_isolated);
            (Claims::of_report(report, proof), Some(kept))
        };
        let differences = oracle::judge(&self, &mut history, &claims).await?;
        self.grow(victims.len()).await?;
        history.heal(&self, random).await?;
        if let Some(kept) = kept {
            self.finish(&kept).await?;
        }
        self.settle().await?;
        // Long enough for sweeps and compaction to delete what they take for garbage.
        self.env.sleep(45 * SECOND).await;
        oracle::judge(&self, &mut history, &Claims::exact()).await?;
        invariants::check(&self.world.take_errors(), &self.cluster)?;
        Ok(format!("{:?}: {differences}", self.disaster))
    }
}

/// Runs the disaster of `seed`, and returns a line about it. With `print`, nodes log to standard error.
///
/// # Errors
/// What an oracle has found.
pub fn run(seed: u64, print: bool) -> Result<String, Failure> {
    run_as(seed, print, |_| {})
}

/// As [`run`], after `change` to what the seed has drawn.
fn run_as(seed: u64, print: bool, change: impl FnOnce(&mut Disaster)) -> Result<String, Failure> {
    let mut random = Random::from_seed(seed);
    let (mut disaster, drawn) = (Disaster::draw(&mut random), Plan::draw(seed));
    change(&mut disaster);
    let plan = Plan {
        seed,
        nodes: disaster.nodes + SPARES,
        racks: disaster.nodes + SPARES,
        pools: drawn.pools.min(2),
        shards: drawn
            .shards
            .min(if disaster.strikes_all_maps { 1 } else { 4 }),
        objects: true,
        tunables: Some(Tunables {
            group_replicas: 3,
            ..Tunables::USUAL
        }),
        knobs: drawn.knobs,
        tuning: drawn.tuning,
        ..Plan::plain()
    };
    let config = WorldConfig {
        print,
        ..WorldConfig::new(seed)
    };
    let ran = run_in_world(config, move |world| async move {
        let cluster = Cluster::start_small(&world, &plan, SPARES);
        let env = world.env(cluster.machine()).expect("it never fails");
        let site = Site {
            members: (0..disaster.nodes).map(NodeIndex).collect(),
            env: env.clone(),
            world,
            cluster,
            disaster,
        };
        let (answer, result) = tokio::sync::oneshot::channel();
        env.spawn("operator", async move {
            drop(answer.send(Box::pin(site.run(random)).await))
        });
        result.await.expect("nothing ends the operator")
    });
    let verdict = ran
        .map_err(|failure| Failure::crash("panic", failure.message))?
        .value;
    verdict.map_err(|failure| Failure {
        text: format!("{}; {disaster:?}", failure.text),
        ..failure
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survives(seed: u64, (nodes, victims): (u16, usize), is_isolated: bool) {
        let disaster = Disaster {
            nodes,
            victims,
            is_isolated,
            has_dump: true,
            victims_return: victims > 1,
            strikes_all_maps: victims == 3,
        };
        run_as(seed, false, |drawn| *drawn = disaster).unwrap();
    }

    #[test]
    fn a_stale_minority_reports_all_that_it_lacks() {
        survives(2, (3, 2), true);
    }

    #[test]
    fn a_survivor_that_was_up_to_date_loses_nothing_that_it_has_a_copy_of() {
        survives(13, (3, 2), false);
    }

    #[test]
    fn a_group_without_a_replica_comes_back_from_a_dump_and_the_blobs() {
        survives(18, (4, 3), false);
    }

    #[test]
    fn the_snapshots_of_a_flattened_clone_are_reported_with_what_they_inherit() {
        run(116, false).unwrap();
    }

    #[test]
    fn an_accepted_loss_takes_only_what_was_listed() {
        survives(22, (4, 1), false);
    }
}
