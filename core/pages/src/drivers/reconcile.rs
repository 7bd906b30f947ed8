//! The reconciler's loop in a shard's leader: walks the containers when something may have changed
//! or a report is asked for, and proposes the steps that `crate::reconcile` plans.
//!
//! Invariants: a store that the view does not list counts as failed only after a linearizable view,
//! read later than the placement that names it, lacks it too; a copy is deleted only after the stores
//! that replace it have answered; a move begins only after its target has answered a claim, unless it may
//! fill the pool; while nothing changes, nothing is read, sent or proposed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use hedgerow_env::{FamilyId, GroupId, Instant, StoreId, VirtualDiskId, event};
use hedgerow_protocol::{
    ClusterView, Extensions, PoolFill, ReplicationReport, ShardCommand, TierSettings,
};

use super::Drivers;
use crate::placement::{Policies, Stores};
use crate::reconcile::{
    Bytes, Claims, Cluster, Fill, FillLevels, Horizon, Progress, Rooms, StuckFills, Walk,
};
use crate::replica::GroupReplica;
use crate::service::{ReportDesk, Wanted, read_local};
use crate::shard::work::Cursor;
use crate::shard::{forget, survey};
use crate::state::View;

/// One question to the root; the walk goes on with what it knows if there is no answer.
pub(super) const ROOT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a store has to show that it still runs.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Between two attempts to reach the root, so that its absence does not slow every walk.
const ROOT_RETRY: Duration = Duration::from_secs(2);
/// Between two walks over a settled shard that only clients change, at least.
const SETTLED_PAUSE: Duration = Duration::from_secs(10);
/// What clients change waits so long for each disk of the shard, since a walk costs as many. A new
/// placement follows the rules already, unless the root was silent.
const PAUSE_PER_DISK: Duration = Duration::from_millis(30);
/// It waits no longer than this.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Commands of one proposal. Each PLACE lists up to 512 blobs for a member, and clients' commits
/// wait behind the entry.
const PROPOSAL_COMMANDS: usize = 8;
/// How long the steps of one walk are proposed, unless the walk took longer. Requests for a report
/// wait meanwhile; what is left is planned again by a newer view.
const PROPOSING_TIME: Duration = Duration::from_millis(500);
/// Pause of a report that waits for placements in flight: about one Raft round trip.
const DECISION_POLL: Duration = Duration::from_millis(5);

/// What a walk depends on beside the shard's state.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Inputs {
    cluster: Arc<Cluster>,
    /// The state's index at which the policies were listed, and the revision of the settings.
    rules: (u64, u64),
    stuck_fills: BTreeSet<Fill>,
}

/// The last walk.
struct Walked {
    inputs: Inputs,
    applied: u64,
    /// The placements that clients had caused.
    placements: u64,
    /// How long their further changes wait for a walk.
    pause: Duration,
    at: Instant,
    is_unsettled: bool,
    /// When containers may have become hot or cold.
    tiers_due_at: Option<Instant>,
    /// When claims have to be renewed, or stores asked for room again.
    claims_due_at: Option<Instant>,
}

/// The reconciler of one shard in one term.
struct Reconciler {
    drivers: Drivers,
    group: GroupId,
    replica: Arc<dyn GroupReplica>,
    desk: Arc<ReportDesk>,
    fill_levels: FillLevels,
    claims: Claims,
    progress: Progress,
    stuck_fills: StuckFills,
    horizon: Horizon,
    /// Whether the view and the policies were fetched in this term.
    is_synced: bool,
    root_retry_at: Instant,
    /// The end of the pause after the last walk over all containers.
    next_walk_at: Instant,
    /// Members that a linearizable view did not list.
    vanished: BTreeSet<StoreId>,
    /// Disks with containers here that the root no longer lists.
    deleted: BTreeSet<VirtualDiskId>,
    /// `None` if the next round has to walk.
    walked: Option<Walked>,
}

impl Drivers {
    /// Reconciles one shard, as long as it is led here.
    pub(super) async fn reconcile(self, group: GroupId) {
        while let Some((replica, term)) = self.leading(group) {
            let mut reconciler = Reconciler::new(self.clone(), group, replica);
            while self.leading(group).is_some_and(|(_, now)| now == term) {
                let pause = reconciler.round().await;
                // A request for a report ends the pause.
                self.env
                    .timeout(pause, reconciler.desk.requests.asked())
                    .await
                    .ok();
            }
        }
    }
}

impl Reconciler {
    fn new(drivers: Drivers, group: GroupId, replica: Arc<dyn GroupReplica>) -> Self {
        let desk = drivers.service.reports(group);
        desk.heat().restart();
        Self {
            desk,
            drivers,
            group,
            replica,
            fill_levels: FillLevels::default(),
            claims: Claims::default(),
            progress: Progress::default(),
            stuck_fills: StuckFills::default(),
            horizon: Horizon::default(),
            is_synced: false,
            root_retry_at: Instant::default(),
            next_walk_at: Instant::default(),
            vanished: BTreeSet::new(),
            deleted: BTreeSet::new(),
            walked: None,
        }
    }

    /// Walks if there is a reason, and acts. Returns the pause before the next round.
    async fn round(&mut self) -> Duration {
        let (env, pause) = (self.drivers.env.clone(), self.drivers.config.round);
        self.horizon
            .advance(env.now(), self.replica.applied_index());
        let mut requests = self.desk.requests.take();
        let view = self.drivers.client.directory().view();
        let is_met = |it: &Wanted| it.view.are_met_by(view.topology.index, view.state.index);
        if !requests.iter().all(|(wanted, _)| is_met(wanted)) {
            self.fetch_view().await;
        }
        let disks: Option<Vec<_>> = requests.iter().map(|it| it.0.disks.as_ref()).collect();
        let disks = BTreeSet::from_iter(disks.into_iter().flatten().flatten().copied());
        if !disks.is_empty()
            && let Some(report) = self.report_on(disks).await
        {
            for (_, answer) in requests.drain(..) {
                answer.send(Some(Arc::clone(&report))).ok();
            }
            // Reports on single disks do not hasten the walks over all.
            if env.now() < self.next_walk_at {
                return self.next_walk_at.since(env.now());
            }
        }
        let is_reporting = !requests.is_empty();
        if !is_reporting && !self.is_due() {
            return pause;
        }
        let began = env.now();
        let Some((view, mut walk)) = self.informed_walk(is_reporting).await else {
            self.walked = None;
            return pause;
        };
        let took = env.now().since(began);
        let report = Arc::new(self.report(&view, &walk));
        if is_reporting && !walk.is_receiving {
            self.desk.publish(env.now(), Arc::clone(&report));
        }
        for (_, answer) in requests {
            // One that gave up finds the published report when it retries.
            answer
                .send((!walk.is_receiving).then(|| Arc::clone(&report)))
                .ok();
        }
        let mut commands = self.admit(&mut walk).await;
        commands.extend(self.forgettable(&view, &walk).await);
        let deadline = env.now() + PROPOSING_TIME.max(took);
        for some in commands.chunks(PROPOSAL_COMMANDS) {
            if env.now() >= deadline || !self.drivers.propose_shard(self.group, some.to_vec()).await
            {
                self.walked = None;
                break;
            }
        }
        // While work advances, stores get the next containers soon. Unless reports are asked for, a
        // large shard is walked for at most a third of the time.
        let pause = if commands.is_empty() {
            pause
        } else {
            pause / 4
        };
        self.next_walk_at = env.now() + pause.max(took * 2);
        pause.max(took * 2)
    }

    /// The report on `disks`, from a walk over their containers alone. `None` if that takes more than
    /// the leader knows now, which a walk over all containers then finds out.
    async fn report_on(
        &mut self,
        disks: BTreeSet<(FamilyId, VirtualDiskId)>,
    ) -> Option<Arc<ReplicationReport>> {
        let view = self.drivers.client.directory().view();
        let policies = self.drivers.service.policies().get();
        let inputs = self.inputs(&view, &policies);
        self.catch_up().await?;
        let mut walk = self.begin_walk((&inputs, policies), true);
        walk.only = Some(disks);
        let walk = self.survey(walk, true).await?;
        let is_informed = !walk.is_receiving && !self.needs_root(&view, &walk);
        is_informed.then(|| Arc::new(sums(&view, &walk)))
    }

    /// The commands of `walk` that fit their stores, without those that delete a copy for that of a
    /// silent store. A view shows a dead node as up for some seconds.
    async fn admit(&mut self, walk: &mut Walk) -> Vec<ShardCommand> {
        let mut queue = std::mem::take(&mut walk.queue);
        let removals = std::mem::take(&mut queue.removals);
        let (moves, incoming) = (queue.admit(), &walk.incoming);
        self.claims.retain(|store| walk.is_up(store));
        let wishes = self.claims.wishes(self.drivers.env.now(), incoming, &moves);
        let stores = BTreeSet::from_iter(removals.values().flatten().copied());
        let (client, group) = (&self.drivers.client, self.group);
        let probe = |store| async move {
            let has_answered = client.hint(group, store, PROBE_TIMEOUT).await;
            (!has_answered).then_some(store)
        };
        let probes = join_all(stores.into_iter().map(probe));
        let (silent, answers) = join(probes, self.claim(&wishes)).await;
        let silent = BTreeSet::from_iter(silent.into_iter().flatten());
        let admission = self.claims.decide((incoming, &wishes), moves, &answers);
        let mut corrections = admission.corrections;
        corrections.retain(|store, _| answers.contains_key(store));
        self.claim(&corrections).await;
        let mut commands = admission.commands;
        commands.retain(|command| match command {
            ShardCommand::Place { container, .. } => {
                (removals.get(container).into_iter().flatten()).all(|it| !silent.contains(it))
            }
            _ => true,
        });
        if !silent.is_empty() || admission.has_news {
            self.walked = None;
        }
        if let Some(walked) = &mut self.walked {
            walked.claims_due_at = self.claims.due_at(walk.waits_for_room);
        }
        commands
    }

    /// Sends the shard's claims, and returns the answers that came.
    async fn claim(&self, claims: &Bytes) -> BTreeMap<StoreId, PoolFill> {
        let (client, group) = (&self.drivers.client, self.group);
        let claim = |(store, bytes): (StoreId, u64)| async move {
            Some((
                store,
                client.claim(group, store, bytes, PROBE_TIMEOUT).await?,
            ))
        };
        let answers = join_all(claims.clone().into_iter().map(claim)).await;
        answers.into_iter().flatten().collect()
    }

    fn inputs(&mut self, view: &ClusterView, policies: &Policies) -> Inputs {
        let stores = Stores::of(view).with_vanished(&self.vanished);
        let cluster = Cluster {
            balance: self.fill_levels.observe(self.drivers.env.now(), &stores),
            stores,
            rooms: Rooms::default(),
            fill_limit_percent: view.state.settings.settings.fill_limit_percent(),
            has_current_rules: self.is_synced && policies.is_current(&view.state),
            rebalances: view.state.settings.settings.rebalance,
            is_held: view.state.settings.settings.is_held(),
        };
        Inputs {
            cluster: Arc::new(cluster),
            rules: (policies.state_index, view.state.settings.revision),
            stuck_fills: self.stuck_fills.at(self.drivers.env.now()),
        }
    }

    /// Whether a walk could find something that the last one did not.
    fn is_due(&mut self) -> bool {
        let view = self.drivers.client.directory().view();
        let inputs = self.inputs(&view, &self.drivers.service.policies().get());
        self.walked.as_ref().is_none_or(|last| {
            let now = self.drivers.env.now();
            let is_time = now.since(last.at) >= last.pause.max(SETTLED_PAUSE);
            last.inputs != inputs
                || last.placements != self.desk.placements() && now.since(last.at) >= last.pause
                || last.tiers_due_at.is_some_and(|due_at| now >= due_at)
                || last.claims_due_at.is_some_and(|due_at| now >= due_at)
                || last.applied != self.replica.applied_index() && (last.is_unsettled || is_time)
        })
    }

    /// Walks; if that meets something which only the root can explain, asks it and walks again.
    async fn informed_walk(&mut self, is_reporting: bool) -> Option<(ClusterView, Walk)> {
        let mut view = self.drivers.client.directory().view();
        let mut walk = self.walk(&view, is_reporting).await?;
        if self.needs_root(&view, &walk)
            && let Some(fetched) = self.sync(&walk).await
        {
            // The policies are current for this view, even if the root keeps changing them.
            view = fetched;
            walk = self.walk(&view, is_reporting).await?;
        }
        if self.needs_root(&view, &walk) {
            self.walked = None;
        }
        Some((view, walk))
    }

    fn needs_root(&self, view: &ClusterView, walk: &Walk) -> bool {
        let is_current = self.is_synced
            && self
                .drivers
                .service
                .policies()
                .get()
                .is_current(&view.state);
        !is_current && !walk.disks.is_empty()
            || !walk.unknown_stores.is_empty()
            || !walk.unknown_disks.is_subset(&self.deleted)
    }

    async fn fetch_view(&mut self) -> Option<ClusterView> {
        let Drivers { env, client, .. } = &self.drivers;
        if env.now() < self.root_retry_at {
            return None;
        }
        let view = client.cluster_view(ROOT_TIMEOUT).await.ok();
        if view.is_none() {
            self.root_retry_at = env.now() + ROOT_RETRY;
        }
        view
    }

    /// Fetches the view and then the policies. What `walk` did not know and they lack is gone.
    async fn sync(&mut self, walk: &Walk) -> Option<ClusterView> {
        let view = self.fetch_view().await?;
        self.vanished.extend(&walk.unknown_stores);
        self.vanished.retain(|store| {
            walk.stores.contains_key(store) && view.topology.node_of(*store).is_none()
        });
        let cache = self.drivers.service.policies();
        if cache
            .refreshes
            .ask(Vec::from_iter(walk.unknown_disks.iter().copied()))
            .await
            .is_some()
        {
            self.deleted.clone_from(&walk.unknown_disks);
            self.is_synced = true;
        }
        Some(view)
    }

    /// One pass over the containers; `None` if the state cannot be read, or not linearizably.
    async fn walk(&mut self, view: &ClusterView, is_reporting: bool) -> Option<Walk> {
        let policies = self.drivers.service.policies().get();
        let (inputs, placements) = (self.inputs(view, &policies), self.desk.placements());
        if is_reporting {
            self.catch_up().await?;
        }
        // Taken before the state is read: an entry applied in between is looked at again.
        let applied = self.replica.applied_index();
        let mut walk = self.begin_walk((&inputs, policies), is_reporting);
        let tiers = view.state.settings.settings.tiers();
        self.give_heat(&mut walk, tiers);
        let walk = self.survey(walk, is_reporting).await?;
        if walk.is_receiving {
            // Reports still go to the shard that is being split.
            self.desk.heat().restart();
        }
        let now = self.drivers.env.now();
        self.stuck_fills.observe(now, &walk.fills);
        let disks = u32::try_from(walk.disks.len()).unwrap_or(u32::MAX);
        self.walked = Some(Walked {
            inputs,
            placements,
            pause: PAUSE_MAX.min(PAUSE_PER_DISK * disks),
            applied,
            at: now,
            tiers_due_at: walk.tiering.is_watching.then(|| now + tiers.period()),
            claims_due_at: None,
            is_unsettled: walk.is_unsettled || walk.is_splitting,
        });
        Some(walk)
    }

    fn begin_walk(&self, (inputs, policies): (&Inputs, Arc<Policies>), is_reporting: bool) -> Walk {
        // Not among the inputs: fill levels in bytes change with every write.
        let cluster = Cluster {
            rooms: self.claims.rooms.clone(),
            ..Cluster::clone(&inputs.cluster)
        };
        let mut walk = Walk::new(Arc::new(cluster), policies, is_reporting);
        walk.stuck_fills.clone_from(&inputs.stuck_fills);
        walk
    }

    /// Gives `walk` its containers.
    async fn survey(&mut self, mut walk: Walk, is_reporting: bool) -> Option<Walk> {
        let horizon = self
            .horizon
            .advance(self.drivers.env.now(), self.replica.applied_index());
        let mut cursor = Cursor::new();
        loop {
            let shards = self
                .drivers
                .client
                .directory()
                .shards()
                .into_iter()
                .collect();
            let step = move |state: &dyn View, _| {
                survey::step(state, &mut cursor, &shards, &mut walk)?;
                if cursor.is_empty() && is_reporting {
                    survey::count_in_flight(state, horizon, &mut walk)?;
                }
                Ok((cursor, walk))
            };
            (cursor, walk) = match read_local(&self.replica, step).await {
                Ok(stepped) => stepped,
                Err(reason) => {
                    event!(self.drivers.env, Warn, "pages", "{}: {reason}", self.group);
                    return None;
                }
            };
            if cursor.is_empty() {
                return Some(walk);
            }
        }
    }

    fn give_heat(&self, walk: &mut Walk, settings: TierSettings) {
        let (now, mut heat) = (self.drivers.env.now(), self.desk.heat());
        heat.watch(now, &settings, walk.policies.tiered());
        walk.tiering.go_by(heat.clone(), now, settings);
    }

    /// Waits until the state has every placement that was chosen by an older view, and everything
    /// that was acknowledged.
    async fn catch_up(&self) -> Option<()> {
        let env = &self.drivers.env;
        let undecided = self.desk.undecided();
        let caught_up = async {
            while undecided.iter().any(|guard| guard.strong_count() > 0) {
                env.sleep(DECISION_POLL).await;
            }
            self.replica.linearize().await.ok()
        };
        env.timeout(self.drivers.config.round * 2, caught_up)
            .await
            .ok()?
    }

    fn report(&mut self, view: &ClusterView, walk: &Walk) -> ReplicationReport {
        let (now, mut report) = (self.drivers.env.now(), sums(view, walk));
        report.activities = self.progress.update(now, &walk.work);
        report.add_work_periods(self.progress.periods(now));
        report
    }

    /// A step for each removed store that no placement names and that still has rows.
    async fn forgettable(&mut self, view: &ClusterView, walk: &Walk) -> Vec<ShardCommand> {
        let removed = view
            .state
            .removed
            .iter()
            .flat_map(|node| &node.stores)
            .copied();
        let stores: Vec<StoreId> = removed.filter(|id| !walk.stores.contains_key(id)).collect();
        if stores.is_empty() || walk.is_splitting {
            return Vec::new();
        }
        let ask = move |state: &dyn View, _| {
            let mut commands = Vec::new();
            for store in stores {
                if forget::has_rows(state, store)? {
                    commands.push(ShardCommand::ForgetStore { store });
                }
            }
            Ok(commands)
        };
        let commands = read_local(&self.replica, ask).await.unwrap_or_default();
        if let Some(walked) = &mut self.walked {
            walked.is_unsettled |= !commands.is_empty();
        }
        commands
    }
}

/// The report of `walk`, without the progress of work.
fn sums(view: &ClusterView, walk: &Walk) -> ReplicationReport {
    // A walk by older rules plans no moves, so its report would call a policy change complete.
    let is_current = walk.disks.is_empty() || walk.has_current_rules();
    ReplicationReport {
        topology_index: view.topology.index,
        state_index: if is_current { view.state.index } else { 0 },
        disks: walk.disks.values().cloned().collect(),
        stores: walk.stores.values().cloned().collect(),
        activities: Vec::new(),
        extensions: Extensions::default(),
    }
}
