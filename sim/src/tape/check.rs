//! What a tape may ask for: limits and references, so that no tape, however it was edited, makes
//! the simulator panic or run for ever.

use std::collections::BTreeSet;

use hedgerow_protocol::{FEATURE_LEVEL, OLDEST_SERVING_LEVEL};

use super::TapeError;
use crate::plan::large_io::JOURNAL_SEGMENT_PAGES;
use crate::plan::{
    ClientId, ClientOperation, HALVES_MAX, OTHER_DISKS_MAX, OperatorOp, Plan, Release, Repair,
    Script,
};
use crate::world::{FaultAction, NodeIndex, Strike, event_named};

/// Nodes at most; the largest cluster that is simulated.
pub const NODES_MAX: u16 = 128;
/// Storage pools of a node at most, as in production.
pub(crate) const POOLS_MAX: u16 = 64;
/// Clients of a node at most; their tags have eight bits for it.
pub const CLIENTS_MAX: u32 = ClientId::FIRST_INITIATOR - 1;
/// Blocks in use at most: each is read at the end.
pub const BLOCKS_MAX: u64 = 100_000;
/// Operations at most.
pub const OPERATIONS_MAX: usize = 1_000_000;
/// Bytes of an operation in one container: with its header a blob must fit half a segment of a simulated journal.
pub const PIECE_BYTES_MAX: u64 = 192 << 10;
/// Its blocks.
const PIECE_BLOCKS_MAX: u64 = 8;
/// Numbers of operations; their tags have forty bits for it.
const NUMBERS_MAX: u64 = 1 << 40;
/// Writes that are under way at once when the disk is abandoned.
const WRITES_MAX: u32 = 1_024;
/// Most splits of shards: each costs the nodes a group more.
const SPLITS_MAX: u32 = 64;
/// Most permanent losses: each takes up to a minute of the run.
const LOSSES_MAX: u32 = 8;
/// Faults strike for so long at most: the run as a whole has 1,200 s.
pub(crate) const SAFETY_S_MAX: u64 = 600;
/// Nothing is scheduled later than the whole run may last.
const TIME_NS_MAX: u64 = 1_200_000_000_000;
/// Clocks may be this wrong at most, either way: a node's clock still runs forward.
const DRIFT_PPM_MAX: i32 = 900_000;

/// Checks every limit and every reference of a script.
pub(crate) fn check(script: &Script) -> Result<(), TapeError> {
    check_shape(script)?;
    check_layout(&script.plan)?;
    let nodes = script.plan.nodes;
    for (at, one) in script.plan.moves.iter().enumerate() {
        let place = format!("plan.moves[{at}]");
        known(nodes, one.to, || format!("{place}.to"))?;
        within(&format!("{place}.at_ns"), one.at_ns, 0, TIME_NS_MAX)?;
        let goes_on = format!("{place}.former_goes_on_ns");
        within(&goes_on, one.former_goes_on_ns, 0, TIME_NS_MAX)?;
        let recovery_ns = one.recovery_ns.unwrap_or_default();
        within(&format!("{place}.recovery_ns"), recovery_ns, 0, TIME_NS_MAX)?;
    }
    check_operators(script)?;
    check_additions(script)?;
    check_losses(&script.plan)?;
    check_what_comes_last(&script.plan)?;
    let splits = u64::try_from(script.plan.splits.len()).unwrap_or(u64::MAX);
    within("plan.splits", splits, 0, SPLITS_MAX)?;
    for (at, split) in script.plan.splits.iter().enumerate() {
        let place = format!("plan.splits[{at}].at_ns");
        within(&place, split.at_ns, 0, TIME_NS_MAX)?;
    }
    check_faults(&script.plan)?;
    for (at, strike) in script.strikes.iter().enumerate() {
        if let Strike::Message(id, _) = strike {
            known(nodes, id.from, || format!("strikes[{at}].from"))?;
            known(nodes, id.to, || format!("strikes[{at}].to"))?;
        }
    }
    check_operations(script)
}

fn check_layout(plan: &Plan) -> Result<(), TapeError> {
    let Some(layout) = &plan.layout else {
        return Ok(());
    };
    let (places, nodes) = (layout.places.len(), plan.nodes);
    if places != usize::from(nodes) {
        let reason = format!("there are {places} places for {nodes} nodes");
        return Err(TapeError::field("plan.layout.places", reason));
    }
    for (at, one) in layout.latencies.iter().enumerate() {
        let place = format!("plan.layout.latencies[{at}].latency");
        within(&place, one.latency.minimum_ns, 0, TIME_NS_MAX)?;
        within(&place, one.latency.jitter_ns, 0, TIME_NS_MAX)?;
    }
    Ok(())
}

/// What befalls nodes when the faults have ended.
fn check_what_comes_last(plan: &Plan) -> Result<(), TapeError> {
    let nodes = plan.nodes;
    for (at, one) in plan.specialists.iter().enumerate() {
        known(nodes, one.node, || format!("plan.specialists[{at}].node"))?;
    }
    if let Some(abandonment) = &plan.abandonment {
        let place = "plan.abandonment";
        known(nodes, abandonment.node, || format!("{place}.node"))?;
        let (writes, after) = (abandonment.writes, abandonment.after_ns);
        within(&format!("{place}.writes"), writes, 0, WRITES_MAX)?;
        within(&format!("{place}.after_ns"), after, 0, TIME_NS_MAX)?;
    }
    if let Some(restoration) = &plan.restoration {
        let place = "plan.restoration";
        known(nodes, restoration.node, || format!("{place}.node"))?;
        let at_ns = restoration.image_at_ns;
        within(&format!("{place}.image_at_ns"), at_ns, 0, TIME_NS_MAX)?;
    }
    if let Some(problem) = plan.incidents.as_ref().and_then(|it| it.problem(plan)) {
        return Err(TapeError::field("plan.incidents", problem));
    }
    if let Some(problem) = plan.disaster.and_then(|it| it.problem(plan)) {
        return Err(TapeError::field("plan.disaster", problem));
    }
    if let Some(problem) = plan.rot.and_then(|it| it.problem(plan)) {
        return Err(TapeError::field("plan.rot", problem));
    }
    if let Some(problem) = plan.full_rebuild.and_then(|it| it.problem(plan)) {
        return Err(TapeError::field("plan.full_rebuild", problem));
    }
    if let Some(problem) = plan.mirror.as_ref().and_then(|it| it.problem(plan)) {
        return Err(TapeError::field("plan.mirror", problem));
    }
    if let Some(mix_up) = &plan.mix_up {
        let place = "plan.mix_up";
        let [one, other] = mix_up.nodes;
        known(nodes, one, || format!("{place}.nodes"))?;
        known(nodes, other, || format!("{place}.nodes"))?;
        if one == other {
            let reason = format!("node {one} has its own disk");
            return Err(TapeError::field(format!("{place}.nodes"), reason));
        }
        within(&format!("{place}.disk"), mix_up.disk.0, 1, plan.pools - 1)?;
    }
    if let Some(last) = &plan.last_disk
        && let Err(problem) = last.policy.check()
    {
        return Err(TapeError::field("plan.last_disk.policy", problem));
    }
    if let Some(outage) = &plan.outage {
        let place = "plan.outage.nodes";
        for node in &outage.nodes {
            known(nodes, *node, || place.into())?;
        }
        let distinct: BTreeSet<_> = outage.nodes.iter().collect();
        within(
            place,
            u64::try_from(distinct.len()).unwrap_or(u64::MAX),
            1,
            nodes - 1,
        )?;
    }
    Ok(())
}

fn check_faults(plan: &Plan) -> Result<(), TapeError> {
    for (list, faults) in [("formation", &plan.formation), ("faults", &plan.faults)] {
        for (at, fault) in faults.iter().enumerate() {
            let place = format!("plan.{list}[{at}].at_ns");
            within(&place, fault.at_ns, 0, TIME_NS_MAX)?;
            let mut action = fault.action.clone();
            if let FaultAction::AtPhase(_, phase, faults) = &action {
                let place = format!("plan.{list}[{at}].action");
                if event_named(phase).is_none() {
                    let reason = format!("{phase:?} is no phase");
                    return Err(TapeError::field(place, reason));
                }
                for later in faults {
                    within(&place, later.at_ns, 0, TIME_NS_MAX)?;
                }
            }
            if let Some(disk) = action.disk() {
                let most = plan.pools - 1;
                within(&format!("plan.{list}[{at}].action.OnDisk"), disk.0, 0, most)?;
            }
            for node in action.nodes_mut() {
                known(plan.nodes, *node, || format!("plan.{list}[{at}]"))?;
            }
            if !is_fit_for_initiators(&mut action) {
                let reason = "only links and connections of the initiators can be struck";
                return Err(TapeError::field(format!("plan.{list}[{at}]"), reason));
            }
        }
    }
    Ok(())
}

/// Whether the machine of the initiators is named only where it may be.
fn is_fit_for_initiators(action: &mut FaultAction) -> bool {
    if let FaultAction::AtPhase(_, _, faults) = action {
        let mut later = faults.iter_mut();
        return later.all(|fault| is_fit_for_initiators(&mut fault.action));
    }
    let names = |node: &mut NodeIndex| *node == NodeIndex::INITIATORS;
    action.is_between_machines() || !action.machines_mut().into_iter().any(names)
}

fn check_operators(script: &Script) -> Result<(), TapeError> {
    let plan = &script.plan;
    let mut size = 2 * plan.containers;
    for (at, action) in plan.operators.iter().enumerate() {
        let place = |field: &str| format!("plan.operators[{at}].{field}");
        within(&place("at_ns"), action.at_ns, 0, TIME_NS_MAX)?;
        if let Some(node) = action.clone().node_mut() {
            known(plan.nodes, *node, || place("deed"))?;
        }
        let (disk, halves) = match &action.deed {
            OperatorOp::Create {
                disk,
                halves,
                policy,
                ..
            } => {
                let block_size = u64::from(policy.block_size);
                if policy.check().is_err() || !(plan.container_bytes / 2).is_multiple_of(block_size)
                {
                    return Err(TapeError::field(
                        place("deed"),
                        "no disk can have this policy",
                    ));
                }
                (*disk, *halves)
            }
            OperatorOp::Resize { disk: 0, halves } => {
                // Clients use all of it.
                within(
                    &place("deed.resize.halves"),
                    *halves,
                    size.into(),
                    HALVES_MAX,
                )?;
                size = *halves;
                continue;
            }
            OperatorOp::Resize { disk, halves } => (*disk, *halves),
            OperatorOp::Delete { disk } => (*disk, 1),
            OperatorOp::Restart { release, .. } => {
                check_release(&place("deed.restart.release.level"), *release)?;
                continue;
            }
            OperatorOp::Configure(_) | OperatorOp::SetPolicy(_) | OperatorOp::Empty { .. } => {
                continue;
            }
            OperatorOp::Maintenance { until_ns, .. } => {
                let place = place("deed.maintenance.until_ns");
                within(&place, *until_ns, 0, TIME_NS_MAX)?;
                continue;
            }
            OperatorOp::DrainPool { disk, until_ns, .. } => {
                within(&place("deed.drain_pool.disk"), disk.0, 1, POOLS_MAX - 1)?;
                within(
                    &place("deed.drain_pool.until_ns"),
                    *until_ns,
                    0,
                    TIME_NS_MAX,
                )?;
                continue;
            }
            OperatorOp::Drain { until_ns, .. } => {
                within(&place("deed.drain.until_ns"), *until_ns, 0, TIME_NS_MAX)?;
                continue;
            }
        };
        within(&place("deed.disk"), disk, 1, OTHER_DISKS_MAX)?;
        within(&place("deed.halves"), halves, 1, HALVES_MAX)?;
    }
    Ok(())
}

fn check_losses(plan: &Plan) -> Result<(), TapeError> {
    let count = u64::try_from(plan.losses.len()).unwrap_or(u64::MAX);
    within("plan.losses", count, 0, LOSSES_MAX)?;
    for (at, loss) in plan.losses.iter().enumerate() {
        let place = |field: &str| format!("plan.losses[{at}].{field}");
        within(&place("after_ns"), loss.after_ns, 0, TIME_NS_MAX)?;
        if let Repair::Replace { after_ns } = loss.repair {
            within(&place("repair.replace.after_ns"), after_ns, 0, TIME_NS_MAX)?;
        }
    }
    Ok(())
}

/// Added nodes are distinct, and not all: the first one founds the cluster.
fn check_additions(script: &Script) -> Result<(), TapeError> {
    let plan = &script.plan;
    let mut seen = BTreeSet::from([NodeIndex(0)]);
    for (at, addition) in plan.additions.iter().enumerate() {
        let place = |field: &str| format!("plan.additions[{at}].{field}");
        within(&place("at_ns"), addition.at_ns, 0, TIME_NS_MAX)?;
        known(plan.nodes, addition.node, || place("node"))?;
        if !seen.insert(addition.node) {
            let reason = format!("node {} is there already", addition.node);
            return Err(TapeError::field(place("node"), reason));
        }
    }
    Ok(())
}

fn known(nodes: u16, node: NodeIndex, place: impl Fn() -> String) -> Result<(), TapeError> {
    if node.0 < nodes {
        return Ok(());
    }
    let reason = format!("node {} is not one of the {nodes}", node.0);
    Err(TapeError::field(place(), reason))
}

fn within(
    place: &str,
    value: impl Into<u64>,
    least: u64,
    most: impl Into<u64>,
) -> Result<(), TapeError> {
    let (value, most) = (value.into(), most.into());
    if (least..=most).contains(&value) {
        return Ok(());
    }
    let reason = format!("{value} is not within {least} to {most}");
    Err(TapeError::field(place, reason))
}

fn check_release(place: &str, release: Release) -> Result<(), TapeError> {
    match release {
        Release::Level(level) => within(place, level, OLDEST_SERVING_LEVEL.into(), FEATURE_LEVEL),
        Release::Newest => Ok(()),
    }
}

fn check_shape(script: &Script) -> Result<(), TapeError> {
    let plan = &script.plan;
    within("plan.nodes", plan.nodes, 1, NODES_MAX)?;
    within("plan.racks", plan.racks, 1, NODES_MAX)?;
    within("plan.data_centres", plan.data_centres, 1, NODES_MAX)?;
    within("plan.pools", plan.pools, 1, POOLS_MAX)?;
    within("plan.shards", plan.shards, 1, 64_u32)?;
    within("plan.containers", plan.containers, 1, 1_024_u32)?;
    within("plan.clients", plan.clients, 1, CLIENTS_MAX)?;
    within("plan.initiators", plan.initiators, 0, CLIENTS_MAX)?;
    within("plan.safety.secs", plan.safety.as_secs(), 0, SAFETY_S_MAX)?;
    within("plan.pause.secs", plan.pause.as_secs(), 0, SAFETY_S_MAX)?;
    if let Some(tunables) = &plan.tunables
        && let Err(problem) = tunables.check()
    {
        return Err(TapeError::field("plan.tunables", problem));
    }
    (plan.knobs.check()).map_err(|problem| TapeError::field("plan.knobs", problem))?;
    if let Some(aged) = plan.aged {
        within(
            "plan.aged.pool_bytes",
            aged.pool_bytes,
            16 << 20,
            1_u64 << 30,
        )?;
        within("plan.aged.live_percent", aged.live_percent, 1, 100_u8)?;
    }
    check_release("plan.release.level", plan.release)?;
    if let Some(level) = plan.formed_at_level {
        within("plan.formed_at_level", level, 1, OLDEST_SERVING_LEVEL - 1)?;
        if !plan.has_usual_workloads() {
            let reason = "a plan with disaster, mirror, rot or full_rebuild has no migration";
            return Err(TapeError::field("plan.formed_at_level", reason));
        }
    }
    let pages = plan.tunables.map(|one| one.paces.journal_segment_pages);
    if plan.large_io && pages < Some(JOURNAL_SEGMENT_PAGES) {
        let reason = format!("needs tunables.paces.journal_segment_pages {JOURNAL_SEGMENT_PAGES}");
        return Err(TapeError::field("plan.large_io", reason));
    }
    within("service", script.service, 0, 10_000_u64)?;
    let block_size = u64::from(plan.policy.block_size);
    if ![512, 4_096, 65_536].contains(&block_size) {
        let reason = format!("a block has 512, 4096 or 65536 bytes, not {block_size}");
        return Err(TapeError::field("plan.policy.block_size", reason));
    }
    if let Err(problem) = plan.policy.check() {
        return Err(TapeError::field("plan.policy", problem));
    }
    let bytes = plan.container_bytes;
    if bytes == 0 || !bytes.is_multiple_of(65_536) || bytes > 1 << 40 {
        let reason = format!("{bytes} is not a multiple of 65536 up to 1 TiB");
        return Err(TapeError::field("plan.container_bytes", reason));
    }
    within(
        "plan.hot_blocks",
        plan.hot_blocks,
        1,
        plan.room().min(BLOCKS_MAX),
    )?;
    for (at, drift) in plan.drift_ppm.iter().enumerate() {
        let most = DRIFT_PPM_MAX;
        if !(-most..=most).contains(drift) {
            let reason = format!("{drift} is not within -{most} to {most}");
            return Err(TapeError::field(format!("plan.drift_ppm[{at}]"), reason));
        }
    }
    Ok(())
}

/// A client beside the proxy may do more at once than any seed draws.
fn most_blocks(plan: &Plan, operation: &ClientOperation) -> u64 {
    if plan.large_io || operation.client >= ClientId::FIRST_INITIATOR {
        return plan.most_blocks();
    }
    let size = u64::from(plan.policy.block_size);
    let piece = (PIECE_BYTES_MAX / size).min(PIECE_BLOCKS_MAX);
    let left = plan.container_bytes - plan.offset(operation.block) % plan.container_bytes;
    match left / size {
        before_border if before_border <= piece => before_border + piece,
        _ => piece,
    }
}

fn check_operations(script: &Script) -> Result<(), TapeError> {
    let operations = script.operations.as_deref().unwrap_or_default();
    if operations.len() > OPERATIONS_MAX {
        let reason = format!("{} are more than {OPERATIONS_MAX}", operations.len());
        return Err(TapeError::field("operations", reason));
    }
    let mut seen: BTreeSet<(ClientId, u64)> = BTreeSet::new();
    for (at, operation) in operations.iter().enumerate() {
        let place = |field: &str| format!("operations[{at}].{field}");
        within(&place("at_ns"), operation.at_ns, 0, TIME_NS_MAX)?;
        known(script.plan.nodes, operation.node, || place("node"))?;
        let (first, most) = match operation.client {
            ClientId::FIRST_INITIATOR.. => {
                let most = ClientId::FIRST_INITIATOR + script.plan.initiators;
                (u64::from(ClientId::FIRST_INITIATOR), u64::from(most))
            }
            _ => (0, u64::from(script.plan.clients)),
        };
        within(&place("client"), operation.client, first, most)?;
        let last = script.plan.hot_blocks - 1;
        within(&place("block"), operation.block, 0, last)?;
        let window = script.plan.window_blocks();
        let left = (window - operation.block % window).min(last - operation.block + 1);
        let most = left.min(most_blocks(&script.plan, operation));
        within(&place("count"), operation.count, 1, most)?;
        within(&place("number"), operation.number, 0, NUMBERS_MAX - 2)?;
        if !seen.insert((operation.id(), operation.number)) {
            let reason = "its client has this number already";
            return Err(TapeError::field(place("number"), reason));
        }
    }
    Ok(())
}
