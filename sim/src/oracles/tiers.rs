//! Containers of the residence `auto` start on flash; hot ones, whether read or written, end on
//! flash, and cold ones on HDD. With one kind of pool they all stay there.
//!
//! Asked of a new disk when all is quiet. The kinds of pools come from the world.
//! Does not: watch the copies during a move; [`retirements`](super::retirements) does.

use bytes::Bytes;
use hedgerow_env::VirtualDiskId;
use hedgerow_node::Node;
use hedgerow_protocol::Residence::{Flash, Hdd};
use hedgerow_protocol::{Policy, Residence, Roles, RootCommand, RootOutcome, TierSettings};
use hedgerow_proxy::{OperationTag, Proxy};

use super::census::{ASK_TIMEOUT, Census, Host, host_of};
use super::new_disk::{CONTAINER_BYTES, NewDisk, eventually};
use crate::failure::Failure;
use crate::view::ReadOnlyCluster;
use crate::view::asking::on_node;
use crate::world::World;

const ORACLE: &str = "tiers";
const BLOCK_BYTES: usize = 4096;
/// Reads, and writes, between two looks.
const BURST: u64 = 8;
/// One burst makes a container hot.
const EAGER: TierSettings = TierSettings {
    window_ms: 2_000,
    hot_requests: BURST,
    cold_after_ms: 3_000,
    flash_limit_percent: 85,
};
/// Nothing becomes hot or cold.
const STILL: TierSettings = TierSettings {
    hot_requests: 1_000_000_000,
    cold_after_ms: 86_400_000,
    ..EAGER
};

/// Ends the moves between tiers, so that the cluster can come to rest.
///
/// # Errors
/// The root does not take the settings.
pub(crate) async fn hold_still(world: &World, cluster: &ReadOnlyCluster) -> Result<(), Failure> {
    configure(world, cluster, STILL).await
}

async fn configure(
    world: &World,
    cluster: &ReadOnlyCluster,
    tiers: TierSettings,
) -> Result<(), Failure> {
    eventually(world, ORACLE, async || {
        for (_, node) in cluster.nodes() {
            let groups = node.groups().clone();
            let setting = async move {
                let view = groups.cluster_view(ASK_TIMEOUT).await.ok()?;
                let row = &view.state.settings;
                let (revision, mut settings) = (row.revision, row.settings.clone());
                settings.set_tiers(tiers);
                let command = RootCommand::SetSettings { revision, settings };
                groups.root_command(command, ASK_TIMEOUT).await.ok()
            };
            if on_node(world, &node, setting).await == Some(Some(RootOutcome::Done)) {
                return Ok(());
            }
        }
        Err("the root did not accept new tiering settings".into())
    })
    .await
}

/// Uses one half of a new disk, and then the other.
///
/// # Errors
/// A container starts or stays on the wrong tier, or reads wrong.
pub(crate) async fn check(world: &World, cluster: &ReadOnlyCluster) -> Result<(), Failure> {
    let census = eventually(world, ORACLE, async || Census::take(cluster).await).await?;
    let (flash, hdd) = (nodes_with(&census, Flash), nodes_with(&census, Hdd));
    let mut nodes = cluster.nodes().into_iter();
    let client = nodes.find_map(|(_, node)| node.proxy().map(|proxy| (node, proxy)));
    let Some(client) = client else {
        return Ok(());
    };
    let copies = [flash, hdd, 2].into_iter().filter(|nodes| *nodes > 0).min();
    let new = NewDisk {
        oracle: ORACLE,
        containers: 4,
        policy: Policy {
            replication_factor: copies
                .and_then(|copies| copies.try_into().ok())
                .unwrap_or(1),
            residence: Residence::Auto,
            ..Policy::default()
        },
    };
    let disk = new.make(world, cluster).await?.disk;
    let hot = if flash > 0 { Flash } else { Hdd };
    let cold = if hdd > 0 { Hdd } else { Flash };
    // Nothing moves yet, so a container that started elsewhere stays there.
    eventually(world, ORACLE, async || {
        expect(cluster, disk, [hot; 4]).await
    })
    .await?;
    configure(world, cluster, EAGER).await?;
    for (first, expected) in [(0, [hot, hot, cold, cold]), (2, [cold, cold, hot, hot])] {
        eventually(world, ORACLE, async || {
            burst(world, &client, first).await?;
            expect(cluster, disk, expected).await
        })
        .await?;
    }
    let (node, proxy) = client;
    let detaching = async move { proxy.detach(&proxy.attachment_of(disk)?).await.ok() };
    on_node(world, &node, detaching).await;
    hold_still(world, cluster).await
}

fn nodes_with(census: &Census, kind: Residence) -> usize {
    let has = |host: &&Host| {
        host.roles.contains(Roles::HBLOCK) && host.stores.values().any(|own| *own == kind)
    };
    census.hosts.iter().filter(has).count()
}

/// Only reads the container `first`, and only writes the next.
async fn burst(world: &World, (node, proxy): &(Node, Proxy), first: u64) -> Result<(), String> {
    let proxy = proxy.clone();
    let using = async move {
        let disk = proxy.attach(ORACLE).await.map_err(|e| e.to_string())?;
        let (offset, data) = (first * CONTAINER_BYTES, Bytes::from(vec![1; BLOCK_BYTES]));
        for number in 1..=BURST {
            let read = disk.read(offset, BLOCK_BYTES as u64).await;
            let read = read.map_err(|error| error.to_string())?;
            assert_eq!(
                read, data,
                "the data of container {first} changed when it moved between tiers"
            );
            let written = disk.write(offset + CONTAINER_BYTES, data.clone(), OperationTag(number));
            written.await.map_err(|error| error.to_string())?;
        }
        Ok(())
    };
    let used = on_node(world, node, using).await;
    used.unwrap_or_else(|| Err("a client's I/O hangs on a tiered disk".into()))
}

/// Whether every member of each container is on the kind of pool that is `expected` of it.
async fn expect(
    cluster: &ReadOnlyCluster,
    disk: VirtualDiskId,
    expected: [Residence; 4],
) -> Result<(), String> {
    let census = Census::take(cluster).await?;
    for (index, expected) in (0..).zip(expected) {
        let mut all = census.containers.iter();
        let placed = all.find(|one| (one.container.disk, one.container.index.0) == (disk, index));
        let placed = placed.ok_or_else(|| format!("container {index} has no placement"))?;
        let kind = |store| host_of(&census.hosts, store).map(|host| host.stores[&store]);
        let members = placed.placement.members.iter();
        let kinds: Vec<_> = members.map(|member| kind(member.store)).collect();
        if kinds.iter().any(|kind| *kind != Some(expected)) {
            return Err(format!(
                "container {index} should be on {expected:?}, but its members are on {kinds:?}"
            ));
        }
    }
    Ok(())
}
