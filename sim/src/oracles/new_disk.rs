//! A disk that an operator makes when all is quiet, with a block written in every container of it: what oracles on the
//! placement of new containers look at.
//!
//! Does not: judge where its containers are placed, or delete it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::ContainerId;
use hedgerow_protocol::{DiskRecord, Placement, Policy, RootCommand, RootOutcome};
use hedgerow_proxy::OperationTag;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::map;
use crate::failure::Failure;
use crate::view::ReadOnlyCluster;
use crate::view::asking::on_node;
use crate::world::World;

/// Whatever is asked of a quiet cluster is done within this time.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const ASK_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(500);
pub(super) const CONTAINER_BYTES: u64 = 1 << 20;

/// The disk to be made, named after the oracle that asks for it.
pub(super) struct NewDisk {
    pub(super) oracle: &'static str,
    pub(super) containers: u64,
    pub(super) policy: Policy,
}

impl NewDisk {
    /// Makes and uses it: one node after the other is asked to.
    ///
    /// # Errors
    /// None of them could within [`TIMEOUT`].
    pub(super) async fn make(
        &self,
        world: &World,
        cluster: &ReadOnlyCluster,
    ) -> Result<DiskRecord, Failure> {
        let mut turn = 0;
        eventually(world, self.oracle, async || {
            let nodes = cluster.nodes();
            let node = nodes.get(turn % nodes.len().max(1));
            turn += 1;
            let (_, node) = node.ok_or("no node runs")?;
            let made = on_node(world, node, self.work(world, node)).await;
            made.flatten()
                .ok_or_else(|| "a new disk could not be created and written".into())
        })
        .await
    }

    /// What a node does for it.
    fn work(
        &self,
        world: &World,
        node: &hedgerow_node::Node,
    ) -> impl Future<Output = Option<DiskRecord>> + Send + use<> {
        let (name, containers) = (self.oracle, self.containers);
        let block_size = usize::try_from(self.policy.block_size).expect("32 bits");
        let command = RootCommand::CreateDisk {
            nonce: xxh3_64_with_seed(name.as_bytes(), world.seed()),
            name: name.into(),
            size_bytes: containers * CONTAINER_BYTES,
            container_bytes: CONTAINER_BYTES,
            policy: self.policy.clone(),
            description: String::new(),
        };
        let (groups, proxy) = (node.groups().clone(), node.proxy());
        async move {
            let made = groups.root_command(command, ASK_TIMEOUT).await.ok()?;
            let RootOutcome::Disk(record) = made else {
                return None;
            };
            let proxy = proxy?;
            let disk = proxy.attach(name).await.ok()?;
            let data = Bytes::from(vec![1; block_size]);
            for container in 0..containers {
                let offset = container * CONTAINER_BYTES;
                let written = disk.write(offset, data.clone(), OperationTag(container + 1));
                written.await.ok()?;
            }
            drop(proxy.detach(&disk).await);
            Some(record)
        }
    }
}

/// The placement of every container of `disk` that has one.
///
/// # Errors
/// A shard does not answer: `oracle` could not judge.
pub(super) async fn placements(
    cluster: &ReadOnlyCluster,
    disk: &DiskRecord,
    oracle: &'static str,
) -> Result<BTreeMap<ContainerId, Placement>, Failure> {
    let mut placements = BTreeMap::new();
    for container in map::containers(cluster, disk, oracle).await? {
        let named = map::named(cluster, disk, container, oracle).await?;
        placements.extend(named.placements);
    }
    Ok(placements)
}

/// Tries until it works out.
///
/// # Errors
/// It did not within [`TIMEOUT`], and what it lacked last.
pub(crate) async fn eventually<T>(
    world: &World,
    oracle: &'static str,
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, Failure> {
    let give_up_ns = world.now_ns() + u64::try_from(TIMEOUT.as_nanos()).expect("a minute");
    loop {
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(lack) if world.now_ns() >= give_up_ns => {
                return Err(Failure::liveness(
                    oracle,
                    format!("after waiting {TIMEOUT:?}: {lack}"),
                ));
            }
            Err(_) => world.sleep(PAUSE).await,
        }
    }
}
