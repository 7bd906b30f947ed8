//! Watches each cluster's [`MirrorRecord`], and aims a fault at some of its changes.
//!
//! Invariant: every fault ends by itself, and none damages a drive.

use hedgerow_env::{Level, Random, event};
use hedgerow_node::Node;
use hedgerow_pages::root::query;
use hedgerow_protocol::{MirrorRecord, MirrorRole, ROOT_GROUP, RootAnswer, RootQuery};

use super::{
    MILLISECOND_NS, Origin, RECORD_LOG, RESUMED_ROUND, ROUND, SIDES, Sites, text, wording,
};
use crate::failure::Failure;
use crate::world::{Crash, FaultAction, FaultNumber, LinkRules, LinkState, NodeIndex, TimedFault};

/// Between two looks at a replica: shorter than any round.
const LOOK_MS: u64 = 20;
/// The longest fault. It outlasts a lease, and the time after which another node drives the mirror.
const FAULT_MS_MAX: u64 = 9000;
/// The longest delay of a single message. It outlasts a failover.
const LATE_NS: u64 = 12_000 * MILLISECOND_NS;

/// Follows the root's replica on one node.
pub(super) async fn watch(sites: Sites, side: usize, index: NodeIndex) {
    let mut random = sites.world.random("nemesis");
    loop {
        sites.sleep_ms(LOOK_MS).await;
        let known = sites.with(|state| state.sides[side].applied);
        let node = sites.clusters[side].node(index);
        let mut replicas = node.map(|node| node.replicas()).unwrap_or_default();
        replicas.retain(|it| it.group() == ROOT_GROUP && it.applied_index() > known);
        let Some(replica) = replicas.pop() else {
            continue;
        };
        let read = move |_: Node| async move {
            let (answer, answered) = tokio::sync::oneshot::channel();
            let job = replica.read(Box::new(move |view, applied| {
                let found = view.and_then(|view| query::answer(view, &RootQuery::Mirrors(None)));
                drop(answer.send((applied, found.ok())));
            }));
            job.await;
            answered.await.map_err(text)
        };
        if let Ok((applied, Some(RootAnswer::Mirrors(mut all)))) = sites.on(side, index, read).await
        {
            sites.observe(side, applied, all.pop().unwrap_or_default(), &mut random);
        }
    }
}

impl Sites {
    fn observe(&self, side: usize, applied: u64, record: MirrorRecord, random: &mut Random) {
        let before = self.with(|state| {
            let own = &mut state.sides[side];
            (applied > own.applied).then(|| {
                own.applied = applied;
                std::mem::replace(&mut own.record, record.clone())
            })
        });
        let Some(before) = before.filter(|before| *before != record) else {
            return;
        };
        let is_copy = matches!(
            record.role,
            MirrorRole::Secondary(_) | MirrorRole::Promoting
        );
        let seen_ns = self.world.now_ns();
        self.with(|state| {
            for point in &record.points {
                // A full resync keeps the cluster's own last point, which no look may have seen.
                let is_own = !is_copy || record.diverged.as_ref() == Some(&point.name);
                let tenure = state.sides[if is_own { side } else { 1 - side }].tenure;
                state
                    .origins
                    .entry(point.id)
                    .or_insert(Origin { tenure, seen_ns });
            }
        });
        self.log_changes(side, &before, &record);
        self.observe_members(side, &before, &record);
        let [was_open, open] = [&before, &record].map(|it| it.round.as_ref().map(|it| it.point));
        if record.run > before.run && open.is_some() && open == was_open {
            self.mark(RESUMED_ROUND);
        }
        if is_copy && record.newest().is_some_and(|id| before.point(id).is_none()) {
            self.mark(ROUND);
        }
        // The rarer a step is, the likelier it is struck.
        let is_rare = record.revision != before.revision
            || record.role != before.role
            || record.members != before.members;
        let one_of = match (is_rare, record.round != before.round) {
            (true, _) => 3,
            (false, true) => 6,
            (false, false) => 20,
        };
        if self.with(|state| state.faults_left > 0) && random.chance(1, one_of) {
            self.strike(if random.chance(2, 3) { side } else { 1 - side }, random);
        }
    }

    /// Steps for the story of a failure.
    fn log_changes(&self, side: usize, before: &MirrorRecord, record: &MirrorRecord) {
        if self.env.events().enabled(Level::Debug) {
            let peer = self.with(|state| state.sides[1 - side].record.clone());
            for change in wording::changes(before, record, &peer) {
                event!(self.env, Debug, RECORD_LOG, "{} {change}", SIDES[side]);
            }
        }
    }

    fn observe_members(&self, side: usize, before: &MirrorRecord, record: &MirrorRecord) {
        let has_lost_one = before.members.iter().any(|it| !record.members.contains(it));
        let is_changing = self.with(|state| {
            let own = &mut state.sides[side];
            own.released_in = (own.released_in).or(record.newest().filter(|_| has_lost_one));
            own.absent.is_some()
        });
        let is_full_copy = record.round.iter().any(|round| round.base.is_none());
        if is_changing && is_full_copy && !record.contents.may_replace {
            let text = "a change of members makes the secondary copy all members again";
            self.end(Err(Failure::correctness("mirror-members", text)));
        }
    }

    /// Schedules a fault in or around one cluster, at once or within the step that follows.
    fn strike(&self, side: usize, random: &mut Random) {
        let wait_ms = random.below(2) * random.below(50 + 10 * self.plan.delay_ms);
        let begin_ns = self.world.now_ns() + wait_ms * MILLISECOND_NS;
        let end_ns = begin_ns + (200 + random.below(FAULT_MS_MAX - 200)) * MILLISECOND_NS;
        self.with(|state| {
            state.faults_left -= 1;
            state.calm_ns = state.calm_ns.max(end_ns);
        });
        for fault in self.draw_fault(side, random) {
            let (begin, end) = self.with_end(fault);
            let timed = [(begin_ns, begin), (end_ns, end)];
            self.world
                .schedule(timed.map(|(at_ns, action)| TimedFault { at_ns, action }));
        }
    }

    fn draw_fault(&self, side: usize, random: &mut Random) -> Vec<FaultAction> {
        let mut victims = self.clusters[side].indexes();
        if random.chance(2, 3) {
            victims = vec![victims[random.index(victims.len())]];
        }
        let crash = [Crash::KILL, Crash::POWER, Crash::RESET][random.index(3)];
        let late = LinkRules {
            duplicate_ppm: 200_000,
            duplicate_ns: LATE_NS,
            reorder_ppm: 50_000,
            reorder_ns: LATE_NS,
            ..LinkRules::default()
        };
        match random.below(10) {
            0..4 => Vec::from_iter(victims.into_iter().map(|it| FaultAction::Crash(it, crash))),
            4..6 => Vec::from_iter(victims.into_iter().map(FaultAction::Pause)),
            6 => self.links(side, 1 - side, broken(random)),
            7 => self.links_between(broken(random)),
            8 => self.links_between(late),
            _ => [self.links(side, side, late), self.links_between(late)].concat(),
        }
    }

    /// Cuts the clusters off from each other, and returns the actions that end that.
    pub(super) fn separate(&self, random: &mut Random) -> Vec<FaultAction> {
        let mut ends = Vec::new();
        for fault in self.links_between(broken(random)) {
            let (begin, end) = self.with_end(fault);
            self.world.apply(&begin);
            ends.push(end);
        }
        ends
    }

    /// The actions that begin and end `fault`.
    pub(super) fn with_end(&self, fault: FaultAction) -> (FaultAction, FaultAction) {
        let number = FaultNumber(u32::try_from(self.number()).expect("a run is short"));
        match fault {
            FaultAction::Crash(node, _) => (fault, FaultAction::Restart(node)),
            _ => (
                FaultAction::Begin(number, Box::new(fault)),
                FaultAction::End(number),
            ),
        }
    }

    pub(super) fn links_between(&self, rules: LinkRules) -> Vec<FaultAction> {
        [self.links(0, 1, rules), self.links(1, 0, rules)].concat()
    }

    fn links(&self, from: usize, to: usize, rules: LinkRules) -> Vec<FaultAction> {
        let mut links = Vec::new();
        for one in self.clusters[from].indexes() {
            let mut others = self.clusters[to].indexes();
            others.retain(|other| *other != one);
            links.extend(others.iter().map(|it| FaultAction::Link(one, *it, rules)));
        }
        links
    }
}

/// A link that loses its messages, or delivers them when it opens again.
fn broken(random: &mut Random) -> LinkRules {
    LinkRules {
        state: [LinkState::Cut, LinkState::Clogged][random.index(2)],
        ..LinkRules::default()
    }
}
