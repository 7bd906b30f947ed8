//! Starts and ends tasks around the requests that begin, undo or replace long work.
//!
//! Invariant: before a request destroys the evidence that earlier work has finished, the task of
//! that work is brought up to date.

use std::time::Duration;

use hedgerow_env::{VirtualDiskId, event};
use hedgerow_protocol::{
    AdminReply, AdminRequest, DiskEntry, PlacementRule, Principal, Residence, ScrubAction,
    SnapshotRequest, TaskPhase, TaskWork, TenancyRequest,
};

use super::progress::{self, Observed};
use super::{Tasks, disk_of};
use crate::admin::cluster::naming;
use crate::control::AdminError;

/// Bookkeeping before and after a request takes this long at most, so that the client gets its
/// reply in time.
const TRACKING_TIMEOUT: Duration = Duration::from_secs(4);

/// What a request means for tasks.
pub(in crate::admin) enum TaskEffect {
    Drain {
        node: String,
    },
    /// Undoing a drain, or removing a node.
    EndDrain,
    StartScrub {
        nonce: u64,
        is_of_one_node: bool,
    },
    FollowScrub {
        nonce: u64,
    },
    Split,
    Shrink {
        before: Box<DiskEntry>,
        size_bytes: u64,
    },
    ChangeDisk {
        before: Box<DiskEntry>,
    },
    /// A flatten or a revert of the disk of this name.
    Snapshots {
        work: TaskWork,
        disk: String,
    },
}

impl TaskEffect {
    pub(in crate::admin) fn of(request: &AdminRequest, disk: Option<DiskEntry>) -> Option<Self> {
        use AdminRequest as R;
        Some(match request {
            R::SetDraining { node, draining } if *draining => Self::Drain { node: node.clone() },
            R::SetDraining { .. } => Self::EndDrain,
            R::RemoveNode { check_only, .. } if !check_only => Self::EndDrain,
            R::Scrub { action, node } => match *action {
                ScrubAction::Start { nonce } => Self::StartScrub {
                    nonce,
                    is_of_one_node: node.is_some(),
                },
                ScrubAction::Follow { nonce } => Self::FollowScrub { nonce },
                ScrubAction::Latest => return None,
            },
            R::SplitShard { .. } => Self::Split,
            R::ResizeSeenDisk { size_bytes, .. } => {
                let disk = disk.filter(|disk| !disk.options.is_share());
                let before = disk.filter(|disk| *size_bytes <= disk.record.size_bytes)?;
                Self::Shrink {
                    before: Box::new(before),
                    size_bytes: *size_bytes,
                }
            }
            R::SetPolicy(_) | R::Tenancy(TenancyRequest::ChangeDisk { .. }) => Self::ChangeDisk {
                before: Box::new(disk?),
            },
            R::Snapshots(request) => {
                let work = match *request {
                    SnapshotRequest::Flatten { disk, .. } => TaskWork::Flatten { disk },
                    SnapshotRequest::Revert {
                        nonce,
                        ref snapshot,
                        ..
                    }
                    | SnapshotRequest::RevertDisk {
                        nonce,
                        ref snapshot,
                        ..
                    } => TaskWork::Revert {
                        disk: snapshot.id.disk,
                        nonce,
                    },
                    _ => return None,
                };
                let disk = disk?.record.name;
                Self::Snapshots { work, disk }
            }
            _ => return None,
        })
    }

    /// Whether it may hide that `work` has finished.
    pub(in crate::admin) fn supersedes(&self, work: TaskWork) -> bool {
        match self {
            Self::EndDrain => matches!(work, TaskWork::Drain { .. } | TaskWork::Scrub { .. }),
            Self::StartScrub { .. } => matches!(work, TaskWork::Scrub { .. }),
            Self::ChangeDisk { before } => {
                let disk = before.record.disk;
                work == TaskWork::PolicyChange { disk }
            }
            Self::Snapshots { work: begun, .. } => {
                matches!(work, TaskWork::Flatten { .. } | TaskWork::Revert { .. })
                    && disk_of(work) == disk_of(*begun)
            }
            Self::Drain { .. } | Self::FollowScrub { .. } | Self::Split | Self::Shrink { .. } => {
                false
            }
        }
    }

    pub(in crate::admin) fn may_supersede(&self) -> bool {
        matches!(
            self,
            Self::EndDrain
                | Self::StartScrub { .. }
                | Self::ChangeDisk { .. }
                | Self::Snapshots { .. }
        )
    }
}

/// The settings of a disk that decide where its copies are.
fn layout(disk: &DiskEntry) -> (u8, PlacementRule, Residence, Vec<String>) {
    let (policy, data_centres) = (&disk.record.policy, disk.options.data_centres());
    (
        policy.replication_factor,
        policy.placement,
        policy.residence,
        data_centres,
    )
}

impl Tasks {
    /// Ends the task of a shrink, whether or not its client still waits.
    pub(in crate::admin) async fn note_cleared(&self, disk: VirtualDiskId, size_bytes: u64) {
        let is_wanted = |work| work == TaskWork::Shrink { disk, size_bytes };
        let cleared = progress::cleared(size_bytes);
        self.best_effort(self.end_tasks(is_wanted, &cleared)).await;
    }

    pub(in crate::admin) async fn best_effort(
        &self,
        work: impl Future<Output = Result<(), AdminError>>,
    ) {
        let cause = match self.env.timeout(TRACKING_TIMEOUT, Box::pin(work)).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.text().to_owned(),
            Err(_) => "timed out".to_owned(),
        };
        event!(
            self.env,
            Warn,
            "tasks",
            "a task was not recorded or updated: {cause}"
        );
    }

    /// Brings the running tasks whose work is wanted up to date.
    pub(in crate::admin) async fn settle(
        &self,
        is_wanted: impl Fn(TaskWork) -> bool,
    ) -> Result<(), AdminError> {
        self.refresh(self.running_tasks(is_wanted).await?).await;
        Ok(())
    }

    pub(in crate::admin) async fn track(
        &self,
        principal: &Principal,
        effect: TaskEffect,
        reply: &AdminReply,
    ) -> Result<(), AdminError> {
        let (work, target) = match (effect, reply) {
            (TaskEffect::Drain { node }, _) => {
                let view = self.groups.directory().view();
                let record = naming::member(&view, &node)?;
                (TaskWork::Drain { node: record.node }, record.name.clone())
            }
            (TaskEffect::EndDrain, _) => {
                return self
                    .settle(|work| matches!(work, TaskWork::Drain { .. }))
                    .await;
            }
            (
                TaskEffect::StartScrub {
                    nonce,
                    is_of_one_node,
                },
                AdminReply::Scrub(nodes),
            ) => {
                let only = nodes.first().filter(|_| is_of_one_node);
                let target = only.map_or("cluster", |only| &only.name).to_owned();
                let node = only.map(|only| only.node);
                (TaskWork::Scrub { nonce, node }, target)
            }
            // A client that has seen the end of a scrub finds its task ended.
            (TaskEffect::FollowScrub { nonce: ended }, AdminReply::Scrub(nodes))
                if progress::scrub(nodes).phase != TaskPhase::Running =>
            {
                let is_it = |work| matches!(work, TaskWork::Scrub { nonce, .. } if nonce == ended);
                return self.settle(is_it).await;
            }
            (TaskEffect::Split, AdminReply::Splitting(split)) => {
                let (from, to) = (split.from, split.to);
                (TaskWork::Split { from, to }, from.0.to_string())
            }
            (TaskEffect::Shrink { before, size_bytes }, _) => {
                return self
                    .track_shrink(principal, &before, size_bytes, reply)
                    .await;
            }
            (TaskEffect::Snapshots { work, disk }, _) => {
                return self.track_snapshot_work(principal, work, disk).await;
            }
            (TaskEffect::ChangeDisk { before }, _) => {
                let disk = before.record.disk;
                if layout(&self.lookup.entry(disk).await?) == layout(&before) {
                    return Ok(());
                }
                let work = TaskWork::PolicyChange { disk };
                let replaced = Observed::new(TaskPhase::Cancelled, "the policy was changed again");
                self.end_tasks(|other| other == work, &replaced).await?;
                (work, before.record.name)
            }
            (
                TaskEffect::StartScrub { .. } | TaskEffect::FollowScrub { .. } | TaskEffect::Split,
                _,
            ) => {
                return Ok(());
            }
        };
        self.start_task(principal, work, target).await.map(drop)
    }

    async fn track_shrink(
        &self,
        principal: &Principal,
        before: &DiskEntry,
        size_bytes: u64,
        reply: &AdminReply,
    ) -> Result<(), AdminError> {
        let (record, is_working) = (&before.record, matches!(reply, AdminReply::Working(_)));
        let disk = record.disk;
        let work = TaskWork::Shrink { disk, size_bytes };
        if is_working || size_bytes < record.size_bytes {
            self.start_task(principal, work, record.name.clone())
                .await?;
        }
        if !is_working {
            let cleared = progress::cleared(size_bytes);
            self.end_tasks(|other| other == work, &cleared).await?;
        }
        Ok(())
    }
}
