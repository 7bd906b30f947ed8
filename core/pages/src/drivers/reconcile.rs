//! The reconciler's loop in a shard's leader: walks the containers when something may have changed
//! or a report is asked for, and proposes the steps that `crate::reconcile` plans.
//!
//! Invariants: a store that the view does not list counts as failed only after a linearizable view,
//! read later than the placement that names it, lacks it too; a copy is deleted only after the stores
//! that replace it have answered; while nothing changes, nothing is read, sent or proposed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::{GroupId, Instant, StoreId, VirtualDiskId, event};
use hedgerow_protocol::{
    ClusterView, DiskEntries, Extensions, ReplicationReport, ShardCommand, TierSettings,
};

use super::Drivers;
use crate::placement::{Policies, Stores};
use crate::reconcile::{Cluster, Fill, FillLevels, Horizon, Progress, Queue, StuckFills, Walk};
use crate::replica::GroupReplica;
use crate::service::{Indexes, ReportDesk, read_local};
use crate::shard::work::Cursor;
use crate::shard::{forget, survey};
use crate::state::View;

/// One question to the root; the walk goes on with what it knows if there is no answer.
const ROOT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a store has to show that it still runs.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Between two attempts to reach the root, so that its absence does not slow every walk.
const ROOT_RETRY: Duration = Duration::from_secs(2);
/// Between two walks over a settled shard that only clients change.
const SETTLED_PAUSE: Duration = Duration::from_secs(10);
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
    view: Indexes,
    placements: u64,
    stuck_fills: BTreeSet<Fill>,
}

/// The last walk.
struct Walked {
    inputs: Inputs,
    applied: u64,
    at: Instant,
    is_unsettled: bool,
    /// When containers may have become hot or cold.
    tiers_due_at: Option<Instant>,
}

/// The reconciler of one shard in one term.
struct Reconciler {
    drivers: Drivers,
    group: GroupId,
    replica: Arc<dyn GroupReplica>,
    desk: Arc<ReportDesk>,
    fill_levels: FillLevels,
    progress: Progress,
    stuck_fills: StuckFills,
    horizon: Horizon,
    /// Whether the view and the policies were fetched in this term.
    is_synced: bool,
    root_retry_at: Instant,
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

    /// Fetches the view and the disks' policies whenever a shard that is led here asks for them.
    pub(super) async fn fetch_policies(self) {
        let cache = self.service.policies();
        loop {
            cache.refreshes.asked().await;
            let requests = cache.refreshes.take();
            if requests.is_empty() {
                continue;
            }
            if self.client.cluster_view(ROOT_TIMEOUT).await.is_err() {
                continue;
            }
            let state = self.client.directory().view().state;
            if let Some(list) = self.disks_with_data().await {
                cache.set(Policies::new(&state, &list.entries));
                for ((), done) in requests {
                    // One that gave up does not want to know.
                    done.send(()).ok();
                }
            }
        }
    }

    /// The disks, and the deleted ones whose data is kept. Those are asked for second, so a deletion
    /// in between hides no disk. An undelete may, but it raises the policy index.
    async fn disks_with_data(&self) -> Option<DiskEntries> {
        let mut list = self.client.disk_entries(None, ROOT_TIMEOUT).await.ok()?;
        if list.has_retained() {
            let retained = self.client.retained_disks(ROOT_TIMEOUT).await.ok()?;
            list.entries.extend(retained);
        }
        Some(list)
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
            progress: Progress::default(),
            stuck_fills: StuckFills::default(),
            horizon: Horizon::default(),
            is_synced: false,
            root_retry_at: Instant::default(),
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
        let requests = self.desk.requests.take();
        let is_reporting = !requests.is_empty();
        let view = self.drivers.client.directory().view();
        let is_met = |wanted: &Indexes| wanted.are_met_by(view.topology.index, view.state.index);
        if !requests.iter().all(|(wanted, _)| is_met(wanted)) {
            self.fetch_view().await;
        }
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
        let mut commands = self.admit(std::mem::take(&mut walk.queue)).await;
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
        pause.max(took * 2)
    }

    /// The commands of `queue`, without those that delete a copy for that of a silent store. A view shows a
    /// dead node as up for some seconds.
    async fn admit(&mut self, mut queue: Queue) -> Vec<ShardCommand> {
        let removals = std::mem::take(&mut queue.removals);
        let mut commands = queue.admit();
        let stores = BTreeSet::from_iter(removals.values().flatten().copied());
        let (client, group) = (&self.drivers.client, self.group);
        let probe = |store| async move {
            let has_answered = client.hint(group, store, PROBE_TIMEOUT).await;
            (!has_answered).then_some(store)
        };
        let silent = join_all(stores.into_iter().map(probe)).await;
        let silent = BTreeSet::from_iter(silent.into_iter().flatten());
        commands.retain(|command| match command {
            ShardCommand::Place { container, .. } => {
                (removals.get(container).into_iter().flatten()).all(|it| !silent.contains(it))
            }
            _ => true,
        });
        if !silent.is_empty() {
            self.walked = None;
        }
        commands
    }

    fn inputs(&mut self, view: &ClusterView, policies: &Policies) -> Inputs {
        let stores = Stores::of(view).with_vanished(&self.vanished);
        let cluster = Cluster {
            balance: self.fill_levels.observe(self.drivers.env.now(), &stores),
            stores,
            has_current_rules: self.is_synced && policies.is_current(&view.state),
            rebalances: view.state.settings.settings.rebalance,
            is_held: view.state.settings.settings.is_held(),
        };
        Inputs {
            cluster: Arc::new(cluster),
            view: Indexes {
                topology: view.topology.index,
                state: view.state.index,
            },
            placements: self.desk.placements(),
            stuck_fills: self.stuck_fills.at(self.drivers.env.now()),
        }
    }

    /// Whether a walk could find something that the last one did not.
    fn is_due(&mut self) -> bool {
        let view = self.drivers.client.directory().view();
        let inputs = self.inputs(&view, &self.drivers.service.policies().get());
        self.walked.as_ref().is_none_or(|last| {
            let now = self.drivers.env.now();
            let is_time = now.since(last.at) >= SETTLED_PAUSE;
            last.inputs != inputs
                || last.tiers_due_at.is_some_and(|due_at| now >= due_at)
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
        if cache.refreshes.ask(()).await.is_some() {
            self.deleted.clone_from(&walk.unknown_disks);
            self.is_synced = true;
        }
        Some(view)
    }

    /// One pass over the containers; `None` if the state cannot be read, or not linearizably.
    async fn walk(&mut self, view: &ClusterView, is_reporting: bool) -> Option<Walk> {
        let policies = self.drivers.service.policies().get();
        let inputs = self.inputs(view, &policies);
        if is_reporting {
            self.catch_up().await?;
        }
        // Taken before the state is read: an entry applied in between is looked at again.
        let applied = self.replica.applied_index();
        let mut walk = Walk::new(Arc::clone(&inputs.cluster), policies, is_reporting);
        walk.stuck_fills.clone_from(&inputs.stuck_fills);
        let tiers = view.state.settings.settings.tiers();
        self.give_heat(&mut walk, tiers);
        let horizon = self.horizon.advance(self.drivers.env.now(), applied);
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
                break;
            }
        }
        if walk.is_receiving {
            // Reports still go to the shard that is being split.
            self.desk.heat().restart();
        }
        let now = self.drivers.env.now();
        self.stuck_fills.observe(now, &walk.fills);
        self.walked = Some(Walked {
            inputs,
            applied,
            at: now,
            tiers_due_at: walk.tiering.is_watching.then(|| now + tiers.period()),
            is_unsettled: walk.is_unsettled || walk.is_splitting,
        });
        Some(walk)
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
        // A walk by older rules plans no moves, so its report would call a policy change complete.
        let is_current = walk.disks.is_empty() || walk.has_current_rules();
        let now = self.drivers.env.now();
        let mut report = ReplicationReport {
            topology_index: view.topology.index,
            state_index: if is_current { view.state.index } else { 0 },
            disks: walk.disks.values().cloned().collect(),
            stores: walk.stores.values().cloned().collect(),
            activities: self.progress.update(now, &walk.work),
            extensions: Extensions::default(),
        };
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
