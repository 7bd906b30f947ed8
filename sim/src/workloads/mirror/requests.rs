//! Requests to either cluster, and their retries.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use hedgerow_node::Node;
use hedgerow_protocol::{
    AdminReply, AdminRequest, MirrorAction, MirrorRecord, MirrorReply, MirrorReport, MirrorRequest,
    SnapshotReply, SnapshotRequest,
};

use super::{MIRROR, SIDES, Sites, text, wording};
use crate::failure::Failure;
use crate::oracles::stuck::Job;
use crate::world::NodeIndex;

/// For one step of the operator: an episode's faults, and the time-outs that they cause.
const PATIENCE: Duration = Duration::from_secs(180);
/// For one task on a node.
const TASK_TIMEOUT: Duration = Duration::from_secs(90);
const RETRY_MS: u64 = 300;

pub(super) fn unexpected<T>(reply: &impl std::fmt::Debug) -> Result<T, String> {
    Err(format!("the answer is {reply:?}"))
}

impl Sites {
    /// What `work` returns as a task of a node.
    pub(super) async fn on<T, F>(
        &self,
        side: usize,
        index: NodeIndex,
        work: impl FnOnce(Node) -> F,
    ) -> Result<T, String>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, String>> + Send + 'static,
    {
        let node = self.clusters[side].node(index).ok_or("the node is down")?;
        let (answer, result) = tokio::sync::oneshot::channel();
        let working = Box::pin(work(node.clone()));
        (node.env()).spawn(
            "mirror-client",
            async move { drop(answer.send(working.await)) },
        );
        let down = pin!(self.world.wait_down(index));
        let ended = self.env.timeout(TASK_TIMEOUT, select(result, down)).await;
        match ended.map_err(text)? {
            Either::Left((Ok(outcome), _)) => outcome,
            _ => Err("the node has crashed".into()),
        }
    }

    pub(super) fn any_node(&self, side: usize) -> NodeIndex {
        let nodes = self.clusters[side].indexes();
        nodes[self.world.random("node").index(nodes.len())]
    }

    /// Repeats `attempt` until it succeeds.
    pub(super) async fn until<T, F>(
        &self,
        what: &str,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, String>>,
    {
        let give_up = self.env.now() + PATIENCE;
        loop {
            let error = match Box::pin(attempt()).await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            if self.env.now() >= give_up {
                let records = self.with(|state| state.sides.each_ref().map(|it| it.record.clone()));
                let standing = standing(&records);
                let text = format!("{what} has not ended in {PATIENCE:?}: {error}{standing}");
                return Err(Failure::liveness("mirror-progress", text));
            }
            self.sleep_ms(RETRY_MS).await;
        }
    }

    /// Asks some node once.
    pub(super) async fn ask(
        &self,
        side: usize,
        request: AdminRequest,
    ) -> Result<AdminReply, String> {
        crate::sent::note_admin(&request);
        let work = move |node: Node| async move { Ok(node.admin(request).await) };
        match self.on(side, self.any_node(side), work).await? {
            AdminReply::Refused(message)
            | AdminReply::RefusedWithCode { message, .. }
            | AdminReply::TryAgain(message)
            | AdminReply::Unknown(message)
            | AdminReply::Working(message) => Err(message),
            reply => Ok(reply),
        }
    }

    /// Repeats an idempotent request until it succeeds.
    pub(super) async fn insist(
        &self,
        side: usize,
        request: AdminRequest,
    ) -> Result<AdminReply, Failure> {
        let what = format!("{request:?} in {}", SIDES[side]);
        self.until(&what, || self.ask(side, request.clone())).await
    }

    pub(super) async fn ask_snapshots(
        &self,
        side: usize,
        request: SnapshotRequest,
    ) -> Result<SnapshotReply, String> {
        match self.ask(side, AdminRequest::Snapshots(request)).await? {
            AdminReply::Snapshots(reply) => Ok(*reply),
            other => unexpected(&other),
        }
    }

    pub(super) async fn ask_mirrors(
        &self,
        side: usize,
        request: MirrorRequest,
    ) -> Result<MirrorReply, String> {
        match self
            .ask(side, AdminRequest::Mirrors(Box::new(request)))
            .await?
        {
            AdminReply::Mirrors(reply) => Ok(*reply),
            other => unexpected(&other),
        }
    }

    pub(super) async fn find(&self, side: usize) -> Result<Option<MirrorReport>, String> {
        match self.ask_mirrors(side, MirrorRequest::List(None)).await? {
            MirrorReply::Mirrors(mut reports) => Ok(reports.pop()),
            other => unexpected(&other),
        }
    }

    pub(super) async fn show(&self, side: usize) -> Result<MirrorReport, String> {
        self.find(side)
            .await?
            .ok_or_else(|| text("there is no mirror"))
    }

    /// Waits until the cluster's record satisfies `is_reached`.
    pub(super) async fn wait(
        &self,
        side: usize,
        what: &str,
        is_reached: impl Fn(&MirrorRecord) -> bool + Copy,
    ) -> Result<MirrorRecord, Failure> {
        let look = || async move {
            let record = self.show(side).await?.record;
            is_reached(&record)
                .then_some(record)
                .ok_or_else(|| text("not yet"))
        };
        self.until(&format!("waiting for {what} in {}", SIDES[side]), look)
            .await
    }

    /// Asks once to change the mirror that was `seen`.
    pub(super) async fn try_change(
        &self,
        side: usize,
        seen: &MirrorRecord,
        nonce: u64,
        action: MirrorAction,
    ) -> Result<(), String> {
        let request = MirrorRequest::Change {
            name: MIRROR.into(),
            id: seen.id,
            revision: seen.revision,
            nonce,
            action,
        };
        self.ask_mirrors(side, request).await.map(drop)
    }

    /// Repeats `action` until it has taken effect.
    pub(super) async fn change(&self, side: usize, action: MirrorAction) -> Result<(), Failure> {
        let (what, nonce) = (
            format!("the command [{action:?}] in {}", SIDES[side]),
            self.number(),
        );
        self.note(&what);
        let attempt = || async move {
            match self.find(side).await? {
                // Its nonce names its point, which may have been copied and deleted by now.
                Some(seen) if action == MirrorAction::Sync => {
                    self.try_change(side, &seen.record, self.number(), action)
                        .await
                }
                Some(seen) if seen.record.nonce == nonce => Ok(()),
                Some(seen) => self.try_change(side, &seen.record, nonce, action).await,
                None if matches!(action, MirrorAction::Delete { .. }) => Ok(()),
                None => Err(text("there is no mirror")),
            }
        };
        self.until(&what, attempt).await
    }
}

/// Both clusters' records, and each driver that has an open round or an error.
fn standing(records: &[MirrorRecord; 2]) -> String {
    let mut lines = Vec::new();
    for (side, record) in records.iter().enumerate() {
        let (name, error) = (SIDES[side], wording::error(record));
        lines.insert(side, format!("\n  {name} {}", wording::brief(record)));
        if record.round.is_some() || error.is_some() {
            let round = record.round.as_ref();
            let round = round.map(|it| wording::round(record, it, &records[1 - side]));
            let round = round.unwrap_or_else(|| "no round".to_owned());
            let error = error.unwrap_or("none");
            lines
                .push(Job::Mirror.line(&format!("in {name}, at {round}; its last error: {error}")));
        }
    }
    if lines.len() == SIDES.len() {
        lines.push(Job::Mirror.line("has no open round and no error in either cluster"));
    }
    lines.concat()
}
