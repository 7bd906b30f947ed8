//! The hosts of a clustered disk come and go: they gather at one portal, and scatter again.
//!
//! The node at which they gather gets the disk exclusively, because the disk was free or because the
//! node was alone for long enough. When they scatter it has to share the disk, and some such nodes are
//! killed or paused during that change.
//!
//! Invariant: the timetable follows from the plan alone. A plan without wide draws has none.

use std::collections::BTreeMap;
use std::sync::Arc;

use hedgerow_env::{Phase, Random};
use hedgerow_protocol::AttachMode;

use super::workload::Workload;
use crate::faults::nemesis::Numbers;
use crate::plan::streams::identity_seed;
use crate::plan::survival::Survival;
use crate::plan::{Plan, Script, nanoseconds};
use crate::world::{Crash, FaultAction, NodeIndex, TimedFault};

const SECOND_NS: u64 = 1_000_000_000;
/// A round begins with a gathering, and has the hosts anywhere for the rest of its time.
const ROUND_NS: u64 = 13 * SECOND_NS;
pub(super) const GATHERING_NS: u64 = 7 * SECOND_NS;
/// Some gatherings begin with no host at all, for long enough that every node releases the disk.
const ABSENCE_NS: u64 = 4 * SECOND_NS;
/// A fault strikes up to one of these times after the change began: at any of its steps.
const DELAYS_NS: [u64; 3] = [1_000_000, 10_000_000, 60_000_000];
/// Some faults are shorter than a lease, and some longer.
const FAULT_NS_MAX: u64 = 8 * SECOND_NS;
/// Much shorter than a holder keeps a mode.
const WATCH_PAUSE_MS: u64 = 50;

/// Where the hosts may have sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Attendance {
    Nowhere,
    At(NodeIndex),
    Anywhere,
}

impl Attendance {
    /// That of `plan`, `elapsed_ns` after its faults began.
    pub(super) fn of(plan: &Plan, elapsed_ns: u64) -> Self {
        let (node, is_after_absence) = gathering(plan, elapsed_ns / ROUND_NS);
        match elapsed_ns % ROUND_NS {
            _ if !plan.clustered || !plan.wide_draws => Self::Anywhere,
            GATHERING_NS.. => Self::Anywhere,
            ..ABSENCE_NS if is_after_absence => Self::Nowhere,
            _ => Self::At(node),
        }
    }

    pub(super) fn allows(self, portal: NodeIndex) -> bool {
        self == Self::Anywhere || self == Self::At(portal)
    }
}

/// Where the hosts gather in `round`, and whether they are absent first.
pub(super) fn gathering(plan: &Plan, round: u64) -> (NodeIndex, bool) {
    let mut random = Random::from_seed(identity_seed(plan.seed, "gathering", [round]));
    let node = u16::try_from(random.below(plan.nodes.into())).expect("few nodes");
    (NodeIndex(node), round > 0 && random.chance(1, 2))
}

/// Has a fault wait for the change of mode at the end of some gatherings.
pub(super) fn draw_faults(random: &mut Random, plan: &mut Plan) {
    let mut numbers = Numbers::GATHERINGS;
    let damaged = Survival::of(&Script::from(plan.clone())).damaged().clone();
    let ends = (0..).map(|round| (round, round * ROUND_NS + GATHERING_NS));
    let safety_ns = nanoseconds(plan.safety);
    for (round, at_ns) in ends.take_while(|(_, at_ns)| at_ns + FAULT_NS_MAX < safety_ns) {
        let (node, _) = gathering(plan, round);
        let fault = match random.below(4) {
            // A crash could cost a damaged node more than the plan has allowed for.
            0 if !damaged.contains(&node) => FaultAction::Down(node, Crash::KILL),
            1 => FaultAction::Pause(node),
            _ => continue,
        };
        let delay_ns = DELAYS_NS[random.index(DELAYS_NS.len())];
        let from_ns = random.below(delay_ns);
        let standing = numbers.standing(from_ns, from_ns + 1 + random.below(FAULT_NS_MAX), fault);
        plan.faults.push(at_change(at_ns, node, standing));
    }
    plan.faults.sort_by_key(|fault| fault.at_ns);
}

/// `faults`, counted from the first change of mode that `node` begins after `at_ns`.
pub(super) fn at_change(at_ns: u64, node: NodeIndex, faults: [TimedFault; 2]) -> TimedFault {
    let action = FaultAction::AtPhase(node, Phase::Attach.name().into(), faults.into());
    TimedFault { at_ns, action }
}

/// Counts the changes of mode, without a message.
pub(super) async fn count_changes(workload: Arc<Workload>) {
    let mut modes = BTreeMap::new();
    while workload.pause(WATCH_PAUSE_MS).await {
        for (index, node) in workload.cluster.nodes() {
            let attached = node.proxy().map(|proxy| proxy.attached());
            let mut attached = attached.iter().flatten();
            let held = attached.find(|disk| disk.record().name == workload.disk);
            let mode = held.map(hedgerow_proxy::VirtualDisk::mode);
            match (modes.insert(index, mode).flatten(), mode) {
                (Some(AttachMode::Exclusive), Some(AttachMode::Shared)) => workload.count("shared"),
                (Some(AttachMode::Shared), Some(AttachMode::Exclusive)) => {
                    workload.count("taken-back")
                }
                _ => {}
            }
        }
    }
}
