//! Waits until the cluster has healed and come to rest, and runs the oracles that watch it move.
//!
//! Applies only while the faults are survivable.

use std::time::Duration;

use hedgerow_env::{ContainerId, MapEpoch, PlacementEpoch};

use super::Cluster;
use super::attendance::Attendance;
use super::convergence::absentee;
use crate::failure::Failure;
use crate::oracles::census::Census;
use crate::oracles::drains::Drains;
use crate::oracles::retirements::Retirements;
use crate::oracles::{coding, replication, report, voters};
use crate::plan::nanoseconds;
use crate::world::World;

/// Covers the verdict on a dead node, a short `rebuild-after` (longer for a rack), and the moves.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(180);
/// The cluster is at rest once nothing has moved for so long: more than a round of its leaders.
const REST: Duration = Duration::from_secs(4);
/// Between two looks.
const PAUSE: Duration = Duration::from_secs(1);

/// Watches retirements and drains for the rest of the run.
pub(crate) fn watch(cluster: &Cluster) {
    let watched = cluster.clone();
    cluster.spawn("healing-watch", async move {
        let (mut retirements, mut drains) = (Retirements::default(), Drains::default());
        let failure = loop {
            watched.world().sleep(PAUSE).await;
            if !watched.survival().is_survivable() {
                return;
            }
            let retired = retirements.look(&watched).await;
            if let Err(failure) = retired.and(drains.look(&watched).await) {
                break failure;
            }
        };
        watched.alarm().raise(failure);
    });
}

/// Judges what nodes have said and done, and starts those that stopped.
pub(crate) async fn attend(cluster: &Cluster, attendance: &mut Attendance) -> Result<(), Failure> {
    cluster.no_invariant_broke()?;
    for index in cluster.indexes() {
        cluster.start_again(index);
    }
    attendance.look(cluster.world(), cluster, false);
    Ok(())
}

/// What changes with every move.
type Epochs = (MapEpoch, Vec<(ContainerId, PlacementEpoch)>);

fn epochs(census: &Census) -> Epochs {
    let containers = census.containers.iter();
    let containers = containers.map(|placed| (placed.container, placed.placement.epoch));
    (census.table.epoch, containers.collect())
}

/// Waits until containers and groups are where they belong, stay there, and are reported so.
/// Returns whether every disk has all its copies; false also where nothing is demanded.
///
/// # Errors
/// That is not so within [`TIMEOUT`].
pub(crate) async fn await_rest(world: &World, cluster: &Cluster) -> Result<bool, Failure> {
    let give_up_ns = world.now_ns() + nanoseconds(TIMEOUT);
    let mut attendance = Attendance::default();
    let mut standing = None;
    while cluster.survival().is_survivable() {
        attend(cluster, &mut attendance).await?;
        set_slow_clocks(cluster);
        match look(cluster, &mut standing).await {
            Ok(is_whole) => return Ok(is_whole),
            Err((oracle, text)) if world.now_ns() >= give_up_ns => {
                let text = format!("healing has not finished after {TIMEOUT:?}: {text}");
                return Err(Failure::liveness(oracle, text));
            }
            Err(_) => world.sleep(PAUSE).await,
        }
    }
    Ok(false)
}

/// `standing` has the epochs of the last look, and since when they stand.
async fn look(
    cluster: &Cluster,
    standing: &mut Option<(Epochs, u64)>,
) -> Result<bool, (&'static str, String)> {
    let blame = |oracle| move |text| (oracle, text);
    absentee(cluster).map_or(Ok(()), |text| Err(("convergence", text)))?;
    let census = Census::take(cluster).await.map_err(blame("rest"))?;
    let (now_ns, epochs) = (cluster.world().now_ns(), epochs(&census));
    let before = standing.take_if(|(before, _)| *before != epochs);
    let (epochs, since_ns) = standing.get_or_insert((epochs, now_ns));
    replication::judge_all(&census).map_err(blame("replication"))?;
    voters::judge_all(&census, cluster.group_replicas()).map_err(blame("voters"))?;
    coding::judge_all(&census).map_err(blame(coding::ORACLE))?;
    if now_ns < *since_ns + nanoseconds(REST) {
        let text = format!(
            "placements or Raft memberships keep changing\n  before: {before:?}\n  now: \
             {epochs:?}"
        );
        return Err(("rest", text));
    }
    let reported = report::check(cluster, &census).await;
    reported.map_err(blame("report"))?;
    let companions = (census.containers.iter()).filter(|it| it.container.scheme().is_some());
    let mut disks = (census.disks.values().cloned()).chain(companions.map(|it| census.wanted(it)));
    Ok(!disks.any(|wanted| replication::is_blocked(&census.hosts, &wanted)))
}

/// Data gets cold so much later, at most, because the clocks disagree.
const CLOCK_GAP_MS_MAX: u64 = 10_000;

/// Where half of the clocks are far behind the others, data would take hours to get cold.
pub(crate) fn set_slow_clocks(cluster: &Cluster) {
    let nodes = cluster.nodes();
    let times = nodes.iter().map(|(_, node)| node.env().cluster_time());
    // A node that has not read the other clocks yet has no earliest time.
    let mut gaps = (times.filter(|it| it.earliest.0 > 0)).map(|it| it.latest.0 - it.earliest.0);
    if !cluster.plan().has_erasure() || gaps.all(|gap| gap <= CLOCK_GAP_MS_MAX) {
        return;
    }
    let walls = nodes.iter().map(|(_, node)| node.env().wall().0);
    let latest = walls.max().unwrap_or_default();
    for (index, node) in &nodes {
        let behind_ms = latest.saturating_sub(node.env().wall().0);
        cluster
            .world()
            .step_wall(*index, i64::try_from(behind_ms).expect("a few hours"));
    }
}
