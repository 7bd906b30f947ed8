//! Compactors of a detached disk race with each other and with clients, and die half-way.
//!
//! No client finds the disk held or loses it, every read is right, and in the end the shards' leaders
//! have freed all garbage and fenced every dead compactor. Ordinary seeds seldom get here, since their
//! disks are hardly ever detached.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use hedgerow_env::{ContainerId, Random};
use hedgerow_node::Node;
use hedgerow_pages::shard::garbage::candidates;
use hedgerow_protocol::{PlacementRule, Policy, ROOT_GROUP, RootRefusal};
use hedgerow_proxy::{AttachError, OperationTag, Proxy};

use super::new_disk::{NewDisk, eventually};
use super::{garbage, map};
use crate::failure::Failure;
use crate::view::ReadOnlyCluster;
use crate::view::asking::on_node;
use crate::world::World;

const ORACLE: &str = "takeover";
/// Of so many seeds one has it.
const ONE_OUT_OF: u64 = 4;
const ROUNDS: u8 = 10;
/// Each round writes so much, and discards all but the first block of it.
const WRITE_BYTES: usize = 32 << 10;
const BLOCK_BYTES: usize = 4096;
/// A pass over the small container takes less than this.
const PASS_MICROSECONDS: u64 = 60_000;

/// Runs the races in some seeds.
///
/// # Errors
/// A client was refused, fenced or given wrong data, or garbage or a compactor's fence stays.
pub async fn check(
    world: &World,
    cluster: &ReadOnlyCluster,
    lost_disks: usize,
) -> Result<(), Failure> {
    let mut random = world.random(ORACLE);
    let nodes = cluster.nodes().into_iter().map(|(_, node)| node);
    let proxies: Vec<(Node, Proxy)> = nodes
        .filter_map(|node| node.proxy().map(|proxy| (node, proxy)))
        .collect();
    if random.below(ONE_OUT_OF) != 0 || lost_disks > 0 || proxies.is_empty() {
        return Ok(());
    }
    let policy = Policy {
        replication_factor: cluster.plan().policy.replication_factor.min(2),
        placement: PlacementRule::Agnostic,
        ..Policy::default()
    };
    let new = NewDisk {
        oracle: ORACLE,
        containers: 1,
        policy,
    };
    let disk = new.make(world, cluster).await?;
    let container = map::container(&disk, 0);
    let any = |random: &mut Random| &proxies[random.index(proxies.len())];
    for round in 0..ROUNDS {
        for _ in 0..=random.below(2) {
            start_compactor(any(&mut random), container, &mut random);
        }
        // The last compactors meet no client.
        if round + 1 < ROUNDS {
            world.sleep(within_a_pass(&mut random)).await;
            serve(world, any(&mut random), round).await?;
        }
    }
    let disks = [disk];
    garbage::check(world, cluster, &disks, lost_disks).await?;
    eventually(world, ORACLE, async || {
        no_compactor(cluster, container).await
    })
    .await?;
    serve(world, any(&mut random), ROUNDS - 1).await?;
    garbage::check(world, cluster, &disks, lost_disks).await
}

fn within_a_pass(random: &mut Random) -> Duration {
    Duration::from_micros(random.below(PASS_MICROSECONDS))
}

/// Starts a compactor beside that of the shard's leader. Every other one dies at some point.
fn start_compactor((node, proxy): &(Node, Proxy), container: ContainerId, random: &mut Random) {
    let (env, compactor) = (node.env().clone(), proxy.compactor());
    let lifetime = within_a_pass(random) + Duration::from_secs(random.below(2) * 10);
    node.env().spawn("racing-compactor", async move {
        let compacting = env.timeout(lifetime, compactor.compact(container, false));
        let outcome = compacting.await;
        hedgerow_env::event!(env, Debug, "takeover", "a racing compactor: {outcome:?}");
    });
}

async fn serve(world: &World, (node, proxy): &(Node, Proxy), round: u8) -> Result<(), Failure> {
    let used = on_node(world, node, use_disk(proxy.clone(), round)).await;
    used.unwrap_or_else(|| {
        Err(Failure::liveness(
            ORACLE,
            "a client's I/O hangs on a disk that compactors are working on",
        ))
    })
}

/// Attaches the disk, checks what earlier rounds left, leaves garbage of its own, and detaches.
async fn use_disk(proxy: Proxy, round: u8) -> Result<(), Failure> {
    let wrong = |text: String| {
        Failure::correctness(
            ORACLE,
            format!("a client raced with compactors, and failed in round {round}: {text}"),
        )
    };
    let mut attached = proxy.attach(ORACLE).await;
    // The proxy's idle session may have expired; it begins a new one when it is told so.
    let expired = RootRefusal::LeaseEnded.to_string();
    if matches!(&attached, Err(AttachError::TryAgain(text)) if *text == expired) {
        attached = proxy.attach(ORACLE).await;
    }
    let disk = attached.map_err(|error| match error {
        AttachError::TryAgain(text) => Failure::liveness(ORACLE, text),
        refused => wrong(refused.to_string()),
    })?;
    let mut expected = Vec::new();
    for earlier in 0..round {
        expected.extend([earlier + 1; BLOCK_BYTES]);
        expected.extend([0; WRITE_BYTES - BLOCK_BYTES]);
    }
    let (offset, kept) = (expected.len() as u64, BLOCK_BYTES as u64);
    let change = async {
        let data = Bytes::from(vec![round + 1; WRITE_BYTES]);
        disk.write(offset, data, OperationTag(1)).await?;
        let dead = WRITE_BYTES as u64 - kept;
        disk.zero(offset + kept, dead, OperationTag(2)).await
    };
    let (read, changed) = join(disk.read(0, offset), change).await;
    changed.map_err(|error| wrong(error.to_string()))?;
    if read.map_err(|error| wrong(error.to_string()))? != expected {
        return Err(wrong("the disk no longer holds what was written".into()));
    }
    let detached = proxy.detach(&disk).await;
    detached.map_err(|error| Failure::liveness(ORACLE, error.to_string()))
}

/// Whether no leader's replica admits a compactor to `container`.
async fn no_compactor(cluster: &ReadOnlyCluster, container: ContainerId) -> Result<(), String> {
    for (_, node) in cluster.nodes() {
        for replica in node.replicas() {
            if replica.group() == ROOT_GROUP || !replica.leadership().is_leader {
                continue;
            }
            let (answer, answered) = tokio::sync::oneshot::channel();
            let read = async move {
                let job = replica.read(Box::new(move |view, index| {
                    drop(
                        answer.send(view.and_then(|view| candidates(view, index, u64::MAX, None))),
                    );
                }));
                job.await;
                answered.await.ok()?.ok()?
            };
            let page = on_node(cluster.world(), &node, read).await.flatten();
            let mut found = page.iter().flat_map(|page| &page.found);
            if found.any(|candidate| candidate.container == container) {
                return Err(format!(
                    "container {container} is still fenced for a compactor that has died"
                ));
            }
        }
    }
    Ok(())
}
