//! The settings, disks and clients of a scenario file, as parts of its plan.
//!
//! Invariant: what the cluster cannot hold is refused here, since a run would leave it out silently.

use std::collections::BTreeSet;
use std::time::Duration;

use hedgerow_env::Scheme;
use hedgerow_protocol::{Location, Policy, REBUILD_AFTER_MS, REPLICATION_FACTOR_MAX};
use toml::Spanned;

use super::document::{Cluster, Disk, Document, Drain, Extra, Key, Workload};
use super::faults::within_run;
use super::time::Time;
use super::{Mistake, number, sites};
use crate::oracles::stripes::Spread;
use crate::plan::large_io::with_large_blobs;
use crate::plan::{Move, OTHER_DISKS_MAX, OperatorAction, OperatorOp, Plan, SettingsEdit};
use crate::tape::{POOLS_MAX, SAFETY_S_MAX};
use crate::world::NodeIndex;

const DURATION_DEFAULT: Duration = Duration::from_secs(30);
const PAUSE_DEFAULT: Duration = Duration::from_millis(100);
/// With a longer pause the clients of a healthy cluster would miss the oracles' deadlines.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Enough for every node of a small cluster to hold some.
const CONTAINERS_DEFAULT: u32 = 16;
/// A disk that an operator makes has at most 256 halves of containers.
const CONTAINERS_MAX: u32 = 128;
/// Clients use so many blocks around each border between two containers.
const BLOCKS_AT_A_BORDER: u64 = 3;
/// More clients on the same few blocks make histories that the checker cannot decide.
const CLIENTS_MAX: u32 = 8;
/// Stalls are measured in steps of 50 ms.
const STALL_MAX_MIN: Duration = Duration::from_millis(200);
/// A node refuses to start with less memory for each pool.
const POOL_MEMORY_BYTES: u64 = 32 << 20;
const SHARDS_MAX: u32 = 16;
/// The workloads of `also` make disks with several copies, and use several gateways.
const EXTRA_NODES_MIN: u16 = 3;

/// Gives a plan that has its nodes everything else but its faults.
pub(super) fn add_to(plan: &mut Plan, document: &Document) -> Result<(), Mistake> {
    let longest = Duration::from_secs(SAFETY_S_MAX);
    plan.safety = length("duration", &document.duration, DURATION_DEFAULT, longest)?;
    add_settings(plan, &document.cluster)?;
    add_first_disk(plan, &document.disk)?;
    for (number, disk) in (1..).zip(&document.other_disks) {
        add_other_disk(plan, number, disk)?;
    }
    add_clients(plan, &document.workload)?;
    for one in &document.moves {
        let at_ns = within_run(plan, &one.at)?;
        plan.moves
            .push(Move::of_released(at_ns, node(plan, &one.to)?));
    }
    plan.moves.sort_by_key(|one| one.at_ns);
    add_drains(plan, &document.drains)?;
    plan.use_production_tuning();
    if let Some(tuning) = &mut plan.tuning {
        tuning.memory_bytes = (tuning.memory_bytes).max(u64::from(plan.pools) * POOL_MEMORY_BYTES);
    }
    Ok(())
}

/// The time that `key` gives, from a millisecond to `most`, or its `default`.
fn length(
    key: &str,
    given: &Key<Time>,
    default: Duration,
    most: Duration,
) -> Result<Duration, Mistake> {
    match given {
        None => Ok(default),
        Some(time) if time.get_ref().milliseconds() > 0 && time.get_ref().0 <= most => {
            Ok(time.get_ref().0)
        }
        Some(time) => Err(Mistake::at(time, format!("`{key}` is 1ms to {most:?}"))),
    }
}

fn node(plan: &Plan, name: &Spanned<String>) -> Result<NodeIndex, Mistake> {
    sites::node_named(plan, name.get_ref()).map_err(|reason| Mistake::at(name, reason))
}

fn add_settings(plan: &mut Plan, cluster: &Cluster) -> Result<(), Mistake> {
    plan.pools = number("drives", cluster.drives.as_ref(), 1, [1, POOLS_MAX])?;
    plan.shards = number("shards", cluster.shards.as_ref(), 1, [1, SHARDS_MAX])?;
    if let Some(time) = &cluster.rebuild_after {
        let rebuild_after_ms = time.get_ref().milliseconds();
        if !REBUILD_AFTER_MS.contains(&rebuild_after_ms) {
            return Err(Mistake::at(time, "`rebuild_after` is 1s to 30d"));
        }
        let deed = OperatorOp::Configure(SettingsEdit {
            rebuild_after_ms: Some(rebuild_after_ms),
            ..SettingsEdit::default()
        });
        plan.operators.push(OperatorAction { at_ns: 0, deed });
    }
    Ok(())
}

/// The plan's policy, with what each disk chooses for itself. Fewer than three nodes have a copy each by default.
fn policy(plan: &Plan, disk: &Disk) -> Result<Policy, Mistake> {
    let (usual, nodes) = (Policy::default(), plan.nodes);
    let most = u8::try_from(nodes).unwrap_or(u8::MAX);
    let (given, default) = (
        disk.replication.as_ref(),
        usual.replication_factor.min(most),
    );
    let copies = number("replication", given, default, [1, REPLICATION_FACTOR_MAX])?;
    if let Some(given) = given.filter(|_| copies > most) {
        let reason = format!("{copies} copies need as many nodes, and the cluster has {nodes}");
        return Err(Mistake::at(given, reason));
    }
    let block_size = match &disk.block_size {
        None => usual.block_size,
        Some(given) => ([512, 4_096, 65_536].into_iter())
            .find(|size: &u32| i64::from(*size) == *given.get_ref())
            .ok_or_else(|| Mistake::at(given, "`block_size` is 512, 4096 or 65536"))?,
    };
    Ok(Policy {
        replication_factor: copies,
        placement: disk.placement.unwrap_or(usual.placement),
        block_size,
        compression: disk.compression,
        ..plan.policy.clone()
    })
}

fn add_first_disk(plan: &mut Plan, disk: &Disk) -> Result<(), Mistake> {
    let is_on = |key: &Key<bool>| key.as_ref().is_some_and(|it| *it.get_ref());
    plan.policy = policy(plan, disk)?;
    plan.policy.deduplication = is_on(&disk.deduplication);
    plan.policy.client_cache = is_on(&disk.client_cache);
    if let Some(encryption) = &disk.encryption {
        plan.policy.encryption = *encryption.get_ref();
    }
    let containers = disk.containers.as_ref();
    plan.containers = number(
        "containers",
        containers,
        CONTAINERS_DEFAULT,
        [1, CONTAINERS_MAX],
    )?;
    plan.hot_blocks = BLOCKS_AT_A_BORDER * u64::from(plan.containers - 1).max(1);
    if let Some(name) = &disk.node {
        plan.moves.push(Move::of_released(0, node(plan, name)?));
    }
    if let Some(name) = &disk.erasure {
        let scheme = scheme(plan, name.get_ref()).map_err(|reason| Mistake::at(name, reason))?;
        plan.erasure = vec![scheme];
    }
    Ok(())
}

fn scheme(plan: &Plan, name: &str) -> Result<Scheme, String> {
    let scheme: Scheme = name.parse()?;
    let (policy, parity, width) = (&plan.policy, scheme.parity(), scheme.width());
    let places = (0..plan.nodes).map(|node| plan.place(NodeIndex(node)));
    let places = Vec::from_iter(places.map(|place| Location {
        data_centre: place.site,
        rack: place.rack,
    }));
    if policy.deduplication {
        return Err("a disk with deduplication cannot be erasure-coded".into());
    }
    if policy.replication_factor <= parity {
        return Err(format!("{scheme} needs a `replication` above {parity}"));
    }
    if !Spread::new(scheme, policy.placement, &places).fits(&places) {
        return Err(format!(
            "{scheme} needs {width} nodes, at most {parity} of them in one of the racks or sites \
             that `placement` spreads over"
        ));
    }
    Ok(scheme)
}

fn add_other_disk(
    plan: &mut Plan,
    number_of_disk: u32,
    table: &Spanned<Disk>,
) -> Result<(), Mistake> {
    let disk = table.get_ref();
    if number_of_disk > OTHER_DISKS_MAX {
        return Err(Mistake::at(
            table,
            format!("there are at most {OTHER_DISKS_MAX} other disks"),
        ));
    }
    let services = [&disk.deduplication, &disk.client_cache].map(Option::is_some);
    if services.contains(&true) || disk.encryption.is_some() || disk.erasure.is_some() {
        let reason = "set `deduplication`, `encryption`, `client_cache` and `erasure` in [disk]: \
                      they apply to every disk";
        return Err(Mistake::at(table, reason));
    }
    let client = disk.node.as_ref().map(|name| node(plan, name));
    let deed = OperatorOp::Create {
        disk: number_of_disk,
        client: client.transpose()?.unwrap_or(NodeIndex(0)),
        policy: policy(plan, disk)?,
        halves: 2 * number(
            "containers",
            disk.containers.as_ref(),
            2,
            [1, CONTAINERS_MAX],
        )?,
    };
    plan.operators.push(OperatorAction { at_ns: 0, deed });
    // Production's tuning is limited by the first disk's blocks alone, and this disk may merge larger blobs.
    plan.tunables = Some(with_large_blobs(None));
    Ok(())
}

fn add_clients(plan: &mut Plan, workload: &Workload) -> Result<(), Mistake> {
    plan.clients = number("clients", workload.clients.as_ref(), 2, [1, CLIENTS_MAX])?;
    plan.initiators = number(
        "initiators",
        workload.initiators.as_ref(),
        0,
        [0, CLIENTS_MAX],
    )?;
    plan.pause = length("pause", &workload.pause, PAUSE_DEFAULT, PAUSE_MAX)?;
    if let Some(given) = &workload.stall_max {
        let (bound, least) = (given.get_ref().0, (2 * plan.pause).max(STALL_MAX_MIN));
        if bound < least {
            let reason = format!("`stall_max` is at least {STALL_MAX_MIN:?}, and twice `pause`");
            return Err(Mistake::at(given, reason));
        }
        plan.stall_max = Some(bound);
    }
    for extra in &workload.also {
        if plan.nodes < EXTRA_NODES_MIN {
            let reason = format!("the workloads of `also` need {EXTRA_NODES_MIN} nodes");
            return Err(Mistake::at(extra, reason));
        }
        match extra.get_ref() {
            // Every other initiator speaks NBD.
            Extra::Nbd => (plan.nbd, plan.initiators) = (true, plan.initiators.max(2)),
            Extra::Nvme => plan.nvme = true,
            Extra::Snapshots => plan.snapshots = true,
            Extra::Objects => plan.objects = true,
            Extra::Files => plan.files = true,
            Extra::Clustered => plan.clustered = true,
            Extra::Management => plan.management = true,
        }
    }
    Ok(())
}

fn add_drains(plan: &mut Plan, drains: &[Drain]) -> Result<(), Mistake> {
    let others = plan.operators.iter().filter_map(OperatorAction::creates);
    let copies = others.map(|(_, policy)| policy.replication_factor);
    let copies = copies.fold(plan.policy.replication_factor, u8::max);
    let width = plan.erasure.iter().map(|scheme| scheme.width()).max();
    let needed = usize::from(copies).max(width.map_or(0, usize::from));
    let mut drained = BTreeSet::new();
    for Drain { at, target } in drains {
        let at_ns = within_run(plan, at)?;
        for node in sites::nodes(plan, target)? {
            if !drained.insert(node) {
                return Err(Mistake::at(
                    target,
                    format!("node {} drains already", node.0),
                ));
            }
            plan.add_action(at_ns, OperatorOp::Empty { node });
        }
        let left = usize::from(plan.nodes) - drained.len();
        if left < needed {
            let reason = format!("the disks need {needed} nodes, and the drains leave {left}");
            return Err(Mistake::at(target, reason));
        }
    }
    Ok(())
}
