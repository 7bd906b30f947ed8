//! Tasks: a record for each piece of long work, brought up to date when it is read.
//!
//! Invariants: a task that has ended never changes, and its end is reported only once it is stored;
//! a failure to record a task never fails the request that began the work.
//! Does not: poll, except while this node scrubs.

mod jobs;
mod progress;
mod scrubs;
mod snapshots;
mod tracking;

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use hedgerow_env::{Env, VirtualDiskId};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    AdminReply, ClusterView, DiskEntry, DiskRecord, ENDED_TASKS_MAX, Extensions, Principal,
    RecordTable, ReplicationReport, ScrubAction, TaskPhase, TaskQuery, TaskRecord, TaskWork,
};
use tokio::sync::OnceCell;

use self::progress::Observed;
pub(crate) use self::scrubs::ScrubRequests;
pub(super) use self::tracking::TaskEffect;
use crate::admin::cluster::{ClusterClient, GROUP_TIMEOUT, check_extensions, naming};
use crate::admin::lookup::Lookup;
use crate::admin::nodes::Nodes;
use crate::admin::survey::Surveyor;
use crate::control::{AdminError, unexpected_answer};

const TABLE: RecordTable = RecordTable::TASKS;
/// A task stays running until it is read, so those on disks need a limit of their own.
const RUNNING_DISK_TASKS_MAX: usize = 200;
/// An id is the time in milliseconds and this many random bits, which separate concurrent starts.
const ID_RANDOM_BITS: u32 = 20;

/// Records long work, and reports its progress.
pub(crate) struct Tasks {
    env: Env,
    groups: GroupClient,
    cluster: Arc<ClusterClient>,
    lookup: Arc<Lookup>,
    surveyor: Arc<Surveyor>,
    nodes: Arc<Nodes>,
}

/// The view and the sum of the shards' reports, if all reported. Read once for all tasks.
type CopiesSurvey = OnceCell<(ClusterView, Option<ReplicationReport>)>;

fn is_running(task: &TaskRecord) -> bool {
    task.phase == TaskPhase::Running
}

fn disk_of(work: TaskWork) -> Option<VirtualDiskId> {
    match work {
        TaskWork::Shrink { disk, .. }
        | TaskWork::PolicyChange { disk }
        | TaskWork::Flatten { disk }
        | TaskWork::Revert { disk, .. } => Some(disk),
        TaskWork::Drain { .. } | TaskWork::Scrub { .. } | TaskWork::Split { .. } => None,
        TaskWork::Backup { .. } => None,
    }
}

/// The ids of the tasks beyond the limits. `tasks` is newest first. The newest scrub stays.
fn prunable(tasks: &[TaskRecord]) -> Vec<u64> {
    let ended = tasks.iter().filter(|task| !is_running(task));
    let on_disks = (tasks.iter()).filter(|task| is_running(task) && disk_of(task.work).is_some());
    let surplus = (ended.skip(ENDED_TASKS_MAX)).chain(on_disks.skip(RUNNING_DISK_TASKS_MAX));
    let scrub = tasks.iter().find(|task| scrubs::is_scrub(task.work));
    let ids = surplus.map(|task| task.id);
    ids.filter(|id| scrub.is_none_or(|it| it.id != *id))
        .collect()
}

impl Tasks {
    pub(super) fn new(
        cluster: &Arc<ClusterClient>,
        lookup: &Arc<Lookup>,
        surveyor: &Arc<Surveyor>,
        nodes: &Arc<Nodes>,
    ) -> Arc<Self> {
        Arc::new(Self {
            env: cluster.env().clone(),
            groups: cluster.groups().clone(),
            cluster: Arc::clone(cluster),
            lookup: Arc::clone(lookup),
            surveyor: Arc::clone(surveyor),
            nodes: Arc::clone(nodes),
        })
    }

    /// All tasks as they are stored, newest first.
    async fn stored_tasks(&self) -> Result<Vec<TaskRecord>, AdminError> {
        let records = self.cluster.records::<TaskRecord>(TABLE, &[]).await?;
        Ok(records.into_iter().rev().map(|(_, task)| task).collect())
    }

    async fn running_tasks(
        &self,
        is_wanted: impl Fn(TaskWork) -> bool,
    ) -> Result<Vec<TaskRecord>, AdminError> {
        let mut tasks = self.stored_tasks().await?;
        tasks.retain(|task| is_running(task) && is_wanted(task.work));
        Ok(tasks)
    }

    /// Answers `Tasks`. A tenant gets only those that it began.
    pub(super) async fn read_tasks(
        &self,
        principal: &Principal,
        query: &TaskQuery,
    ) -> Result<Vec<TaskRecord>, AdminError> {
        check_extensions(&query.extensions)?;
        let mut tasks = match query.id {
            Some(id) => Vec::from_iter(self.cluster.record(TABLE, &id.to_be_bytes()).await?.0),
            None => self.stored_tasks().await?,
        };
        tasks.retain(|task| {
            (principal.tenant()).is_none_or(|tenant| task.tenant == Some(tenant))
                && (query.target.as_ref()).is_none_or(|target| *target == task.target)
        });
        Ok(self.refresh(tasks).await)
    }

    /// The tasks with their present progress. One whose progress is unknown stays as it was.
    async fn refresh(&self, tasks: Vec<TaskRecord>) -> Vec<TaskRecord> {
        let survey = &CopiesSurvey::new();
        let refreshed = tasks.into_iter().map(|task| async move {
            if !is_running(&task) {
                return task;
            }
            let observed = self.observe(&task, survey).await;
            let updated = async { self.update_task(&task, &observed?).await }.await;
            updated.unwrap_or_else(|_| TaskRecord {
                message: "the progress is unknown: the cluster does not answer".into(),
                ..task
            })
        });
        join_all(refreshed).await
    }

    /// Writes only an end or a new total: a task that is watched must not fill the root's log.
    async fn update_task(
        &self,
        stored: &TaskRecord,
        observed: &Observed,
    ) -> Result<TaskRecord, AdminError> {
        let now = self.env.cluster_time().estimate;
        let applied = |mut task: TaskRecord| {
            observed.apply(&mut task, now);
            task
        };
        let task = applied(stored.clone());
        if is_running(&task) && task.total <= stored.total {
            return Ok(task);
        }
        let change = |present: Option<TaskRecord>| Ok(present.map(&applied));
        let key = stored.id.to_be_bytes();
        Ok(self
            .cluster
            .update_record(TABLE, &key, change)
            .await?
            .unwrap_or(task))
    }

    async fn survey<'a>(
        &self,
        survey: &'a CopiesSurvey,
    ) -> Result<(&'a ClusterView, Option<&'a ReplicationReport>), AdminError> {
        let read = || async {
            let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
            let copies = self.surveyor.copies(&view).await;
            let complete = copies.unreported.is_empty().then_some(copies.sum);
            Ok::<_, AdminError>((view, complete))
        };
        let (view, copies) = survey.get_or_try_init(read).await?;
        Ok((view, copies.as_ref()))
    }

    async fn disk_if_any(&self, disk: VirtualDiskId) -> Result<Option<DiskRecord>, AdminError> {
        Ok(self.entry_if_any(disk).await?.map(|entry| entry.record))
    }

    async fn entry_if_any(&self, disk: VirtualDiskId) -> Result<Option<DiskEntry>, AdminError> {
        Ok(self.lookup.entries_by_id(disk).await?.entries.pop())
    }

    async fn observe(
        &self,
        task: &TaskRecord,
        survey: &CopiesSurvey,
    ) -> Result<Observed, AdminError> {
        Ok(match task.work {
            TaskWork::Drain { node } => {
                let (view, copies) = self.survey(survey).await?;
                progress::drain(node, view, copies)
            }
            TaskWork::Scrub { nonce, node } => {
                let (action, node) = (ScrubAction::Follow { nonce }, node.map(naming::id_of));
                match self.nodes.scrub(action, node.as_deref()).await {
                    Ok(AdminReply::Scrub(nodes)) => progress::scrub(&nodes),
                    Ok(_) => return Err(unexpected_answer()),
                    Err(AdminError::Refused(_, text)) => Observed::new(TaskPhase::Failed, text),
                    Err(error) => return Err(error),
                }
            }
            TaskWork::Backup { .. } => jobs::observe(task, self.env.cluster_time().earliest),
            TaskWork::Split { to, .. } => {
                let under_way = self.nodes.split_under_way().await?;
                let is_in_table = self.cluster.newest_table().await?.range_of(to).is_some();
                progress::split(to, under_way.as_ref(), is_in_table)
            }
            TaskWork::Shrink { disk, size_bytes } => {
                let age_ms = self
                    .env
                    .cluster_time()
                    .earliest
                    .0
                    .saturating_sub(task.started.0);
                progress::shrink(size_bytes, self.disk_if_any(disk).await?.as_ref(), age_ms)
            }
            TaskWork::PolicyChange { disk } => match self.entry_if_any(disk).await? {
                Some(entry) => match self.survey(survey).await? {
                    (_, Some(report)) => {
                        let copies = self
                            .surveyor
                            .copies_to_settle(&entry, report)
                            .boxed()
                            .await?;
                        progress::policy_change(Some(&copies))
                    }
                    (_, None) => progress::policy_change(None),
                },
                None => Observed::new(TaskPhase::Cancelled, "the disk was deleted"),
            },
            TaskWork::Flatten { disk } => self.observe_flatten(disk).boxed().await?,
            TaskWork::Revert { disk, .. } => self.observe_revert(disk).await?,
        })
    }

    /// Starts a task, unless one runs for the same work, and prunes old ones.
    async fn start_task(
        &self,
        principal: &Principal,
        work: TaskWork,
        target: String,
    ) -> Result<TaskRecord, AdminError> {
        let mut tasks = self.stored_tasks().await?;
        if let Some(task) = (tasks.iter()).find(|task| is_running(task) && task.work == work) {
            return Ok(task.clone());
        }
        let started = self.env.cluster_time().latest;
        let after_newest = (tasks.first()).map_or(0, |task| (task.id >> ID_RANDOM_BITS) + 1);
        let random = self.env.random("task-id").bits() >> (u64::BITS - ID_RANDOM_BITS);
        let task = TaskRecord {
            id: started.0.max(after_newest) << ID_RANDOM_BITS | random,
            work,
            target,
            actor: principal.name.clone(),
            tenant: principal.tenant(),
            started,
            ended: None,
            phase: TaskPhase::Running,
            done: 0,
            total: 0,
            message: String::new(),
            extensions: Extensions::default(),
        };
        let create = |present: Option<TaskRecord>| Ok(present.or_else(|| Some(task.clone())));
        self.cluster
            .update_record(TABLE, &task.id.to_be_bytes(), create)
            .await?;
        tasks.insert(0, task.clone());
        for id in prunable(&tasks) {
            let delete = |_: Option<TaskRecord>| Ok(None);
            self.cluster
                .update_record(TABLE, &id.to_be_bytes(), delete)
                .await?;
        }
        Ok(task)
    }

    /// Ends the running tasks whose work is wanted.
    async fn end_tasks(
        &self,
        is_wanted: impl Fn(TaskWork) -> bool,
        observed: &Observed,
    ) -> Result<(), AdminError> {
        for task in self.running_tasks(is_wanted).await? {
            self.update_task(&task, observed).await?;
        }
        Ok(())
    }
}
