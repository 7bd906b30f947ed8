//! The class `full-rebuild`: a cluster that is over 80 % full needs more copies than fit.
//!
//! | oracle | demands |
//! | --- | --- |
//! | `fill-limit` | copies fill no pool past `rebuild-fill-limit`, and stop only near it |
//! | `room` | a host that overwrites its data is never refused |
//! | `room-health` | health says how much waits, and everything is copied once there is room |
//! | `full-rebuild-reads` | the disk holds what was written |
//!
//! Invariant: a run is a function of its plan.

mod host;

use std::collections::BTreeMap;

use hedgerow_admin::{DiskChange, Health};
use hedgerow_env::Random;

use self::host::{CONTAINER_BYTES, CONTAINER_PIECES, Host};
use super::site::{SECOND, Site, text};
use crate::cluster::opening;
use crate::failure::Failure;
use crate::oracles::census::Census;
use crate::oracles::{replication, stuck};
use crate::plan::full_rebuild::{Cause, NODES, Remedy};
use crate::plan::{DISK, FullRebuild, Plan};
use crate::world::{Crash, NodeIndex, World};

const FILL_LIMIT: &str = "fill-limit";
const ROOM: &str = "room";
const HEALTH: &str = "room-health";

const DEFAULT_LIMIT: u8 = 90;
const RAISED_LIMIT: u8 = 94;
/// A pool may exceed the limit by the blobs' headers, and by what Pages writes meanwhile.
const EXCESS_POINTS: u8 = 1;
/// It may stay below by a container, and by what Pages frees meanwhile.
const SHORTFALL_POINTS: u8 = 4;

/// The fill level of each running node's pool, in percent.
fn levels(site: &Site) -> BTreeMap<NodeIndex, u8> {
    let nodes = site.cluster.nodes().into_iter();
    let running = nodes.filter(|(index, _)| site.world.env(*index).is_some());
    let level = |(index, node): (_, hedgerow_node::Node)| {
        Some((index, node.stores().first()?.space().used_percent()))
    };
    running.filter_map(level).collect()
}

struct Run {
    site: Site,
    host: Host,
    random: Random,
    /// It is lost or drained, if any node is.
    leaver: Option<NodeIndex>,
}

/// Starts the nodes of `plan`, and takes them through all steps.
pub(crate) async fn run(rebuild: FullRebuild, world: &World, plan: &Plan) -> Result<(), Failure> {
    let site = Site::start(world, plan, 1);
    let cluster = site.cluster.clone();
    opening::open_new_disks(&cluster).await?;
    let verdict = Box::pin(take_steps(rebuild, site, plan.seed)).await;
    stuck::explained(&cluster, verdict).await
}

async fn take_steps(rebuild: FullRebuild, site: Site, seed: u64) -> Result<(), Failure> {
    let mut random = Random::from_seed(seed);
    let first = u16::try_from(random.below(NODES.into())).expect("small");
    let leaver = (rebuild.cause != Cause::FourthCopy).then_some(NodeIndex((first + 1) % NODES));
    site.settle().await?;
    let host = Host::create(&site, NodeIndex(first)).await?;
    let mut run = Run {
        site,
        host,
        random,
        leaver,
    };
    run.fill(rebuild.used_percent).await?;
    let before = levels(&run.site);
    run.need_copies(rebuild.cause).await?;
    run.await_limit(DEFAULT_LIMIT, before).await?;
    run.host.overwrite(&run.site, &mut run.random).await?;
    if rebuild.raises_limit {
        run.site.world.sleep(30 * SECOND).await;
        let before = levels(&run.site);
        run.configure(|it| it.set_fill_limit(RAISED_LIMIT)).await?;
        run.await_limit(RAISED_LIMIT, before).await?;
    }
    run.make_room(rebuild.remedy).await?;
    run.host.check(&run.site).await?;
    run.site.check_logs(false)
}

impl Run {
    async fn configure(
        &self,
        change: impl Fn(&mut hedgerow_protocol::Settings),
    ) -> Result<(), Failure> {
        let attempt = async || (self.site.client().change_settings(&change).await).map_err(text);
        let changed = self.site.until(("service", "changing a setting"), attempt);
        changed.await.map(drop)
    }

    async fn fill(&mut self, percent: u8) -> Result<(), Failure> {
        let wanted = u32::from(percent) * u32::from(NODES);
        while levels(&self.site).into_values().map(u32::from).sum::<u32>() < wanted {
            for _ in 0..CONTAINER_PIECES {
                let end = self.host.pieces();
                self.host.change(&self.site, end, false).await?;
            }
            // Placement goes by the fill levels that the nodes have reported.
            self.site.world.sleep(SECOND / 4).await;
        }
        self.site.world.sleep(15 * SECOND).await;
        let levels = levels(&self.site);
        self.site.note(&format!("the pools are at {levels:?} %"));
        Ok(())
    }

    async fn need_copies(&self, cause: Cause) -> Result<(), Failure> {
        let site = &self.site;
        self.configure(|it| it.rebuild_after_ms = 5_000).await?;
        let attempt = async || match (cause, self.leaver) {
            (Cause::LostNode, Some(node)) => {
                site.note(&format!("node {node} is lost"));
                site.world.crash(node, Crash::RESET);
                Ok(())
            }
            (_, Some(node)) => {
                let (client, name) = (site.client(), site.world.spec(node).name.clone());
                client.set_draining(&name, true).await.map_err(text)
            }
            (_, None) => {
                let (client, replication_factor) = (site.client(), Some(4));
                let disk = client.show_disk(DISK).await.map_err(text)?;
                let change = DiskChange {
                    replication_factor,
                    ..DiskChange::default()
                };
                (client.change_disk(&disk, change).await.map(drop)).map_err(text)
            }
        };
        site.until(("service", "asking for copies"), attempt).await
    }

    /// Watches the pools, which were at `before`, until the copies wait and have done so for a while.
    async fn await_limit(&self, limit: u8, before: BTreeMap<NodeIndex, u8>) -> Result<(), Failure> {
        let site = &self.site;
        let staying = || {
            levels(site)
                .into_iter()
                .filter(|it| Some(it.0) != self.leaver)
        };
        let excess =
            || staying().find(|(node, level)| *level > before[node].max(limit) + EXCESS_POINTS);
        let is_near = async || match staying().find(|it| it.1 + SHORTFALL_POINTS < limit) {
            Some((node, level)) if excess().is_none() => Err(format!(
                "the pool of node {node} stays at {level} % of {limit} %"
            )),
            _ => Ok(()),
        };
        site.until((FILL_LIMIT, "copying"), is_near).await?;
        site.world.sleep(15 * SECOND).await;
        if let Some((node, level)) = excess() {
            let text = format!("copies have filled node {node} to {level} %, past {limit} %");
            return Err(Failure::correctness(FILL_LIMIT, text));
        }
        let is_reported = async || self.check_health().await;
        site.until((HEALTH, "reporting what waits"), is_reported)
            .await
    }

    /// Health counts each container that lacks a copy on a node that stays.
    async fn check_health(&self) -> Result<(), String> {
        let census = Census::take(&self.site.cluster).await?;
        let leaver = self.leaver.and_then(|it| self.site.cluster.node(it));
        let stays = |node| {
            let is_running = census.hosts.iter().any(|host| host.node == node);
            is_running && leaver.as_ref().is_none_or(|it| it.id() != node)
        };
        let copies = if self.leaver.is_some() { 3 } else { 4 };
        let short = census.containers.iter().filter(|placed| {
            let members = placed.placement.writable().filter(|it| stays(it.node));
            placed.container.index != hedgerow_protocol::LOG_INDEX && members.count() < copies
        });
        let bytes = short.count() as u64 * CONTAINER_BYTES;
        let reported = self.site.health_of(DISK).await?.waiting_for_room_bytes;
        let status = self.site.client().status().await.map_err(text)?;
        let is_said = status
            .warnings
            .iter()
            .any(|it| it.contains("copies wait for"));
        // Overwritten pieces count until they are freed.
        let is_right = bytes > 0 && (bytes..=bytes + bytes / 4).contains(&reported);
        (is_right && is_said && status.health != Health::Ok)
            .then_some(())
            .ok_or_else(|| {
                format!(
                    "{bytes} bytes wait, health has {reported}: {:?}",
                    status.warnings
                )
            })
    }

    /// Nobody does anything else, and every container gets its copies.
    async fn make_room(&mut self, remedy: Remedy) -> Result<(), Failure> {
        match remedy {
            Remedy::NewNode => self.site.cluster.start_one(NodeIndex(NODES)),
            Remedy::Discard => {
                for piece in 0..self.host.pieces() / 2 {
                    self.host.change(&self.site, piece, true).await?;
                }
            }
        }
        let site = &self.site;
        let is_whole = async || {
            let health = site.health_of(DISK).await?;
            if health.waiting_for_room_bytes + health.under_replicated_bytes > 0 {
                return Err(format!("{health:?}"));
            }
            let mut census = Census::take(&site.cluster).await?;
            let leaver = self.leaver.and_then(|it| site.cluster.node(it));
            (census.hosts).retain(|host| leaver.as_ref().is_none_or(|it| it.id() != host.node));
            replication::judge_all(&census)
        };
        site.until((HEALTH, "copying into new room"), is_whole)
            .await
    }
}
