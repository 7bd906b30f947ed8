//! The order in which the search tries to leave things out: steps, gone through in rounds.
//!
//! Operations go before faults: without faults some failures still come of sheer load, and then
//! each of many operations is needed, whereas beside a fault a few are enough. Nodes, time,
//! operations in bulk and shards go early, since that makes every later run quick; what only makes a
//! tape easier to read goes last. Nodes go early also because a smaller cluster is hard to reach
//! later on: the few faults that are left then were made for the larger one.

use std::collections::BTreeSet;

use super::deletion::Deletion;
use super::edit::{Edit, Feature, OpKind, countdown, covers};
use super::episodes::{episodes, is_one_event};
use super::outcome::Outcome;
use super::{load, nodes, rules, times};
use crate::plan::{ClientOperation, OperatorAction, Script};
use crate::world::NodeIndex;

/// A wait longer than this is worth cutting.
const LONG_WAIT_NS: u64 = 400_000_000;
/// What a cut wait is cut to, at first and if that fails: a failure that hangs on a race shows at
/// some lengths alone.
const SHORT_WAITS_NS: [u64; 8] = [
    50_000_000,
    80_000_000,
    130_000_000,
    210_000_000,
    340_000_000,
    550_000_000,
    1_000_000_000,
    3_000_000_000,
];
/// The safety phase goes on for so long after the last thing that happens in it.
const LAST_WAITS_NS: [u64; 3] = [0, 500_000_000, 2_000_000_000];
/// More strikes than this are not worth listing in the place of rates.
const STRIKES_MAX: usize = 5_000;
/// In bulk: pieces down to this part of the list.
const BULK_PARTS: usize = 8;
/// Of more operations than this no single ones are tried before several seeds are: in a long list any one of them may
/// matter to the order of things, and to nothing else.
const MANY_OPERATIONS: usize = 40;
/// From this round on single ones are tried all the same.
const PATIENT_ROUND: u64 = 3;
/// Clusters of up to so many nodes are tried at first: runs still are long then.
const FEW_NODES: u16 = 5;

/// Large operations cover thousands of blocks; only the likeliest are tried alone.
const LARGE_IO_BLOCKS_TRIED: usize = 4;

/// What a count is cut to, at first and if that fails.
const COUNTS: [u16; 12] = [0, 1, 2, 3, 5, 8, 13, 21, 55, 144, 610, 4_181];
/// Of more crashes than this none is made to come sooner: most will go.
const FEW_COUNTDOWNS: usize = 4;
/// So many operations are picked from all over a list, each number in so many ways.
const SAMPLES: [usize; 2] = [8, 32];
const SAMPLE_WAYS: usize = 6;

/// The steps of a round, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Only what clients did before the end of the faults.
    List,
    /// What the clients of operators' disks do, and whether an abandonment needs its writes.
    Others,
    /// A few operations from all over the list.
    Sample,
    /// Crashes that wait for disk calls come sooner.
    Countdowns,
    /// Splits of shards.
    Splits,
    /// Far fewer nodes.
    FewNodes,
    /// An early end.
    Truncate,
    /// Operations in large pieces.
    Bulk,
    /// One shard, one rack, one data centre, no moves.
    Shape,
    /// Fault episodes of the formation.
    Formation,
    /// Fault episodes in large pieces: fewer faults make every later run quicker.
    BulkEpisodes,
    /// Fault episodes.
    Episodes,
    /// Alike faults of several moments become one.
    Gather,
    /// Whole kinds of operations, all but one block.
    Kinds,
    /// Moves of the disk.
    Moves,
    /// What operators do.
    Operators,
    /// Logs that few operations fill, where many are left.
    Logs,
    /// Operations one by one.
    Operations,
    /// Nodes.
    Nodes,
    /// Everything in the plan that may be plain.
    Features,
    /// Waits.
    Waits,
    /// Rates give way to strikes.
    Rates,
    /// Strikes one by one.
    Strikes,
    /// Whether the strikes were worth it.
    Weigh,
    /// Single links, ends of episodes.
    Faults,
    /// Fields of rules.
    Rules,
    /// The writes of an abandonment.
    Abandonment,
    /// Few operations for many.
    Load,
    /// Round figures.
    Tidy,
}

/// What some searches do before their first round: operations go while every fault and node is still there.
pub(super) const PRELUDE: &[Step] = &[Step::List, Step::Others, Step::Sample, Step::Bulk];

/// A round.
pub(super) const STEPS: &[Step] = &[
    Step::List,
    Step::FewNodes,
    Step::Truncate,
    Step::Others,
    Step::Bulk,
    Step::Kinds,
    Step::Shape,
    Step::BulkEpisodes,
    Step::Countdowns,
    Step::Logs,
    Step::Operations,
    Step::Moves,
    Step::Operators,
    Step::Splits,
    Step::Formation,
    Step::Episodes,
    Step::Nodes,
    Step::Abandonment,
    Step::Features,
    Step::Waits,
    Step::Gather,
    Step::Rates,
    Step::Strikes,
    Step::Weigh,
    Step::Faults,
    Step::Rules,
    Step::Load,
    Step::Tidy,
];

/// What a step tries: alternatives one after the other, or a deletion from a list.
#[derive(Debug)]
pub(super) enum Walk {
    /// Each is some edits at once, in their order, applied to the best script of that time.
    Each(Vec<Vec<Edit>>),
    /// The edit that deletes a range, and how far the deletion is.
    Delete(fn(std::ops::Range<usize>) -> Edit, Deletion),
}

/// What `step` tries in this round on `script`, whose run had this outcome.
pub(super) fn walk(step: Step, round: u64, script: &Script, outcome: &Outcome) -> Walk {
    let count = |operations: &Option<Vec<ClientOperation>>| operations.iter().flatten().count();
    let each = |edits: Vec<Edit>| Walk::Each(edits.into_iter().map(|edit| vec![edit]).collect());
    match step {
        Step::List => Walk::Each(lists(script, outcome)),
        Step::Others => each(others()),
        Step::Abandonment => each(load::shorter_abandonments()),
        Step::Load => Walk::Each(load::few_for_many(script, outcome)),
        Step::Sample => each(samples(script)),
        Step::Countdowns => each(countdowns(script)),
        Step::Splits => Walk::Delete(Edit::DeleteSplits, Deletion::new(script.plan.splits.len())),
        Step::FewNodes if round == 1 => Walk::Each(smaller_clusters(script, FEW_NODES)),
        Step::FewNodes => Walk::Each(Vec::new()),
        Step::Truncate => each(truncations(script)),
        Step::Bulk => {
            let length = count(&script.operations);
            let coarse = Deletion::coarse(length, length.div_ceil(BULK_PARTS));
            Walk::Delete(Edit::DeleteOperations, coarse)
        }
        Step::Shape => Walk::Each(shapes()),
        Step::Formation => {
            let length = episodes(&script.plan.formation).len();
            Walk::Delete(Edit::DeleteFormation, Deletion::new(length))
        }
        Step::Episodes => {
            let length = episodes(&script.plan.faults).len();
            Walk::Delete(Edit::DeleteEpisodes, Deletion::new(length))
        }
        Step::BulkEpisodes => {
            let length = episodes(&script.plan.faults).len();
            let coarse = Deletion::coarse(length, length.div_ceil(BULK_PARTS));
            Walk::Delete(Edit::DeleteEpisodes, coarse)
        }
        Step::Gather => each(gatherings(script)),
        Step::Kinds => each(kinds(script, outcome)),
        Step::Moves => Walk::Delete(Edit::DeleteMoves, Deletion::new(script.plan.moves.len())),
        Step::Operators => Walk::Delete(
            Edit::DeleteOperators,
            Deletion::new(script.plan.operators.len()),
        ),
        // Once: a later round may find that they need not be small.
        Step::Logs if round == 1 && count(&script.operations) > MANY_OPERATIONS => {
            each(vec![Edit::Plain(Feature::LeastLogs)])
        }
        Step::Logs => each(Vec::new()),
        Step::Operations => {
            let length = count(&script.operations);
            let least = match length > MANY_OPERATIONS && round < PATIENT_ROUND {
                true => length / MANY_OPERATIONS + 1,
                false => 1,
            };
            Walk::Delete(Edit::DeleteOperations, Deletion::coarse(length, least))
        }
        Step::Nodes => Walk::Each(fewer_nodes(script)),
        Step::Features => each(features(script)),
        Step::Waits => each(waits(script)),
        Step::Rates => each(strikes(script, outcome)),
        Step::Strikes => Walk::Delete(Edit::DeleteStrikes, Deletion::new(script.strikes.len())),
        Step::Weigh => Walk::Each(Vec::new()),
        Step::Faults => Walk::Delete(Edit::DeleteFaults, Deletion::new(script.plan.faults.len())),
        Step::Rules => each(plain_rules(script)),
        Step::Tidy => each(vec![Edit::RoundTimes, Edit::Plain(Feature::Numbers)]),
    }
}

fn lists(script: &Script, outcome: &Outcome) -> Vec<Vec<Edit>> {
    let end_ns = times::end_ns(script);
    let early = |operation: &ClientOperation| operation.at_ns <= end_ns;
    let all = outcome.performed.clone();
    let early: Vec<_> = all.iter().copied().filter(early).collect();
    vec![
        vec![Edit::Service(0), Edit::Operations(early.clone())],
        vec![Edit::Service(1), Edit::Operations(early.clone())],
        vec![Edit::Service(0), Edit::Operations(all.clone())],
        vec![Edit::Service(1), Edit::Operations(all.clone())],
        vec![Edit::Operations(early)],
        vec![Edit::Operations(all)],
    ]
}

fn others() -> Vec<Edit> {
    let fewer = COUNTS.map(Edit::OtherOperations);
    [load::NO_WRITERS].into_iter().chain(fewer).collect()
}

fn samples(script: &Script) -> Vec<Edit> {
    let operations = script.operations.as_deref().unwrap_or_default();
    let mut edits = Vec::new();
    for count in SAMPLES {
        let stride = operations.len().div_ceil(count).max(1);
        for way in 0..SAMPLE_WAYS {
            let rest = operations.iter().skip(stride * way / SAMPLE_WAYS);
            edits.push(Edit::Operations(rest.step_by(stride).copied().collect()));
        }
    }
    edits
}

fn countdowns(script: &Script) -> Vec<Edit> {
    let faults = &script.plan.faults;
    let waits = |fault: &usize| countdown(&mut faults[*fault].clone()).is_some();
    let waiting: Vec<usize> = (0..faults.len()).filter(waits).collect();
    if waiting.len() > FEW_COUNTDOWNS {
        return Vec::new();
    }
    let counts = COUNTS.map(u64::from);
    let sooner = |fault| counts.map(|calls| Edit::Countdown { fault, calls });
    waiting.into_iter().flat_map(sooner).collect()
}

fn truncations(script: &Script) -> Vec<Edit> {
    let end_ns = times::end_ns(script);
    (1..16)
        .map(|part| Edit::Truncate(end_ns / 16 * part))
        .collect()
}

fn shapes() -> Vec<Vec<Edit>> {
    vec![
        vec![
            Edit::Plain(Feature::Shards),
            Edit::Plain(Feature::DataCentres),
            Edit::Plain(Feature::Placement),
            Edit::Plain(Feature::Compression),
            Edit::Plain(Feature::Drift),
        ],
        vec![Edit::Plain(Feature::Shards)],
        vec![Edit::Plain(Feature::Tunables)],
        vec![Edit::StayAtNode(NodeIndex(0))],
        vec![Edit::NobodyGoesOn],
        vec![Edit::Plain(Feature::Abandonment)],
        vec![Edit::Plain(Feature::Restoration)],
        vec![Edit::Plain(Feature::Losses(0))],
        vec![Edit::Plain(Feature::Losses(1))],
        vec![Edit::Plain(Feature::Outage)],
        vec![Edit::Plain(Feature::MixUp)],
        vec![Edit::Plain(Feature::Incidents)],
        vec![Edit::Plain(Feature::LastDisk)],
        vec![Edit::Plain(Feature::Flash)],
        vec![Edit::Plain(Feature::SplitPools)],
        vec![Edit::Plain(Feature::Specialists)],
        vec![Edit::Plain(Feature::Latency)],
        vec![Edit::Plain(Feature::Splits)],
        vec![Edit::Plain(Feature::Additions)],
        vec![Edit::Plain(Feature::Disks(1))],
        vec![Edit::Plain(Feature::Disks(2))],
        vec![Edit::Plain(Feature::Release)],
    ]
}

fn kinds(script: &Script, outcome: &Outcome) -> Vec<Edit> {
    let operations = script.operations.iter().flatten();
    let blocks: BTreeSet<u64> = operations.flat_map(covers).collect();
    let mut blocks: Vec<u64> = blocks.into_iter().collect();
    let mut edits = Vec::new();
    if blocks.len() > 1 {
        // The failure may name the block.
        let text = outcome.failure.as_ref().map_or("", |failure| &failure.text);
        let numbers: Vec<&str> = text
            .split(|letter: char| !letter.is_ascii_digit())
            .collect();
        blocks.sort_by_key(|block| {
            let block = block.to_string();
            numbers
                .iter()
                .position(|number| *number == block)
                .unwrap_or(usize::MAX)
        });
        if script.plan.large_io {
            blocks.truncate(LARGE_IO_BLOCKS_TRIED);
        }
        edits.extend(blocks.into_iter().map(Edit::OnlyBlock));
    }
    edits.extend([
        Edit::DeleteDeeds(OpKind::Read),
        Edit::DeleteDeeds(OpKind::Zero),
        Edit::DeleteDeeds(OpKind::FormerHolder),
        Edit::SingleBlocks,
        Edit::NoInitiators,
        Edit::CancelNothing,
        Edit::NobodyGoesOn,
    ]);
    edits
}

/// Clusters of up to `most` nodes, the smallest first. What happened at the nodes that go happens at
/// others, or not at all.
fn smaller_clusters(script: &Script, most: u16) -> Vec<Vec<Edit>> {
    let busiest = nodes::busiest(script);
    let mut edits = Vec::new();
    for count in 1..script.plan.nodes.min(most.saturating_add(1)) {
        let fold = |shift| Edit::FoldNodes { count, shift };
        let keep = Edit::KeepNodes(busiest[..usize::from(count)].to_vec());
        edits.extend([vec![fold(0)], vec![fold(1)], vec![keep]]);
    }
    edits
}

/// Fewest first, then each node alone, with all that happens to it.
fn fewer_nodes(script: &Script) -> Vec<Vec<Edit>> {
    let mut edits = smaller_clusters(script, u16::MAX);
    let all = (0..script.plan.nodes).map(NodeIndex);
    for node in all.clone().rev() {
        let rest = all.clone().filter(|other| *other != node).collect();
        edits.push(vec![Edit::KeepNodes(rest)]);
    }
    edits
}

fn features(script: &Script) -> Vec<Edit> {
    let mut features = vec![
        Feature::Shards,
        Feature::DataCentres,
        Feature::Racks,
        Feature::Placement,
        Feature::Compression,
        Feature::Deduplication,
        Feature::Encryption,
        Feature::ClientCache,
        Feature::Numbers,
        Feature::LargeIo,
        Feature::Nbd,
        Feature::Management,
        Feature::Snapshots,
        Feature::Objects,
        Feature::Events,
        Feature::Files,
        Feature::Clustered,
        Feature::Pair,
        Feature::Imports,
        Feature::Nvme,
        Feature::LateWrites,
        Feature::Trash,
        Feature::Erasure,
        Feature::Containers(1),
        Feature::Containers(2),
        Feature::Drift,
    ];
    features.extend([512, 4_096].map(Feature::BlockSize));
    let plan = &script.plan;
    let others = plan.operators.iter().filter_map(OperatorAction::creates);
    let copies = others.map(|(_, policy)| policy.replication_factor);
    let most = copies.fold(plan.policy.replication_factor, u8::max);
    features.extend((1..most).map(Feature::Replication));
    let knobs = plan.knobs.set().map(Some);
    features.extend([None].into_iter().chain(knobs).map(Feature::Knob));
    features.into_iter().map(Edit::Plain).collect()
}

fn waits(script: &Script) -> Vec<Edit> {
    let moments = times::sorted_moments(script);
    let last_ns = moments.last().copied().unwrap_or_default();
    let mut edits: Vec<Edit> = LAST_WAITS_NS
        .map(|wait_ns| Edit::Truncate(last_ns + wait_ns))
        .to_vec();
    // From the end, so that a cut does not move the moments of the cuts to come.
    let before = [0].into_iter().chain(moments.iter().copied());
    let pairs: Vec<(u64, u64)> = before.zip(moments.iter().copied()).collect();
    for (since_ns, until_ns) in pairs.into_iter().rev() {
        let wait_ns = until_ns - since_ns;
        for to_ns in SHORT_WAITS_NS {
            if wait_ns > LONG_WAIT_NS && wait_ns > to_ns {
                edits.push(Edit::CutWait { until_ns, to_ns });
            }
        }
    }
    edits
}

fn strikes(script: &Script, outcome: &Outcome) -> Vec<Edit> {
    if !rules::has_rates(script) || outcome.strikes.len() > STRIKES_MAX {
        return Vec::new();
    }
    vec![Edit::Strikes(outcome.strikes.clone())]
}

/// Each episode together with an earlier one of its like, the nearest first.
fn gatherings(script: &Script) -> Vec<Edit> {
    let faults = &script.plan.faults;
    let episodes = episodes(faults);
    let mut edits = Vec::new();
    for (late, episode) in episodes.iter().enumerate() {
        let like = |early: &usize| {
            let (one, other) = (episodes[*early][0], episode[0]);
            is_one_event(
                faults[one].action.innermost(),
                faults[other].action.innermost(),
            )
        };
        let early = (0..late).rev().filter(like);
        edits.extend(early.map(|early| Edit::Gather { early, late }));
    }
    edits
}

fn plain_rules(script: &Script) -> Vec<Edit> {
    let mut edits = Vec::new();
    for (fault, one) in script.plan.faults.iter().enumerate() {
        let fields = rules::broken_fields(&one.action);
        edits.extend(
            fields
                .into_iter()
                .map(|field| Edit::PlainRule { fault, field }),
        );
    }
    edits
}
