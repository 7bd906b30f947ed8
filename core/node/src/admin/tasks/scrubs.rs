//! Scrubs as tasks: a node follows its own scrub to the end, and the newest task says which scrub
//! is the last.
//!
//! Invariant: a scrub's result is stored although no client follows it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hedgerow_env::{BoxFuture, NodeId};
use hedgerow_protocol::{AdminReply, ScrubAction, TaskWork};
use tokio::sync::Notify;

use super::Tasks;
use crate::admin::cluster::naming;
use crate::control::AdminError;

/// How often a node that scrubs looks whether it has finished.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Without an answer of the root by then, each node reports its own newest scrub.
const ROOT_TIMEOUT: Duration = Duration::from_secs(2);

/// The newest scrub that this node was asked to start.
#[derive(Default)]
pub(crate) struct ScrubRequests {
    nonce: AtomicU64,
    arrived: Notify,
}

impl ScrubRequests {
    pub(crate) fn note(&self, action: ScrubAction) {
        if let ScrubAction::Start { nonce } = action {
            self.nonce.store(nonce, Ordering::Relaxed);
            self.arrived.notify_one();
        }
    }
}

pub(super) fn is_scrub(work: TaskWork) -> bool {
    matches!(work, TaskWork::Scrub { .. })
}

impl Tasks {
    /// Stores the results of the scrubs of the node `own`, and ends their tasks, for as long as it
    /// runs.
    pub(crate) fn follow_scrubs(
        self: Arc<Self>,
        own: NodeId,
        requests: Arc<ScrubRequests>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                requests.arrived.notified().await;
                loop {
                    self.env.sleep(POLL_INTERVAL).await;
                    let nonce = requests.nonce.load(Ordering::Relaxed);
                    if self.nodes.has_stored_scrub(own, nonce).await {
                        break;
                    }
                }
                self.best_effort(self.settle(is_scrub)).await;
            }
        })
    }

    /// Answers `Scrub`. The cluster's latest scrub is that of the newest task, on the nodes that it
    /// was for.
    pub(in crate::admin) async fn answer_scrub(
        &self,
        action: ScrubAction,
        named: Option<&str>,
    ) -> Result<AdminReply, AdminError> {
        if action == ScrubAction::Latest
            && named.is_none()
            && let Some(TaskWork::Scrub { nonce, node }) = self.newest_scrub().await
        {
            let (action, node) = (ScrubAction::Follow { nonce }, node.map(naming::id_of));
            match self.nodes.scrub(action, node.as_deref()).await {
                // Its only node was removed.
                Err(AdminError::Refused(..)) => {}
                reply => return reply,
            }
        }
        self.nodes.scrub(action, named).await
    }

    async fn newest_scrub(&self) -> Option<TaskWork> {
        let tasks = self.env.timeout(ROOT_TIMEOUT, self.stored_tasks()).await;
        let mut works = tasks.ok()?.ok()?.into_iter().map(|task| task.work);
        works.find(|work| is_scrub(*work))
    }
}
