//! Tasks: following long work through any node.
//!
//! Does not: start a task. The node does, before it first answers the request that begins the work.

use std::fmt;
use std::time::Duration;

use hedgerow_protocol::{
    AccessReply, AccessRequest, BackupAction, TaskPhase, TaskQuery, TaskRecord, TaskWork,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::unexpected;
use crate::{AdminClient, AdminError, ErrorCode};

/// Pause between two requests for a task's progress.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A wait outlasts an election, or the restart of the node that it asks.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The kind of a task's work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TaskKind {
    /// Data and metadata move off a node. The target is the node's name.
    Drain,
    /// Stored copies are checked. The target is the node's name, or `cluster`.
    Scrub,
    /// A shard is split. The target is its number.
    Split,
    /// What was cut off a disk is cleared. The target is the disk's name.
    Shrink,
    /// A disk's copies are brought to its new policy. The target is the disk's name.
    PolicyChange,
    /// A clone copies the data that it inherited. The target is the clone's name.
    Flatten,
    /// A disk is reverted to a snapshot. The target is the disk's name.
    Revert,
    /// A snapshot is copied to a backup target. The target is its name, as for the next four.
    BackupCreate,
    /// Backups are read and checked.
    BackupVerify,
    /// A backup is copied into a new disk.
    BackupRestore,
    /// A backup is deleted.
    BackupDelete,
    /// Old backups are deleted.
    BackupExpire,
}

impl fmt::Display for TaskKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Drain => "drain",
            Self::Scrub => "scrub",
            Self::Split => "split",
            Self::Shrink => "shrink",
            Self::PolicyChange => "policy change",
            Self::Flatten => "flatten",
            Self::Revert => "revert",
            Self::BackupCreate => "backup",
            Self::BackupVerify => "backup verify",
            Self::BackupRestore => "backup restore",
            Self::BackupDelete => "backup delete",
            Self::BackupExpire => "backup expire",
        })
    }
}

/// Where a task is in its life.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TaskState {
    /// The work goes on.
    Running,
    /// It is complete.
    Succeeded,
    /// It ended incomplete; the message says why.
    Failed,
    /// A later request undid or replaced it.
    Cancelled,
}

impl fmt::Display for TaskState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
        })
    }
}

/// How far a task is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct TaskProgress {
    /// Units of work that are done.
    pub done: u64,
    /// Units of work in all; null while that is unknown.
    pub total: Option<u64>,
    /// `bytes`, `blobs` or `steps`.
    pub unit: String,
    /// What it is doing, or why it ended.
    pub message: String,
}

/// Long work that a request began.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Task {
    /// Its id: 16 hexadecimal digits. The ids of later tasks sort after it.
    pub id: String,
    /// What is being done.
    pub kind: TaskKind,
    /// The name of the node or disk, the number of the shard, or `cluster`.
    pub target: String,
    /// Who began it, as in the audit log.
    pub actor: String,
    /// When it began (RFC 3339).
    pub started_at: String,
    /// When its end was first seen (RFC 3339).
    pub ended_at: Option<String>,
    /// Where it is.
    pub state: TaskState,
    /// How far it is.
    pub progress: TaskProgress,
}

impl From<TaskRecord> for Task {
    fn from(record: TaskRecord) -> Self {
        let (kind, unit) = match record.work {
            TaskWork::Drain { .. } => (TaskKind::Drain, "bytes"),
            TaskWork::Scrub { .. } => (TaskKind::Scrub, "blobs"),
            TaskWork::Backup { action, .. } => match action {
                BackupAction::Create => (TaskKind::BackupCreate, "bytes"),
                BackupAction::Verify => (TaskKind::BackupVerify, "bytes"),
                BackupAction::Restore => (TaskKind::BackupRestore, "bytes"),
                BackupAction::Delete => (TaskKind::BackupDelete, "steps"),
                BackupAction::Expire => (TaskKind::BackupExpire, "steps"),
            },
            TaskWork::Split { .. } => (TaskKind::Split, "steps"),
            TaskWork::Shrink { .. } => (TaskKind::Shrink, "steps"),
            TaskWork::PolicyChange { .. } => (TaskKind::PolicyChange, "bytes"),
            TaskWork::Flatten { .. } => (TaskKind::Flatten, "bytes"),
            TaskWork::Revert { .. } => (TaskKind::Revert, "steps"),
        };
        Self {
            id: format!("{:016x}", record.id),
            kind,
            target: record.target,
            actor: record.actor,
            started_at: record.started.to_string(),
            ended_at: record.ended.map(|time| time.to_string()),
            state: match record.phase {
                TaskPhase::Running => TaskState::Running,
                TaskPhase::Succeeded => TaskState::Succeeded,
                TaskPhase::Failed => TaskState::Failed,
                TaskPhase::Cancelled => TaskState::Cancelled,
            },
            progress: TaskProgress {
                done: record.done,
                total: (record.total > 0).then_some(record.total),
                unit: unit.to_owned(),
                message: record.message,
            },
        }
    }
}

impl AdminClient {
    async fn query_tasks(&self, query: TaskQuery) -> Result<Vec<Task>, AdminError> {
        match self.call_access(AccessRequest::Tasks(query)).await? {
            AccessReply::Tasks(records) => Ok(records.into_iter().map(Task::from).collect()),
            other => Err(unexpected(other)),
        }
    }

    /// The running tasks and the last 200 ended ones, newest first. A tenant gets only those that
    /// its tokens began.
    ///
    /// # Errors
    /// No answer.
    pub async fn tasks(&self) -> Result<Vec<Task>, AdminError> {
        self.query_tasks(TaskQuery::default()).await
    }

    /// One task.
    ///
    /// # Errors
    /// [`ErrorCode::NotFound`], also for a malformed id; or no answer.
    pub async fn task(&self, id: &str) -> Result<Task, AdminError> {
        let not_found = || AdminError::new(ErrorCode::NotFound, format!("there is no task {id:?}"));
        let query = TaskQuery {
            id: Some(u64::from_str_radix(id, 16).map_err(|_| not_found())?),
            ..TaskQuery::default()
        };
        self.query_tasks(query).await?.pop().ok_or_else(not_found)
    }

    /// The newest task of this kind and target: after a request that began long work, its task.
    /// A policy change that moves no data has none, so an older one may be returned.
    ///
    /// # Errors
    /// No answer.
    pub async fn newest_task(
        &self,
        kind: TaskKind,
        target: &str,
    ) -> Result<Option<Task>, AdminError> {
        let query = TaskQuery {
            target: Some(target.to_owned()),
            ..TaskQuery::default()
        };
        let tasks = self.query_tasks(query).await?;
        Ok(tasks.into_iter().find(|task| task.kind == kind))
    }

    /// Waits until a task has ended, in whatever state, and calls `on_progress` with each change.
    ///
    /// # Errors
    /// [`ErrorCode::NotFound`], or no node answered for a minute. The work goes on in that case.
    pub async fn wait_for_task(
        &self,
        id: &str,
        mut on_progress: impl FnMut(&Task),
    ) -> Result<Task, AdminError> {
        let is_transient = |code| matches!(code, ErrorCode::Unavailable | ErrorCode::Unreachable);
        let mut last = self.task(id).await?;
        let mut heard = self.env.now();
        on_progress(&last);
        while last.state == TaskState::Running {
            self.env.sleep(POLL_INTERVAL).await;
            match self.task(id).await {
                Ok(task) => {
                    if task != last {
                        on_progress(&task);
                    }
                    (last, heard) = (task, self.env.now());
                }
                Err(error) => {
                    if !is_transient(error.code) || self.env.now().since(heard) >= SILENCE_MAX {
                        return Err(error);
                    }
                }
            }
        }
        Ok(last)
    }
}
