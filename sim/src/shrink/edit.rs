//! Single steps that make a script smaller.
//!
//! Invariants: an edit never adds a fault or a node, nor an operation but in the place of more;
//! it yields none when it would
//! change nothing. Whether the smaller script still fails is not known here.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use hedgerow_protocol::{Encryption, PlacementRule, Residence};

use super::episodes::{delete_orphans, episodes, gather};
use super::{load, nodes, rules, times};
use crate::plan::{ClientId, ClientOperation, Flash, Move, Op, Release, Script, Tunables};
use crate::tape;
use crate::world::{DiskIndex, FaultAction, NodeIndex, Strike, TimedFault};

/// What is left out or made plainer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edit {
    /// Only these operations run, and none more need succeed afterwards.
    Operations(Vec<ClientOperation>),
    /// So many operations must succeed in the end, besides those listed.
    Service(u64),
    /// The client of each disk that operators make does so many operations at most.
    OtherOperations(u16),
    /// The node that abandons the disk writes less.
    Abandonment {
        /// So many at once, at most.
        writes: u32,
        /// For so long, at most.
        after_ns: u64,
    },
    /// So many writes, each as large as can be, take the place of the listed operations, at their moments and nodes.
    LargeWrites(usize),
    /// A crash that waits for some disk calls or syncs waits for fewer.
    Countdown {
        /// The fault's place.
        fault: usize,
        /// How many at most.
        calls: u64,
    },
    /// Splits by their places.
    DeleteSplits(Range<usize>),
    /// Operations by their places.
    DeleteOperations(Range<usize>),
    /// All but the operations of one block.
    OnlyBlock(u64),
    /// All operations of one kind.
    DeleteDeeds(OpKind),
    /// Writes no longer cancel.
    CancelNothing,
    /// Every operation concerns one block.
    SingleBlocks,
    /// What initiators do, clients beside the proxy do.
    NoInitiators,
    /// Fault episodes by their places.
    DeleteEpisodes(Range<usize>),
    /// Fault episodes of the formation by their places.
    DeleteFormation(Range<usize>),
    /// An episode begins at the moment of an earlier one of its like, by their places.
    Gather {
        /// The episode that stays where it is.
        early: usize,
        /// The episode that moves.
        late: usize,
    },
    /// Single faults by their places: one link of several, the end of an episode.
    DeleteFaults(Range<usize>),
    /// Moves by their places.
    DeleteMoves(Range<usize>),
    /// What operators do, by their places.
    DeleteOperators(Range<usize>),
    /// Former holders release the disk.
    NobodyGoesOn,
    /// Every operation runs at this node, and the disk stays there.
    StayAtNode(NodeIndex),
    /// Only these nodes are left, and what happens at them.
    KeepNodes(Vec<NodeIndex>),
    /// Fewer nodes are left, and everything happens at these: the first stays what it is, the others
    /// take turns in the place of those that there were.
    FoldNodes {
        /// How many.
        count: u16,
        /// How many further on the turns begin.
        shift: u16,
    },
    /// Something of the plan becomes plain.
    Plain(Feature),
    /// Rates give way to the very events that they struck.
    Strikes(Vec<Strike>),
    /// One field of one fault's rules is as if nothing were wrong.
    PlainRule {
        /// The fault's place.
        fault: usize,
        /// The field.
        field: String,
    },
    /// Strikes by their places.
    DeleteStrikes(Range<usize>),
    /// The faults end, and nothing happens any more, after this time.
    Truncate(u64),
    /// Nothing happens for a while before this moment: the wait is cut to a length.
    CutWait {
        /// The moment.
        until_ns: u64,
        /// What is left of the wait.
        to_ns: u64,
    },
    /// Times are rounded down to milliseconds.
    RoundTimes,
    /// Another seed: it draws latencies and the order of ready tasks.
    Seed(u64),
}

/// Kinds of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpKind {
    /// Reads.
    Read,
    /// Zeroing.
    Zero,
    /// Everything that a former holder does.
    FormerHolder,
}

/// Parts of a plan that may be plain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// One shard.
    Shards,
    /// One data centre.
    DataCentres,
    /// One rack.
    Racks,
    /// No placement rule.
    Placement,
    /// No compression.
    Compression,
    /// No deduplication, and so no duplicates.
    Deduplication,
    /// No encryption.
    Encryption,
    /// No client-side caching.
    ClientCache,
    /// So many containers.
    Containers(u32),
    /// Blocks of this size.
    BlockSize(u32),
    /// So many copies at most, of every disk.
    Replication(u8),
    /// No figure of the nodes is at an extreme.
    Tunables,
    /// Journals and logs are as small as they can be: a failure that takes full ones takes few operations.
    LeastLogs,
    /// No clock drifts.
    Drift,
    /// Nobody abandons the disk.
    Abandonment,
    /// No image is restored.
    Restoration,
    /// Nobody stays away when the faults end.
    Outage,
    /// Nobody puts disks into the wrong machines.
    MixUp,
    /// No drive or link of one node fails in the end.
    Incidents,
    /// No pool is flash, and no disk asks for that.
    Flash,
    /// No pool keeps anything on flash.
    SplitPools,
    /// Every node has every role.
    Specialists,
    /// Nobody makes a disk when all is quiet.
    LastDisk,
    /// Places are as far apart as usual.
    Latency,
    /// No shard is split.
    Splits,
    /// Every node is there from the beginning.
    Additions,
    /// So many disks in a node, at most.
    Disks(u16),
    /// No migration, and every node runs as the newest release unless operators have it run as another.
    Release,
    /// Clients have the lowest numbers, blocks too.
    Numbers,
    /// Operations are small and contents compressible.
    LargeIo,
    /// Every initiator speaks iSCSI.
    Nbd,
    /// No tenants, tokens or access rules.
    Management,
    /// No snapshots or clones.
    Snapshots,
    /// No buckets.
    Objects,
    /// No event notifications.
    Events,
    /// No shares.
    Files,
    /// No clustered disk.
    Clustered,
    /// No pair of proxies.
    Pair,
    /// No imports.
    Imports,
    /// No NVMe hosts.
    Nvme,
    /// No trials of late writes.
    LateWrites,
    /// No workload on the trash.
    Trash,
    /// No erasure coding.
    Erasure,
    /// This limit as on servers, or all of them.
    Knob(Option<hedgerow_env::Knob>),
    /// So many permanent losses at most.
    Losses(usize),
}

impl Edit {
    /// The script after the edit; none when nothing would change, or when
    /// no tape may be like that.
    #[must_use]
    pub fn apply(&self, script: &Script) -> Option<Script> {
        let mut after = script.clone();
        self.change(&mut after);
        if after == *script {
            return None;
        }
        if after.operations.is_some() {
            fit_clients(&mut after);
        }
        tape::check(&after).is_ok().then_some(after)
    }

    fn change(&self, script: &mut Script) {
        let plan = &mut script.plan;
        match self {
            Self::Operations(list) => only_listed(script, list),
            Self::Service(wanted) => script.service = script.service.min(*wanted),
            Self::OtherOperations(most) => fewer_other_operations(script, *most),
            Self::Abandonment { writes, after_ns } => abandon_sooner(script, *writes, *after_ns),
            Self::LargeWrites(count) => load::write_large(script, *count),
            Self::Countdown { fault, calls } => {
                if let Some(count) = plan.faults.get_mut(*fault).and_then(countdown) {
                    *count = (*count).min(*calls);
                }
            }
            Self::DeleteSplits(range) => delete(Some(&mut plan.splits), range),
            Self::DeleteOperations(range) => delete(script.operations.as_mut(), range),
            Self::OnlyBlock(block) => {
                let holds = |one: &ClientOperation| covers(one).contains(block);
                if script.operations.iter().flatten().any(holds) {
                    retain(script, holds);
                }
            }
            Self::DeleteDeeds(kind) => retain(script, |one| !kind.holds(one)),
            Self::CancelNothing => {
                for operation in script.operations.iter_mut().flatten() {
                    if matches!(operation.deed, Op::WriteThenCancel { .. }) {
                        operation.deed = Op::Write;
                    }
                }
            }
            Self::SingleBlocks => {
                for operation in script.operations.iter_mut().flatten() {
                    operation.count = 1;
                }
            }
            Self::NoInitiators => without_initiators(script),
            Self::DeleteEpisodes(range) => delete_episodes(&mut plan.faults, range),
            Self::DeleteFormation(range) => delete_episodes(&mut plan.formation, range),
            Self::Gather { early, late } => gather(&mut plan.faults, *early, *late),
            Self::DeleteFaults(range) => delete(Some(&mut plan.faults), range),
            Self::DeleteMoves(range) => delete(Some(&mut plan.moves), range),
            Self::DeleteOperators(range) => delete(Some(&mut plan.operators), range),
            Self::NobodyGoesOn => {
                for one in &mut plan.moves {
                    one.former_goes_on_ns = 0;
                    one.recovery_ns = None;
                }
            }
            Self::StayAtNode(node) => stay_at(script, *node),
            Self::KeepNodes(kept) => nodes::keep(script, kept),
            Self::FoldNodes { count, shift } => fold_nodes(script, *count, *shift),
            Self::Plain(feature) => feature.make_plain(script),
            Self::Strikes(strikes) => strikes_for_rates(script, strikes),
            Self::PlainRule { fault, field } => {
                if let Some(fault) = plan.faults.get_mut(*fault) {
                    rules::make_plain(&mut fault.action, field);
                }
            }
            Self::DeleteStrikes(range) => delete(Some(&mut script.strikes), range),
            Self::Truncate(end_ns) => times::truncate(script, *end_ns),
            Self::CutWait { until_ns, to_ns } => times::cut_wait(script, *until_ns, *to_ns),
            Self::RoundTimes => times::round(script),
            Self::Seed(seed) => plan.seed = *seed,
        }
    }
}

impl OpKind {
    fn holds(self, operation: &ClientOperation) -> bool {
        match self {
            Self::Read => operation.deed == Op::Read,
            Self::Zero => operation.deed == Op::Zero,
            Self::FormerHolder => operation.client == ClientId::FORMER_HOLDER,
        }
    }
}

impl Feature {
    fn make_plain(self, script: &mut Script) {
        let plan = &mut script.plan;
        match self {
            Self::Abandonment => plan.abandonment = None,
            Self::Restoration => plan.restoration = None,
            Self::Losses(count) => plan.losses.truncate(count),
            Self::Outage => plan.outage = None,
            Self::MixUp => plan.mix_up = None,
            Self::Incidents => plan.incidents = None,
            Self::LargeIo => plan.large_io = false,
            Self::Nbd => plan.nbd = false,
            Self::Management => plan.management = false,
            Self::Snapshots => plan.snapshots = false,
            Self::Objects => {
                (plan.objects, plan.encrypted_objects, plan.events) = (false, false, false);
            }
            Self::Events => plan.events = false,
            Self::Files => plan.files = false,
            Self::Clustered => plan.clustered = false,
            Self::Pair => (plan.pair, plan.routed) = (false, false),
            Self::Trash => plan.trash = false,
            Self::Imports => plan.imports = false,
            Self::Nvme => plan.nvme = false,
            Self::LateWrites => plan.late_writes = false,
            Self::Erasure => plan.erasure.clear(),
            Self::Knob(Some(knob)) => plan.knobs.reset(knob),
            Self::Knob(None) => plan.knobs = Default::default(),
            Self::Flash => {
                (plan.flash, plan.tiers.auto) = (Flash::Nowhere, false);
                for policy in plan.policies_mut() {
                    policy.residence = Residence::Hdd;
                }
            }
            Self::SplitPools => {
                (plan.tiers.journals, plan.tiers.read_caches) = Default::default();
            }
            Self::Specialists => plan.specialists.clear(),
            Self::LastDisk => plan.last_disk = None,
            Self::Latency => plan.use_usual_latencies(),
            Self::Splits => plan.splits.clear(),
            Self::Additions => plan.additions.clear(),
            Self::Disks(count) => fewer_disks(script, count),
            Self::Release => (plan.release, plan.formed_at_level) = (Release::Newest, None),
            Self::Shards => plan.shards = 1,
            Self::DataCentres => (plan.data_centres, plan.layout) = (1, None),
            Self::Racks => (plan.racks, plan.layout) = (1, None),
            Self::Placement => plan.policy.placement = PlacementRule::Agnostic,
            Self::Compression => plan.policy.compression = false,
            Self::Deduplication => (plan.policies_mut()).for_each(|one| one.deduplication = false),
            Self::Encryption => {
                (plan.policies_mut()).for_each(|one| one.encryption = Encryption::None)
            }
            Self::ClientCache => (plan.policies_mut()).for_each(|one| one.client_cache = false),
            Self::Containers(count) => plan.containers = plan.containers.min(count),
            Self::BlockSize(size) => plan.policy.block_size = plan.policy.block_size.min(size),
            Self::Replication(factor) => {
                for policy in plan.policies_mut() {
                    policy.replication_factor = policy.replication_factor.min(factor);
                }
            }
            Self::Tunables => plan.tunables = None,
            Self::LeastLogs => plan.tunables = Some(Tunables::with_least_logs(plan.tunables)),
            Self::Drift => plan.drift_ppm.fill(0),
            Self::Numbers => renumber(script),
        }
    }
}

/// The blocks of an operation.
pub(super) fn covers(operation: &ClientOperation) -> Range<u64> {
    operation.block..operation.block + operation.count
}

/// For how many disk calls or syncs a crash waits.
pub(super) fn countdown(fault: &mut TimedFault) -> Option<&mut u64> {
    match fault.action.innermost_mut() {
        FaultAction::CrashAfterCalls(_, count, _) | FaultAction::CrashAtSync(_, _, count, _) => {
            Some(count)
        }
        _ => None,
    }
}

fn fewer_other_operations(script: &mut Script, most: u16) {
    let plan = &mut script.plan;
    if plan.operators.iter().any(|one| one.creates().is_some()) {
        plan.other_operations = Some(plan.other_operations.unwrap_or(most).min(most));
    }
}

fn abandon_sooner(script: &mut Script, writes: u32, after_ns: u64) {
    if let Some(abandonment) = &mut script.plan.abandonment {
        abandonment.writes = abandonment.writes.min(writes);
        abandonment.after_ns = abandonment.after_ns.min(after_ns);
    }
}

fn strikes_for_rates(script: &mut Script, strikes: &[Strike]) {
    script.strikes = strikes.to_vec();
    for faults in [&mut script.plan.formation, &mut script.plan.faults] {
        faults.retain_mut(|fault| {
            let had_rates = rules::without_rates(&mut fault.action);
            !(had_rates && rules::broken_fields(&fault.action).is_empty())
        });
        delete_orphans(faults);
    }
}

fn delete_episodes(faults: &mut Vec<TimedFault>, range: &Range<usize>) {
    let episodes = episodes(faults);
    let end = range.end.min(episodes.len());
    let start = range.start.min(end);
    let gone: BTreeSet<usize> = episodes[start..end].iter().flatten().copied().collect();
    let mut at = 0..;
    faults.retain(|_| !at.next().is_some_and(|at| gone.contains(&at)));
}

fn delete<T>(list: Option<&mut Vec<T>>, range: &Range<usize>) {
    if let Some(list) = list {
        let end = range.end.min(list.len());
        list.drain(range.start.min(end)..end);
    }
}

fn retain(script: &mut Script, keep: impl Fn(&ClientOperation) -> bool) {
    if let Some(operations) = &mut script.operations {
        operations.retain(keep);
    }
}

/// Cuts the list down to these, or makes them the list if there is none.
fn only_listed(script: &mut Script, list: &[ClientOperation]) {
    let kept: BTreeSet<(ClientId, u64)> = list.iter().map(|one| (one.id(), one.number)).collect();
    match &mut script.operations {
        Some(operations) => {
            operations.retain(|one| kept.contains(&(one.id(), one.number)));
        }
        None => script.operations = Some(list.to_vec()),
    }
}

/// All operations become those of one node's clients; each client stays a client of its own.
fn stay_at(script: &mut Script, node: NodeIndex) {
    script.plan.moves.clear();
    if node != NodeIndex(0) {
        let first = Move::of_released(0, node);
        script.plan.moves.push(first);
    }
    // Nobody has held the disk before.
    for operation in script.operations.iter_mut().flatten() {
        if operation.client == ClientId::FORMER_HOLDER {
            operation.client = tape::CLIENTS_MAX;
        }
    }
    move_clients(script, |_| node);
}

/// See [`Edit::FoldNodes`].
fn fold_nodes(script: &mut Script, count: u16, shift: u16) {
    if count == 0 || count >= script.plan.nodes {
        return;
    }
    let home = |node: NodeIndex| match (node.0, count - 1) {
        (0, _) | (_, 0) => NodeIndex(0),
        (number, others) => NodeIndex(1 + ((number - 1) % others + shift % others) % others),
    };
    nodes::put(script, count, |node| Some(home(node)));
    move_clients(script, home);
}

/// Has every client run where `home` says. Each stays a client of its own, but that a node has one
/// former holder.
fn move_clients(script: &mut Script, home: impl Fn(NodeIndex) -> NodeIndex) {
    let mut clients: BTreeMap<ClientId, u32> = BTreeMap::new();
    let mut next: BTreeMap<(NodeIndex, bool), u32> = BTreeMap::new();
    for operation in script.operations.iter_mut().flatten() {
        let (id, node) = (operation.id(), home(operation.node));
        let is_initiator = is_initiator(operation);
        operation.node = node;
        if operation.client == ClientId::FORMER_HOLDER {
            continue;
        }
        operation.client = *clients.entry(id).or_insert_with(|| {
            let first = if is_initiator {
                ClientId::FIRST_INITIATOR
            } else {
                1
            };
            let number = next.entry((node, is_initiator)).or_insert(first);
            *number += 1;
            *number - 1
        });
    }
    number_anew(script);
}

/// Leaves every node so many disks; what strikes another goes with it.
fn fewer_disks(script: &mut Script, count: u16) {
    let plan = &mut script.plan;
    plan.pools = plan.pools.min(count);
    let pools = plan.pools;
    let is_there = |disk: DiskIndex| disk.0 < pools;
    for faults in [&mut plan.formation, &mut plan.faults] {
        faults.retain(|fault| fault.action.disk().is_none_or(is_there));
        delete_orphans(faults);
    }
    plan.mix_up.take_if(|mix_up| !is_there(mix_up.disk));
    plan.incidents
        .take_if(|it| !it.disks().all(is_there) || pools < 2);
    script.strikes.retain(|strike| match strike {
        Strike::Disk(id, _) => {
            let mount = id.disk.split_once("/pool-");
            let disk = mount.map_or(Ok(0), |(_, number)| number.parse());
            disk.is_ok_and(|disk| is_there(DiskIndex(disk)))
        }
        Strike::Message(..) => true,
    });
}

/// Gives every client's operations the numbers 0, 1, 2 ...
fn number_anew(script: &mut Script) {
    let mut next: BTreeMap<ClientId, u64> = BTreeMap::new();
    for operation in script.operations.iter_mut().flatten() {
        let number = next.entry(operation.id()).or_default();
        operation.number = *number;
        *number += 1;
    }
}

fn is_initiator(operation: &ClientOperation) -> bool {
    operation.client >= ClientId::FIRST_INITIATOR
}

/// Each initiator becomes a client of its own beside the proxy.
fn without_initiators(script: &mut Script) {
    let operations = script.operations.iter().flatten();
    let regular = operations.filter(|one| !is_initiator(one));
    let highest = regular.map(|one| one.client).max().unwrap_or_default();
    for operation in script.operations.iter_mut().flatten() {
        if is_initiator(operation) {
            operation.client = highest + 1 + (operation.client - ClientId::FIRST_INITIATOR);
        }
    }
}

/// The lowest numbers for blocks, clients and operations, and no blocks beyond those in use.
fn renumber(script: &mut Script) {
    let Some(operations) = &mut script.operations else {
        return;
    };
    let used: BTreeSet<u64> = operations.iter().flat_map(covers).collect();
    let blocks: BTreeMap<u64, u64> = used.into_iter().zip(0..).collect();
    let used: BTreeSet<u32> = operations.iter().map(|one| one.client).collect();
    let is_regular = |client: &u32| *client < ClientId::FIRST_INITIATOR;
    let (regular, initiators): (Vec<u32>, Vec<u32>) = used.into_iter().partition(is_regular);
    let regular = regular
        .into_iter()
        .filter(|client| *client != ClientId::FORMER_HOLDER);
    let clients: BTreeMap<u32, u32> = regular
        .zip(1..)
        .chain(initiators.into_iter().zip(ClientId::FIRST_INITIATOR..))
        .collect();
    for operation in operations.iter_mut() {
        operation.block = blocks[&operation.block];
        if let Some(client) = clients.get(&operation.client) {
            operation.client = *client;
        }
    }
    let count = u64::try_from(blocks.len()).expect("usize fits 64 bits");
    script.plan.hot_blocks = count.max(1);
    number_anew(script);
}

/// As many clients and initiators as the list has use for.
fn fit_clients(script: &mut Script) {
    let (mut regular, mut initiators) = (1, 0);
    for operation in script.operations.iter().flatten() {
        if is_initiator(operation) {
            initiators = initiators.max(operation.client - ClientId::FIRST_INITIATOR + 1);
        } else {
            regular = regular.max(operation.client);
        }
    }
    let plan = &mut script.plan;
    if script.service > 0 {
        // Those that are idle in the list serve to show that the cluster serves.
        regular = regular.max(plan.clients);
        initiators = initiators.max(plan.initiators);
    }
    plan.clients = regular;
    plan.initiators = initiators;
}

#[cfg(test)]
mod tests;
