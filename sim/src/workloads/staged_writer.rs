//! A scripted writer of feature levels 7 to 16: it opens a range, stores blobs under it, and dies.
//!
//! No proxy of this build stages writes, but an earlier release may have left such a range open. The
//! trial runs on the healed cluster, with a disk of its own.
//!
//! Invariant: the script obeys the old writer's rules. Its writes do not overlap, and one counts as
//! acknowledged only if a quorum of the range's members has stored it while the lease held.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{BlobName, ContainerId, ContainerIndex, Random, Sequence, StoreId};
use hedgerow_net::{CallOptions, GroupClient, Message, ServiceId};
use hedgerow_node::Node;
use hedgerow_protocol::{
    BlobHeader, DiskRecord, Grant, HBlockReply, HBlockRequest, LEASE_MS, Placement, PlacementRule,
    Policy, ProxySession, RangeId, RangeMember, RootCommand, RootOutcome, SERVICE_HBLOCK,
    ShardCommand, ShardOutcome, ShardReply, ShardRequest, StagingCommand, Version, decode, encode,
};
use hedgerow_proxy::encode_units;

use super::journal::Journal;
use crate::cluster::Cluster;
use crate::cluster::console::Console;
use crate::failure::Failure;
use crate::oracles::new_disk::eventually;
use crate::oracles::staging::{ORACLE, await_closed};
use crate::plan::Release;
use crate::plan::streams::identity_seed;
use crate::view::asking::{ASK_TIMEOUT, on_node};

const DISK: &str = "staged";
const BLOCK_BYTES: u32 = 4096;
const CONTAINER_BYTES: u64 = 1 << 20;
/// More than one page of a seal, and than a recovery copies at once.
const WRITES_MAX: u64 = 20;

/// What the script has left behind.
pub(crate) struct LeftOpen {
    /// For each block, from the first on, whether its write was acknowledged.
    pub(crate) acknowledged: Vec<bool>,
}

/// The contents of the write to `block`.
fn contents(block: usize) -> Bytes {
    let byte = u8::try_from(block + 1).expect("there are few writes");
    vec![byte; BLOCK_BYTES as usize].into()
}

/// Runs the trial in the seeds that have the class `bursts`, and need not fear for a node.
///
/// # Errors
/// The oracle has fired.
pub(crate) async fn run(cluster: &Cluster, journal: &Journal) -> Result<(), Failure> {
    let plan = cluster.plan();
    let is_sound =
        plan.release == Release::Newest && plan.incidents.is_none() && plan.restoration.is_none();
    if !(plan.bursts && plan.wide_draws && is_sound && plan.policy.replication_factor >= 3) {
        return Ok(());
    }
    journal.begins(cluster.world(), "staged writes");
    let mut random = Random::from_seed(identity_seed(plan.seed, "staged writes", [0]));
    let Some(left) = write_and_die(cluster, random.bits()).await? else {
        return Ok(());
    };
    if random.chance(1, 2) {
        // Nobody attaches the disk, so a compactor recovers the range.
        await_closed(cluster.world(), cluster).await?;
    }
    read_back(cluster, &left).await
}

/// Creates the disk and runs the script. `None`: it has opened no range.
pub(crate) async fn write_and_die(
    cluster: &Cluster,
    seed: u64,
) -> Result<Option<LeftOpen>, Failure> {
    let (world, console) = (cluster.world(), Console::new(cluster));
    let create = RootCommand::CreateDisk {
        nonce: seed,
        name: DISK.into(),
        size_bytes: CONTAINER_BYTES,
        container_bytes: CONTAINER_BYTES,
        policy: Policy {
            replication_factor: cluster.plan().policy.replication_factor,
            residence: cluster.plan().policy.residence,
            placement: PlacementRule::Agnostic,
            block_size: BLOCK_BYTES,
            compression: false,
            ..Policy::default()
        },
        description: String::new(),
    };
    let (node, disk) = eventually(world, ORACLE, async || {
        let node = console.any_node().ok_or("no node runs")?;
        let (groups, create) = (node.groups().clone(), create.clone());
        let creating = async move { groups.root_command(create, ASK_TIMEOUT).await };
        match on_node(world, &node, creating).await {
            Some(Ok(RootOutcome::Disk(disk))) => Ok((node, disk)),
            other => Err(format!("creating {DISK}: {other:?}")),
        }
    })
    .await?;
    let script = Box::pin(stage_writes(node.clone(), disk, Random::from_seed(seed)));
    let Some(writes) = on_node(world, &node, script).await.flatten() else {
        console.note("staged writer: no range was opened".into());
        return Ok(None);
    };
    for (name, _) in writes
        .iter()
        .filter(|(_, is_acknowledged)| *is_acknowledged)
    {
        cluster.watch().staged.acknowledged(*name);
    }
    let acknowledged = Vec::from_iter(writes.into_iter().map(|(_, it)| it));
    console.note(format!("staged writer: acknowledged {acknowledged:?}"));
    Ok(Some(LeftOpen { acknowledged }))
}

/// Returns each write's blob, and whether the write was acknowledged. It commits none.
async fn stage_writes(
    node: Node,
    disk: DiskRecord,
    mut random: Random,
) -> Option<Vec<(BlobName, bool)>> {
    let (env, groups) = (node.env(), node.groups());
    let session = ProxySession {
        node: groups.rpc().identity().node,
        incarnation: random.bits(),
    };
    let lease_end = env.now() + Duration::from_millis(LEASE_MS);
    let attach = RootCommand::Attach {
        disk: disk.disk,
        session,
        nonce: 1,
    };
    let RootOutcome::Granted(grant) = groups.root_command(attach, ASK_TIMEOUT).await.ok()? else {
        return None;
    };
    let (container, placement) = open_range(groups, &grant).await?;
    let (mut writes, quorum) = (Vec::new(), usize::from(placement.write_quorum));
    for block in 0..=random.below(WRITES_MAX) {
        let name = BlobName {
            container,
            writer: grant.writer,
            sequence: Sequence(block + 1),
        };
        // From a single copy to all of them; the first write has a quorum.
        let mut stores = Vec::from_iter(placement.writable().map(|member| member.store));
        let least = if block == 0 { quorum } else { 1 };
        let copies = least + random.index(stores.len() + 1 - least);
        let mut stored = 0;
        for _ in 0..copies {
            let store = stores.remove(random.index(stores.len()));
            let blob = (name, writes.len());
            stored += usize::from(
                send(groups, (&grant, &placement), blob, store)
                    .await
                    .is_some(),
            );
        }
        writes.push((name, stored >= quorum && env.now() < lease_end));
    }
    Some(writes)
}

/// Fences and places the disk's container, and opens a range on all its members.
async fn open_range(groups: &GroupClient, grant: &Grant) -> Option<(ContainerId, Placement)> {
    let (disk, generation) = (&grant.disk, grant.disk.generation);
    let container = ContainerId {
        family: disk.family,
        disk: disk.disk,
        index: ContainerIndex(0),
    };
    let group = groups.directory().shard_of(container)?;
    let propose = async |command| {
        let outcomes = groups
            .shard_commands(group, vec![command], ASK_TIMEOUT)
            .await;
        outcomes.ok()?.pop()
    };
    let (writers, layer) = (vec![grant.writer], disk.layers[0]);
    propose(ShardCommand::Fence {
        container,
        generation,
        writers,
        layer,
    })
    .await?;
    let policy = disk.policy.clone();
    let place = ShardRequest::EnsurePlaced {
        container,
        generation,
        policy,
    };
    let ShardReply::Placed { placement } = groups.shard(group, place, ASK_TIMEOUT).await.ok()?
    else {
        return None;
    };
    let members = placement.writable().map(|it| RangeMember {
        store: it.store,
        domain: 0,
    });
    let open = StagingCommand::Open {
        container,
        id: RangeId {
            writer: grant.writer,
            number: 1,
        },
        generation,
        epoch: placement.epoch,
        members: members.collect(),
    };
    let is_open = propose(ShardCommand::Staging(open)).await? == ShardOutcome::Done;
    is_open.then_some((container, placement))
}

/// Sends the write of `block` to `store`. `None`: it was not acknowledged.
async fn send(
    groups: &GroupClient,
    (grant, placement): (&Grant, &Placement),
    (name, block): (BlobName, usize),
    store: StoreId,
) -> Option<()> {
    let (units, payload) = encode_units(&contents(block), false);
    let header = BlobHeader {
        name,
        layer: grant.disk.layers[0],
        first_block: u32::try_from(block).ok()? * (BLOCK_BYTES / 512),
        version: Version {
            writer: name.writer,
            sequence: name.sequence,
        },
        units,
        key: 0,
        moved: Vec::new(),
    };
    let request = HBlockRequest::Store {
        store,
        header,
        generation: grant.disk.generation,
        epoch: placement.epoch,
    };
    let (peer, service) = (
        groups.directory().peer_of_store(store)?,
        ServiceId(SERVICE_HBLOCK),
    );
    let (message, options) = (
        Message::new(encode(&request), payload),
        CallOptions::within(ASK_TIMEOUT),
    );
    let reply = groups
        .rpc()
        .call_with(&peer, service, message, options)
        .await;
    (decode::<HBlockReply>(&reply.ok()?.head).ok()? == HBlockReply::Stored).then_some(())
}

/// Attaches the disk. Each acknowledged write must be there, and each other one whole or not at all.
pub(crate) async fn read_back(cluster: &Cluster, left: &LeftOpen) -> Result<(), Failure> {
    let (world, console) = (cluster.world(), Console::new(cluster));
    let length = left.acknowledged.len() as u64 * u64::from(BLOCK_BYTES);
    let read = eventually(world, ORACLE, async || {
        let node = console.any_node().ok_or("no node runs")?;
        let proxy = node.proxy().ok_or("the node has no proxy")?;
        let reading = async move {
            let disk = proxy
                .attach(DISK)
                .await
                .map_err(|error| error.to_string())?;
            let read = disk.read(0, length).await;
            proxy.release(disk);
            read.map_err(|error| error.to_string())
        };
        on_node(world, &node, reading)
            .await
            .ok_or("the node has stopped")?
    })
    .await?;
    let blocks = read.chunks(BLOCK_BYTES as usize).zip(&left.acknowledged);
    for (block, (bytes, is_acknowledged)) in blocks.enumerate() {
        let is_absent = bytes.iter().all(|byte| *byte == 0);
        if bytes != contents(block) && (*is_acknowledged || !is_absent) {
            let text = format!(
                "block {block} of {DISK} does not hold its staged write after the recovery"
            );
            return Err(Failure::correctness(ORACLE, text));
        }
    }
    cluster.no_invariant_broke()?;
    cluster.watch().staged.check()
}
