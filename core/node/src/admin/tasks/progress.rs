//! Derives the progress of a task from the state of the cluster. Pure.
//!
//! Invariant: a task succeeds only on a complete report. A silent node or shard keeps it running.

use hedgerow_env::{ByteCount, GroupId, NodeId, WallTime};
use hedgerow_pages::root::absence::{listed, stores_of};
use hedgerow_protocol::{
    ClusterView, DiskAncestry, DiskRecord, DiskReplication, Flattening, NodeScrub, NodeState,
    ReplicationReport, ScrubAnswer, SplitView, TaskPhase, TaskRecord,
};

/// A node that clears a disk attaches it well within this time.
const ATTACHED_WITHIN_MS: u64 = 30_000;
/// Bounds a record; the texts that go into a message are not bounded.
const MESSAGE_BYTES_MAX: usize = 512;

/// What the state of the cluster says of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Observed {
    pub(super) phase: TaskPhase,
    amount: Amount,
    message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Amount {
    Unknown,
    /// The total is the most that was ever seen to be left.
    Left(u64),
    DoneOf(u64, u64),
}

impl Observed {
    pub(super) fn new(phase: TaskPhase, message: impl Into<String>) -> Self {
        Self {
            phase,
            amount: Amount::Unknown,
            message: message.into(),
        }
    }

    fn with(self, amount: Amount) -> Self {
        Self { amount, ..self }
    }

    pub(super) fn done_of(self, done: u64, total: u64) -> Self {
        self.with(Amount::DoneOf(done, total))
    }

    /// Brings a running task up to date. One that has ended stays as it is.
    pub(super) fn apply(&self, task: &mut TaskRecord, now: WallTime) {
        if task.phase != TaskPhase::Running {
            return;
        }
        match self.amount {
            Amount::Unknown => {}
            Amount::Left(left) => {
                task.total = task.total.max(left);
                task.done = task.total - left;
            }
            Amount::DoneOf(done, total) => (task.done, task.total) = (done.min(total), total),
        }
        if self.phase == TaskPhase::Succeeded {
            task.done = task.total;
        }
        task.phase = self.phase;
        task.ended = (self.phase != TaskPhase::Running).then_some(now.max(task.started));
        let end = self.message.floor_char_boundary(MESSAGE_BYTES_MAX);
        task.message = self.message[..end].to_owned();
    }
}

/// `copies` is the sum of all shards' reports, if every shard gave one.
pub(super) fn drain(
    node: NodeId,
    view: &ClusterView,
    copies: Option<&ReplicationReport>,
) -> Observed {
    let Some(record) = view.topology.nodes.iter().find(|one| one.node == node) else {
        return Observed::new(TaskPhase::Cancelled, "the node was removed");
    };
    if record.state != NodeState::Draining {
        return Observed::new(TaskPhase::Cancelled, "the node is no longer draining");
    }
    if view.state.node(node).is_some_and(|status| status.drained) {
        return Observed::new(
            TaskPhase::Succeeded,
            "the node is drained and can be removed",
        );
    }
    let stores = stores_of(view, record);
    let left = copies.map(|copies| {
        let held = copies
            .stores
            .iter()
            .filter(|one| stores.contains(&one.store));
        held.map(|holding| holding.stored_bytes).sum()
    });
    Observed::new(TaskPhase::Running, &record.reason)
        .with(left.map_or(Amount::Unknown, Amount::Left))
}

pub(super) fn scrub(nodes: &[NodeScrub]) -> Observed {
    let (mut checked, mut total, mut damaged, mut unrepaired) = (0, 0, 0, 0);
    let (mut is_running, mut unchecked) = (false, Vec::new());
    for node in nodes {
        let ScrubAnswer::Pools(pools) = &node.answer else {
            match node.answer {
                ScrubAnswer::Silent => is_running = true,
                _ => unchecked.push(node.name.clone()),
            }
            continue;
        };
        if pools.iter().all(|pool| pool.metadata().is_none()) {
            unchecked.push(node.name.clone());
        }
        for pool in pools {
            let Some(progress) = pool.progress.as_ref().filter(|_| pool.failure.is_none()) else {
                unchecked.push(node.name.clone());
                continue;
            };
            is_running |= !progress.finished;
            checked += progress.blobs_checked;
            total += progress.blobs_total;
            damaged += progress.damaged;
            unrepaired += progress.unrepaired;
        }
    }
    unchecked.dedup();
    let mut message = format!("{damaged} damaged, {unrepaired} not repaired");
    if !unchecked.is_empty() {
        let names = listed(&unchecked);
        message += &format!("; no result from {names}: down, restarted, or a failed pool");
    }
    let phase = match (is_running, unrepaired == 0 && unchecked.is_empty()) {
        (true, _) => TaskPhase::Running,
        (false, true) => TaskPhase::Succeeded,
        (false, false) => TaskPhase::Failed,
    };
    Observed::new(phase, message).with(Amount::DoneOf(checked, total))
}

/// `is_in_table` must have been read after `under_way`.
pub(super) fn split(to: GroupId, under_way: Option<&SplitView>, is_in_table: bool) -> Observed {
    let (phase, steps, message) = match under_way.filter(|split| split.to == to) {
        Some(split) if split.opened => (TaskPhase::Running, 1, "removing what has moved to"),
        Some(_) => (TaskPhase::Running, 0, "copying to"),
        None if is_in_table => (TaskPhase::Succeeded, 2, "half of the shard has moved to"),
        None => (TaskPhase::Failed, 0, "the cluster gave up the split to"),
    };
    Observed::new(phase, format!("{message} shard {}", to.0)).with(Amount::DoneOf(steps, 2))
}

/// The node that clears the disk ends the task with [`cleared`]. This finds out if it has stopped.
pub(super) fn shrink(size_bytes: u64, disk: Option<&DiskRecord>, age_ms: u64) -> Observed {
    let (phase, message) = match disk {
        None => (TaskPhase::Cancelled, "the disk was deleted"),
        Some(disk) if disk.size_bytes != size_bytes => {
            (TaskPhase::Cancelled, "the disk was resized again")
        }
        Some(disk) if disk.attachments.is_empty() && age_ms >= ATTACHED_WITHIN_MS => (
            TaskPhase::Failed,
            "the disk is smaller, but clearing was interrupted: resize it to the same size again",
        ),
        Some(_) => (TaskPhase::Running, "clearing what was cut off"),
    };
    Observed::new(phase, message).with(Amount::DoneOf(1, 2))
}

pub(super) fn cleared(size_bytes: u64) -> Observed {
    let message = format!("the disk has {}", ByteCount(size_bytes));
    Observed::new(TaskPhase::Succeeded, message).with(Amount::DoneOf(2, 2))
}

/// `copies` is of all the data that the disk reads, if every shard gave a report. The task does not wait
/// for copies to be erasure-coded: a disk that is written to always has some that are too young.
pub(super) fn policy_change(copies: Option<&DiskReplication>) -> Observed {
    let Some(copies) = copies else {
        return Observed::new(TaskPhase::Running, "a shard did not report its copies");
    };
    let missing = (copies.under_replicated_bytes).saturating_sub(copies.in_flight_bytes);
    let left = missing.saturating_add(copies.misplaced_bytes);
    let (usage, leftover) = (copies.coded().unwrap_or_default(), copies.leftover_bytes());
    let obstacle = usage.obstacle.as_ref().filter(|_| leftover > 0);
    let observed = match copies.blocked_reason.as_ref().or(obstacle) {
        Some(reason) => Observed::new(TaskPhase::Running, format!("blocked: {reason}")),
        None if left > 0 => Observed::new(TaskPhase::Running, "moving copies"),
        None if leftover > 0 => Observed::new(TaskPhase::Running, "converting erasure-coded data"),
        None if usage.waiting_bytes > 0 => {
            let bytes = ByteCount(usage.waiting_bytes);
            let text = format!("the copies meet the policy; {bytes} have yet to be erasure-coded");
            Observed::new(TaskPhase::Succeeded, text)
        }
        None => Observed::new(TaskPhase::Succeeded, "the copies meet the policy"),
    };
    observed.with(Amount::Left(left.saturating_add(leftover)))
}

/// `inherited_bytes` is `None` if they were not measured.
pub(super) fn flatten(
    ancestry: &DiskAncestry,
    inherited_bytes: Option<u64>,
    is_stalled: bool,
) -> Observed {
    let (phase, message) = match (ancestry.flattening, &ancestry.parent) {
        (Flattening::Running, _) if is_stalled => (
            TaskPhase::Running,
            "stalled: `hedgerow disk show` says why, and `hedgerow disk damage` lists unreadable data",
        ),
        (Flattening::Running, _) => (TaskPhase::Running, "copying inherited data"),
        (Flattening::Done, _) | (_, None) => (TaskPhase::Succeeded, "the disk has all its data"),
        (Flattening::NotAsked, Some(_)) => (TaskPhase::Cancelled, "the disk was reverted"),
    };
    Observed::new(phase, message).with(inherited_bytes.map_or(Amount::Unknown, Amount::Left))
}

/// `shards_left` is `None` if the root did not say.
pub(super) fn revert(is_reverting: bool, shards_left: Option<u64>, shards: u64) -> Observed {
    let (phase, left, message) = match is_reverting {
        true => (TaskPhase::Running, shards_left, "reverting each shard"),
        false => (TaskPhase::Succeeded, Some(0), "the disk is reverted"),
    };
    let done = shards.saturating_sub(left.unwrap_or(shards));
    Observed::new(phase, message).with(Amount::DoneOf(done, shards))
}

#[cfg(test)]
mod tests {
    use hedgerow_env::VirtualDiskId;
    use hedgerow_protocol::{CodedUsage, Extensions, PoolScrub, ScrubProgress, TaskWork};

    use super::TaskPhase::{Cancelled, Failed, Running, Succeeded};
    use super::*;

    const DISK: VirtualDiskId = VirtualDiskId(7);

    #[test]
    fn progress_is_measured_against_the_most_that_was_left_and_the_end_is_final() {
        let mut task = TaskRecord {
            id: 1,
            work: TaskWork::PolicyChange { disk: DISK },
            target: "a".into(),
            actor: "local".into(),
            tenant: None,
            started: WallTime(1),
            ended: None,
            phase: Running,
            done: 0,
            total: 0,
            message: String::new(),
            extensions: Extensions::default(),
        };
        let mut see = |misplaced_bytes: Option<u64>| {
            let copies = misplaced_bytes.map(|misplaced_bytes| DiskReplication {
                disk: DISK,
                misplaced_bytes,
                under_replicated_bytes: 5,
                in_flight_bytes: 5,
                ..DiskReplication::default()
            });
            policy_change(copies.as_ref()).apply(&mut task, WallTime(9));
            (task.phase, task.done, task.total, task.ended)
        };
        assert_eq!(see(Some(100)), (Running, 0, 100, None));
        assert_eq!(see(Some(30)), (Running, 70, 100, None));
        assert_eq!(see(None), (Running, 70, 100, None));
        assert_eq!(see(Some(0)), (Succeeded, 100, 100, Some(WallTime(9))));
        assert_eq!(see(Some(500)), (Succeeded, 100, 100, Some(WallTime(9))));
    }

    #[test]
    fn a_policy_change_waits_for_leftover_fragments_but_not_for_young_copies() {
        let (mut copies, mut usage) = (DiskReplication::default(), CodedUsage::default());
        (usage.waiting_bytes, usage.obstacle) = (4096, Some("too full".into()));
        copies.add_coded(usage);
        let young = policy_change(Some(&copies));
        assert!(young.phase == Succeeded && young.message.contains("yet to be"));
        copies.add_leftover_bytes(4096);
        let left = policy_change(Some(&copies));
        assert_eq!((left.phase, &*left.message), (Running, "blocked: too full"));
    }

    #[test]
    fn a_scrub_succeeds_only_if_every_pool_was_checked_and_is_sound() {
        let pool = |progress: Option<(bool, u64)>| {
            let mut pool = PoolScrub {
                progress: progress.map(|(finished, unrepaired)| ScrubProgress {
                    finished,
                    unrepaired,
                    ..ScrubProgress::default()
                }),
                ..PoolScrub::default()
            };
            pool.add_metadata(&hedgerow_protocol::MetadataScrub::default());
            ScrubAnswer::Pools(vec![pool])
        };
        let older = PoolScrub {
            progress: Some(ScrubProgress {
                finished: true,
                ..ScrubProgress::default()
            }),
            ..PoolScrub::default()
        };
        for (second, phase) in [
            (ScrubAnswer::Pools(vec![older]), Failed),
            (pool(Some((true, 0))), Succeeded),
            (pool(Some((false, 1))), Running),
            (ScrubAnswer::Silent, Running),
            (pool(Some((true, 1))), Failed),
            (pool(None), Failed),
            (ScrubAnswer::Down, Failed),
        ] {
            let nodes = [pool(Some((true, 0))), second].map(|answer| NodeScrub {
                node: NodeId(1),
                name: "n".into(),
                answer,
                extensions: Extensions::default(),
            });
            assert_eq!(scrub(&nodes).phase, phase, "{nodes:?}");
        }
    }

    #[test]
    fn a_shrink_that_no_node_works_on_has_failed() {
        let disk = crate::tests::record(7, "a");
        let size = disk.size_bytes;
        assert_eq!(shrink(size, Some(&disk), 1000).phase, Running);
        assert_eq!(shrink(size, Some(&disk), 30_000).phase, Failed);
        assert_eq!(shrink(size * 2, Some(&disk), 0).phase, Cancelled);
        assert_eq!(shrink(size, None, 0).phase, Cancelled);
    }
}
