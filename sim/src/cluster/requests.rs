//! Requests through the [`Console`] whose outcome may stay unknown, and the wait for a healed cluster.

use std::time::Duration;

use futures_util::future::{Either, select};
use hedgerow_env::VirtualDiskId;
use hedgerow_node::Node;
use hedgerow_protocol::{
    AdminReply, AdminRequest, DiskReport, RefusalKind, RootCommand, RootOutcome, SnapshotRef,
    SnapshotReply, SnapshotRequest,
};

use super::attendance::Attendance;
use super::console::Console;
use super::healing::attend;
use crate::failure::Failure;
use crate::plan::nanoseconds;
use crate::view::asking::{ASK_TIMEOUT, LOOK_PAUSE, on_node};
use crate::world::World;

/// A node answers an operator within this time, unless it is paused.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// After so many requests without an answer an actor turns to something else.
const ATTEMPTS: u32 = 3;
/// For each step after the faults. An actor's last request may take a minute, and flattening backs off.
const STEP_TIMEOUT: Duration = Duration::from_secs(150);
const STEP_PAUSE: Duration = Duration::from_millis(500);

/// How a request ended.
#[derive(Debug)]
pub(crate) enum Answer<T> {
    Done(T),
    /// Nothing was changed.
    Refused(RefusalKind),
    /// It may have taken effect, or may yet.
    Unknown,
}

impl<T> Answer<T> {
    pub(crate) fn done(self) -> Option<T> {
        match self {
            Self::Done(reply) => Some(reply),
            Self::Refused(_) | Self::Unknown => None,
        }
    }
}

impl Console {
    /// Runs `work` on `node`, where it goes on if it has not ended within `limit`.
    pub(crate) async fn run_on<T: Send + 'static>(
        &self,
        node: &Node,
        limit: Duration,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let world = self.cluster().world();
        let running = std::pin::pin!(on_node(world, node, work));
        match select(running, std::pin::pin!(world.sleep(limit))).await {
            Either::Left((result, _)) => result,
            Either::Right(_) => None,
        }
    }

    /// Asks some node once.
    pub(crate) async fn ask(&self, request: &AdminRequest) -> Answer<AdminReply> {
        let Some(node) = self.any_node() else {
            return Answer::Unknown;
        };
        let (asked, coded) = (node.clone(), request.with_error_codes());
        crate::sent::note_admin(&coded);
        let asking = async move { asked.admin(coded).await };
        let reply = self.run_on(&node, REQUEST_TIMEOUT, asking).await;
        self.note(summary(request, reply.as_ref()));
        match reply {
            None
            | Some(AdminReply::TryAgain(_) | AdminReply::Unknown(_) | AdminReply::Working(_)) => {
                Answer::Unknown
            }
            Some(AdminReply::RefusedWithCode { kind, .. }) => Answer::Refused(kind.general()),
            Some(AdminReply::Refused(_)) => Answer::Refused(RefusalKind::OTHER),
            Some(reply) => Answer::Done(reply),
        }
    }

    /// Repeats an idempotent request a few times. Once an attempt at a change has gone unanswered,
    /// the refusal of a later one proves nothing.
    pub(crate) async fn retry(&self, request: &AdminRequest) -> Answer<AdminReply> {
        for attempt in 0..ATTEMPTS {
            match self.ask(request).await {
                Answer::Unknown => self.cluster().world().sleep(LOOK_PAUSE).await,
                Answer::Refused(_) if attempt > 0 && !request.is_read_only() => break,
                answer => return answer,
            }
        }
        Answer::Unknown
    }

    /// Resizes the disk or share `name` from the size that it has. `None` unless that is confirmed.
    pub(crate) async fn resize(&self, name: &str, size_bytes: u64) -> Option<()> {
        let show = AdminRequest::ShowDisk { name: name.into() };
        for _ in 0..ATTEMPTS {
            let request = match self.retry(&show).await.done()? {
                AdminReply::Disk(seen) => AdminRequest::resize_disk(&seen.record, size_bytes),
                other => panic!("unexpected reply to a look at a disk: {other:?}"),
            };
            match self.ask(&request).await {
                Answer::Unknown => self.cluster().world().sleep(LOOK_PAUSE).await,
                answer => return answer.done().map(drop),
            }
        }
        None
    }

    pub(crate) async fn snapshots(&self, request: SnapshotRequest) -> Answer<SnapshotReply> {
        match self.retry(&AdminRequest::Snapshots(request)).await {
            Answer::Done(AdminReply::Snapshots(reply)) => Answer::Done(*reply),
            Answer::Done(other) => panic!("unexpected reply to a request on snapshots: {other:?}"),
            Answer::Refused(kind) => Answer::Refused(kind),
            Answer::Unknown => Answer::Unknown,
        }
    }

    /// Deletes a snapshot, and forces that if it is refused, since a backup may hold it.
    pub(crate) async fn delete_snapshot(&self, snapshot: SnapshotRef) -> Option<()> {
        for force in [false, true] {
            let snapshot = snapshot.clone();
            match self
                .snapshots(SnapshotRequest::Delete { snapshot, force })
                .await
            {
                Answer::Refused(_) => {}
                answer => return answer.done().map(drop),
            }
        }
        None
    }

    /// The disk as the root has it, unless another has its name by now.
    pub(crate) async fn show(&self, name: &str, id: VirtualDiskId) -> Option<DiskReport> {
        let name = name.to_owned();
        match self.ask(&AdminRequest::ReportDisk { name }).await.done()? {
            AdminReply::DiskReport(report) => {
                Some(*report).filter(|report| report.view.record.disk == id)
            }
            other => panic!("unexpected reply to a request for a disk: {other:?}"),
        }
    }

    /// Repeats `attempt` until it succeeds, while nodes that stop are started again.
    pub(crate) async fn until(
        &self,
        oracle: &'static str,
        mut attempt: impl AsyncFnMut() -> Result<(), String>,
    ) -> Result<(), Failure> {
        let (cluster, world) = (self.cluster(), self.cluster().world());
        let give_up_ns = world.now_ns() + nanoseconds(STEP_TIMEOUT);
        let mut attendance = Attendance::default();
        loop {
            let result = attempt().await;
            attend(cluster, &mut attendance).await?;
            match result {
                Ok(()) => return Ok(()),
                Err(lack) if world.now_ns() >= give_up_ns => {
                    let text = format!(
                        "after waiting {STEP_TIMEOUT:?}: {lack}\n  the last step was: {}",
                        self.last()
                    );
                    return Err(Failure::liveness(oracle, text));
                }
                Err(_) => world.sleep(STEP_PAUSE).await,
            }
        }
    }
}

/// A request and its reply, without the contents of disks.
fn summary(request: &AdminRequest, reply: Option<&AdminReply>) -> String {
    match (request, reply) {
        (AdminRequest::Snapshots(SnapshotRequest::Write { name, offset, .. }), _) => {
            format!("Write {name} at {offset}: {reply:?}")
        }
        (AdminRequest::Snapshots(SnapshotRequest::Read { .. }), Some(AdminReply::Snapshots(_))) => {
            format!("{request:?}: data")
        }
        _ => format!("{request:?}: {reply:?}"),
    }
}

/// Asks the root through a node; on the node, so that its own clock and tasks are used.
pub(crate) async fn ask(
    world: &World,
    node: &hedgerow_node::Node,
    command: RootCommand,
) -> Option<RootOutcome> {
    let groups = node.groups().clone();
    on_node(world, node, async move {
        groups.root_command(command, ASK_TIMEOUT).await.ok()
    })
    .await
    .flatten()
}
