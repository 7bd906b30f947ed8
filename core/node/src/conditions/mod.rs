//! This node's conditions: its key service, its metadata replicas, and what blocks disks here.
//!
//! Invariant: a report waits for nothing, since the checks behind it run in tasks of their own.
//! Does not: judge the cluster (`admin/survey/conditions.rs` does).

mod data_directory;
pub(crate) mod drives;
mod keys;
mod lag;
mod readiness;
mod replicas;

use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use hedgerow_env::NodeId;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    CONDITIONS_MAX, CatchingUp, Condition, ConditionCause, ConfiguredExports, Liveness,
    NodeConditions, NodeDrives, NodeRecord, Roles,
};
use hedgerow_proxy::Stalls;
use tokio::sync::Notify;

use crate::drive_watch;
use crate::objects::Objects;
use crate::roles::Running;
use crate::stores::Stores;
use keys::KeyWatch;
use lag::LagWatch;

/// How often the replicas' positions are compared. That sends no message.
const SAMPLE_PERIOD: Duration = Duration::from_secs(5);

/// The node's checks, and what they have found.
pub(crate) struct Conditions {
    running: Arc<Running>,
    objects: Arc<Objects>,
    stores: Arc<Stores>,
    record: NodeRecord,
    exports: ConfiguredExports,
    data_directory: Mutex<Option<data_directory::DirectorySpace>>,
    drives: Mutex<drives::Survey>,
    keys: Mutex<KeyWatch>,
    /// A check of the key service has ended.
    keys_checked: Notify,
    lag: Mutex<LagWatch>,
    /// Those of buckets whose key is lost.
    buckets: Mutex<Vec<Condition>>,
    /// The watched nodes that do not answer this one.
    silent_peers: Mutex<Vec<NodeId>>,
    /// Those of the compactor of detached disks.
    recoveries: OnceLock<Arc<Stalls>>,
}

impl Conditions {
    /// The conditions of the node with this `record`, before any check has run.
    pub(crate) fn new(
        running: &Arc<Running>,
        objects: &Arc<Objects>,
        stores: &Arc<Stores>,
        record: NodeRecord,
        exports: ConfiguredExports,
    ) -> Arc<Self> {
        Arc::new(Self {
            running: Arc::clone(running),
            objects: Arc::clone(objects),
            stores: Arc::clone(stores),
            record,
            exports,
            data_directory: Mutex::default(),
            drives: Mutex::default(),
            keys: Mutex::default(),
            keys_checked: Notify::new(),
            lag: Mutex::default(),
            buckets: Mutex::default(),
            silent_peers: Mutex::default(),
            recoveries: OnceLock::new(),
        })
    }

    /// Starts the checks, which run for as long as the node lives. `recoveries` are the stalls of
    /// the compactor of detached disks.
    pub(crate) fn start(self: &Arc<Self>, recoveries: Arc<Stalls>) {
        self.recoveries.get_or_init(|| recoveries);
        let env = self.running.env();
        if env.key_service().is_ok() {
            env.spawn("key-watch", keys::watch(Arc::clone(self)));
        }
        env.spawn("lag-watch", Arc::clone(self).sample());
        let watching = data_directory::watch(Arc::clone(self));
        env.spawn("data-directory-watch", watching);
    }

    /// Whether the node has a key service whose first check has not ended.
    pub(crate) fn has_untried_keys(&self) -> bool {
        self.running.env().key_service().is_ok() && !locked(&self.keys).has_verdict()
    }

    /// Returns once the first check of the key service has ended, or has taken too long.
    pub(crate) async fn until_keys_tried(&self) {
        let (env, checked) = (self.running.env(), self.keys_checked.notified());
        env.timeout(keys::FIRST_CHECK_WAIT, checked).await.ok();
    }

    async fn sample(self: Arc<Self>) {
        let (env, groups) = (self.running.env(), self.running.groups());
        loop {
            env.sleep(SAMPLE_PERIOD).await;
            let (view, replicas) = (groups.directory().view(), self.running.replicas());
            let positions = (replicas.iter()).flat_map(|replica| lag::positions(&**replica, &view));
            locked(&self.lag).sample(positions.collect(), env.now());
            if let Some(recoveries) = self.recoveries.get() {
                recoveries.expire(env.now());
            }
        }
    }

    /// The node's present conditions, worst first.
    pub(crate) fn report(&self) -> NodeConditions {
        let (running, record) = (&self.running, &self.record);
        let (env, groups, name) = (running.env(), running.groups(), record.name.as_str());
        let of_keys = locked(&self.keys).condition(name);
        let of_secrets = || keys::of_secrets(running.proxy()?.secret_keys(), name);
        let mut all = Vec::from_iter(of_keys.or_else(of_secrets));
        all.extend(locked(&self.lag).conditions());
        all.extend(
            running
                .pages()
                .and_then(|pages| replicas::condition(&pages, name)),
        );
        all.extend(drive_watch::condition(&self.stores, name));
        all.extend(locked(&self.data_directory).and_then(|space| space.condition(name)));
        all.extend(black_holes(groups, name));
        all.extend(previews(groups));
        all.extend(running.pair().and_then(|pair| pair.condition(name)));
        let mut of_disks = (running.proxy()).map_or_else(Vec::new, |proxy| proxy.conditions(name));
        if let Some(recoveries) = self.recoveries.get() {
            of_disks.extend(recoveries.conditions(name, env.now()));
        }
        of_disks.extend(locked(&self.buckets).iter().cloned());
        let (queues, now) = (self.objects.event_queues(), env.cluster_time().estimate);
        of_disks.extend(queues.iter().filter_map(|queue| queue.condition(name, now)));
        all.extend(worst_of_each_disk(of_disks));
        all.extend(locked(&self.drives).conditions(name));
        // Those of the node come first, so that many blocked disks do not crowd them out.
        all.truncate(CONDITIONS_MAX);
        all.sort_by_key(Condition::rank);
        let mut report = NodeConditions::default();
        (report.has_key_service, report.conditions) = (env.key_service().is_ok(), all);
        report.set_has_gateways(!running.gateways().is_empty());
        self.exports.attach_to(&mut report);
        if let Some(hblock) = running.hblock() {
            hblock.unrepairable().attach_to(&mut report);
            hblock.corrupt().attach_to(&mut report);
        }
        let (view, replicas) = (groups.directory().view(), running.replicas());
        let positions = (replicas.iter()).flat_map(|replica| lag::positions(&**replica, &view));
        lag::catching_up(positions).attach_to(&mut report.extensions);
        let awaited =
            (replicas.iter()).flat_map(|replica| readiness::awaited_by(&**replica, &view));
        let mut unready = Vec::from_iter(awaited);
        // Two nodes that only reach a third cannot do without it.
        let silent = locked(&self.silent_peers).clone();
        let silent = silent.iter().filter_map(|node| view.record(*node));
        let cut_off = silent.filter(|peer| view.liveness_of(peer) == Liveness::Up);
        unready.extend(cut_off.map(|peer| peer.name.clone()));
        let is_starting = record.roles.contains(Roles::HBLOCK) && running.hblock().is_none();
        if is_starting
            || self.has_untried_keys()
            || readiness::lacks_replica(record.node, &groups.directory().table(), &replicas)
        {
            unready.push(name.to_owned());
        }
        unready.retain(|_| !active(Mutant::LostReplicaCalledReady));
        CatchingUp(unready).attach_as_unready(&mut report.extensions);
        report
    }

    /// The drives of this node.
    pub(crate) fn drives(&self) -> NodeDrives {
        locked(&self.drives).report(&self.record.name, self.running.env().now())
    }

    pub(crate) fn set_lost_bucket_keys(&self, found: Vec<Condition>) {
        *locked(&self.buckets) = found;
    }

    pub(crate) fn set_silent_peers(&self, peers: Vec<NodeId>) {
        *locked(&self.silent_peers) = peers;
    }

    /// Whether the node's key service fails for the current master key.
    pub(crate) fn lacks_master_key(&self) -> bool {
        (locked(&self.keys).condition("")).is_some_and(|condition| condition.is_critical)
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic under this lock")
}

/// A condition of each peer to which the large packets of the node called `name` are lost.
pub(crate) fn black_holes(groups: &GroupClient, name: &str) -> Vec<Condition> {
    let view = groups.directory().view();
    let condition = |(node, mtu)| {
        let peer = view.record(node)?;
        // A peer that most nodes reach is as likely to be sound as this node.
        let detail = match view.liveness_of(peer) {
            Liveness::Up => format!("the likely MTU between it and {name} is {mtu}"),
            _ => format!("its likely MTU is {mtu}"),
        };
        Some(Condition::new(ConditionCause::MTU, &peer.name, 0, &detail))
    };
    let found = groups.rpc().black_holes().into_iter();
    found.filter_map(condition).collect()
}

/// A condition of each member that this node has refused because it runs a preview.
fn previews(groups: &GroupClient) -> Vec<Condition> {
    let view = groups.directory().view();
    let found = groups.rpc().previews().into_iter();
    let members = found.filter_map(|(node, _)| view.record(node));
    let conditions = members.map(|it| Condition::new(ConditionCause::PREVIEW, &it.name, 0, ""));
    conditions.collect()
}

/// Keeps one of the conditions of each disk; worst first.
pub(crate) fn worst_of_each_disk(mut conditions: Vec<Condition>) -> Vec<Condition> {
    let disk = |condition: &Condition| condition.disk.as_ref().map(|(disk, _)| *disk);
    conditions.sort_by_key(|condition| (disk(condition), condition.rank()));
    conditions.dedup_by_key(|condition| disk(condition));
    conditions.sort_by_key(Condition::rank);
    conditions
}
