//! On the healed cluster an operator drains and removes two data pools at once, and adds them again.
//!
//! One pool is removed as soon as the cluster accepts that, and the other after `pool drain --wait`. The
//! pools are chosen so that no single shard knows all that they hold.
//!
//! Oracle `pool-drain`: each step ends, and no shard places a container on a pool that is reported as
//! empty or is removed. While both pools are closed, `copies` must find all data on the others.
//! Does not: run under faults; `pool_changes` does.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::try_join_all;
use hedgerow_admin::AdminClient;
use hedgerow_env::{ContainerId, StoreId};
use hedgerow_protocol::{AdminReply, AdminRequest, PoolChange, PoolSettings};

use crate::cluster::console::Console;
use crate::cluster::{Cluster, copies, healing};
use crate::failure::{Failure, demand};
use crate::oracles::census::Census;
use crate::oracles::{disks, replication};
use crate::plan::layout::pool_directory;
use crate::world::DiskIndex;

const ORACLE: &str = "pool-drain";
/// For one `pool drain --wait`, which is then repeated.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// A data pool of a node whose drives are sound.
#[derive(Debug, Clone)]
struct Pool {
    /// The node's id, since its name may be ambiguous.
    node: String,
    directory: String,
    store: StoreId,
    /// The shards that have a container on it, by their positions in the table.
    shards: BTreeSet<usize>,
}

/// Ends with the cluster at rest, and all pools in service.
pub(crate) async fn run(cluster: &Cluster) -> Result<(), Failure> {
    if !(cluster.plan().retires_pools() && cluster.survival().is_survivable()) {
        return Ok(());
    }
    let (console, world) = (Console::new(cluster), cluster.world());
    let census = take_census(&console).await?;
    let has_room = census.containers.iter().all(|placed| {
        let wanted = census.wanted(placed);
        wanted.fits(&census.hosts) && !replication::is_blocked(&census.hosts, &wanted)
    });
    if !has_room {
        return Ok(());
    }
    let pools = choose(data_pools(cluster, &census));
    if pools.is_empty() {
        return Ok(());
    }
    let turns = (cluster.plan().seed / 2..).zip(&pools);
    try_join_all(turns.map(|(turn, pool)| retire(&console, pool, turn.is_multiple_of(2)))).await?;
    let disks = disks::disks(world, cluster).await?;
    let lost_disks = cluster.lost_disks();
    copies::check(
        world,
        cluster,
        &disks,
        lost_disks,
        crate::oracles::copies::PATIENCE,
    )
    .await?;
    for pool in &pools {
        change(&console, pool, PoolChange::Add(PoolSettings::default())).await?;
        change(&console, pool, PoolChange::CancelDrain).await?;
    }
    healing::await_rest(world, cluster).await.map(drop)
}

/// Those that hold a container. A node's first pool stays, and can take their data.
fn data_pools(cluster: &Cluster, census: &Census) -> Vec<Pool> {
    let all_shards = census.table.distinct();
    let position = |container: ContainerId| {
        let shard = census.table.shard_of(container.family, container.index)?;
        all_shards.iter().position(|it| it.group == shard.group)
    };
    let mut pools = Vec::new();
    for (index, node) in cluster.nodes() {
        if cluster.is_gone(index) || cluster.is_damaged(index) || cluster.has_lost_disks(index) {
            continue;
        }
        let stores = node.stores().into_iter();
        let stores = stores.filter(|store| store.directory() != pool_directory(DiskIndex(0)));
        pools.extend(stores.map(|store| Pool {
            node: format!("{:016x}", node.id().0),
            directory: store.directory().to_owned(),
            store: store.id(),
            shards: BTreeSet::from_iter(containers_on(census, store.id()).filter_map(position)),
        }));
    }
    pools.retain(|pool| !pool.shards.is_empty());
    pools
}

fn containers_on(census: &Census, store: StoreId) -> impl Iterator<Item = ContainerId> {
    let placed = census.containers.iter();
    let placed = placed.filter(move |placed| placed.placement.has(store));
    placed.map(|placed| placed.container)
}

/// The pool whose data begins at the latest shard, and of the others one with data of the most shards.
fn choose(mut pools: Vec<Pool>) -> Vec<Pool> {
    pools.sort_by_key(|pool| pool.shards.first().copied());
    let latest = pools.pop();
    let widest = pools.into_iter().max_by_key(|pool| pool.shards.len());
    latest.into_iter().chain(widest).collect()
}

async fn retire(console: &Console, pool: &Pool, waits: bool) -> Result<(), Failure> {
    change(console, pool, PoolChange::Drain).await?;
    if waits {
        let is_drained = async || wait_until_drained(console.cluster(), pool).await;
        console.until(ORACLE, is_drained).await?;
        expect_empty(console, pool, "is reported as drained").await?;
    }
    change(console, pool, PoolChange::Remove).await?;
    expect_empty(console, pool, "was removed").await
}

async fn change(console: &Console, pool: &Pool, change: PoolChange) -> Result<(), Failure> {
    let Pool {
        node, directory, ..
    } = pool;
    let lack = format!("{directory} of node {node} does not accept {change:?}");
    let request = AdminRequest::ChangePool {
        node: node.clone(),
        directory: directory.clone(),
        change,
    };
    let is_accepted = async || {
        let reply = console.request(request.clone()).await;
        demand(reply == Some(AdminReply::Done), &lack)
    };
    console.until(ORACLE, is_accepted).await
}

/// Runs the production client on the operator's machine.
async fn wait_until_drained(cluster: &Cluster, pool: &Pool) -> Result<(), String> {
    let env = cluster.world().env(cluster.machine());
    let env = env.expect("the operator's machine never fails");
    let running = cluster.nodes().into_iter().map(|(index, _)| index);
    let members = running.filter(|index| !cluster.is_gone(*index));
    let addresses = members.map(|index| cluster.address(index)).collect();
    let (pool, (answer, result)) = (pool.clone(), tokio::sync::oneshot::channel());
    cluster.spawn("pool-drain", async move {
        let client = AdminClient::new(env.clone(), addresses).expect("a client does not listen");
        let waiting = client.wait_until_pool_drained(&pool.node, &pool.directory, |_, _| {});
        drop(answer.send(match env.timeout(WAIT_TIMEOUT, waiting).await {
            Ok(drained) => drained.map(drop).map_err(|error| error.message),
            Err(_) => Err(format!("{pool:?} is still draining")),
        }));
    });
    result.await.expect("nothing ends the operator's machine")
}

async fn take_census(console: &Console) -> Result<Census, Failure> {
    let mut census = None;
    let take = async || {
        census = Some(Census::take(console.cluster()).await?);
        Ok(())
    };
    console.until(ORACLE, take).await?;
    Ok(census.expect("the last attempt has taken it"))
}

async fn expect_empty(console: &Console, pool: &Pool, claim: &str) -> Result<(), Failure> {
    let (census, (node, directory)) = (take_census(console).await?, (&pool.node, &pool.directory));
    console.note(format!("{pool:?} {claim}"));
    let Some(container) = containers_on(&census, pool.store).next() else {
        return Ok(());
    };
    let text = format!(
        "{directory} of node {node} {claim}, though it is still a member of container {container}"
    );
    Err(Failure::correctness(ORACLE, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pools_are_one_that_the_first_shard_does_not_know_and_one_that_most_shards_know() {
        let pool = |(store, shards): (u64, &[usize])| Pool {
            node: String::new(),
            directory: String::new(),
            store: StoreId(store),
            shards: shards.iter().copied().collect(),
        };
        let held: [&[usize]; 4] = [&[0], &[2, 3], &[0, 1, 3], &[1]];
        let chosen = choose((0..).zip(held).map(pool).collect());
        assert!(chosen.iter().map(|pool| pool.store.0).eq([1, 2]));
    }
}
