//! Proposals to shards: many operations' commands share one request and one log entry.
//!
//! A request forms because earlier ones are under way. Only commands that nobody waits for are held
//! back, for [`GATHER_TIME`] at most.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, select};
use hedgerow_env::{Env, GroupId, Knob};
use hedgerow_net::{GroupClient, GroupError};
use hedgerow_protocol::{ShardCommand, ShardOutcome};
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};

/// Commands that one request carries at most: an entry stays far below the encoded limit.
const BATCH_COMMANDS: usize = 256;
/// A request takes no more commands once its transactions and manifests have this many bytes: with the longest
/// added, it still fits one entry.
const BATCH_ROW_BYTES: usize = 512 << 10;
/// Requests to one shard under way at once: one applies while the next travels.
const REQUESTS_UNDER_WAY: usize = 4;
/// Commands that may wait for one shard; beyond it writers wait.
const QUEUE_COMMANDS: usize = 4096;
/// One request is tried for this long before its commands hear *unknown* and decide anew.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long commands that nobody waits for gather: writes at depth 1 then share a log entry, also if they
/// go to several shards.
const GATHER_TIME: Duration = Duration::from_millis(40);

struct Pending {
    command: ShardCommand,
    may_wait: bool,
    answer: oneshot::Sender<Result<ShardOutcome, GroupError>>,
}

impl Pending {
    fn row_bytes(&self) -> usize {
        match &self.command {
            ShardCommand::Rows(command) => command.weight(),
            ShardCommand::Dedup(command) => command.weight(),
            _ => 0,
        }
    }
}

/// The commands for one shard.
struct Queue {
    group: GroupId,
    commands: mpsc::Sender<Pending>,
    /// Ends the gathering.
    hurry: Arc<Notify>,
}

impl Queue {
    async fn propose(
        &self,
        command: ShardCommand,
        may_wait: bool,
    ) -> Result<ShardOutcome, GroupError> {
        let stopping = || GroupError::Unknown {
            group: self.group,
            reason: "the proxy is stopping".into(),
        };
        let (answer, outcome) = oneshot::channel();
        let pending = Pending {
            command,
            may_wait,
            answer,
        };
        self.commands.send(pending).await.map_err(|_| stopping())?;
        if !may_wait {
            self.hurry.notify_one();
        }
        outcome.await.map_err(|_| stopping())?
    }
}

/// One queue per shard, shared by all disks of a proxy.
pub(crate) struct Committers {
    env: Env,
    groups: GroupClient,
    /// Locked for writing only at a shard's first command.
    queues: RwLock<BTreeMap<GroupId, Arc<Queue>>>,
}

impl Committers {
    pub(super) fn new(env: Env, groups: GroupClient) -> Self {
        let queues = RwLock::default();
        Self {
            env,
            groups,
            queues,
        }
    }

    /// Proposes `command` and awaits its outcome.
    pub(crate) async fn propose(
        &self,
        group: GroupId,
        command: ShardCommand,
    ) -> Result<ShardOutcome, GroupError> {
        self.queue(group).propose(command, false).await
    }

    /// The same, but `command` may wait for others to share its log entry until `wanted` completes.
    pub(crate) async fn propose_later(
        &self,
        group: GroupId,
        command: ShardCommand,
        wanted: impl Future<Output = ()>,
    ) -> Result<ShardOutcome, GroupError> {
        let queue = self.queue(group);
        match select(pin!(queue.propose(command, true)), pin!(wanted)).await {
            Either::Left((outcome, _)) => outcome,
            Either::Right(((), proposing)) => {
                queue.hurry.notify_one();
                proposing.await
            }
        }
    }

    fn queue(&self, group: GroupId) -> Arc<Queue> {
        const LOCK: &str = "no panic under this lock";
        if let Some(queue) = self.queues.read().expect(LOCK).get(&group) {
            return Arc::clone(queue);
        }
        let make = || {
            let (commands, receiver) = mpsc::channel(QUEUE_COMMANDS);
            let hurry = Arc::<Notify>::default();
            let (env, groups) = (self.env.clone(), self.groups.clone());
            let work = run(env, groups, group, receiver, Arc::clone(&hurry));
            self.env.spawn("proxy-committer", work);
            Arc::new(Queue {
                group,
                commands,
                hurry,
            })
        };
        let mut queues = self.queues.write().expect(LOCK);
        Arc::clone(queues.entry(group).or_insert_with(make))
    }
}

async fn run(
    env: Env,
    groups: GroupClient,
    group: GroupId,
    mut queue: mpsc::Receiver<Pending>,
    hurry: Arc<Notify>,
) {
    let under_way = Arc::new(Semaphore::new(REQUESTS_UNDER_WAY));
    let mut was_full = false;
    while let Some(first) = queue.recv().await {
        // What did not fit the last request may have used up its call to hurry.
        if first.may_wait && !was_full {
            let _hurried_or_due = env.timeout(GATHER_TIME, hurry.notified()).await;
        }
        let permit = Arc::clone(&under_way).acquire_owned().await;
        let permit = permit.expect("the semaphore is never closed");
        // Whoever has asked to hurry is in the queue by now.
        let _served = hurry.notified().now_or_never();
        let mut row_bytes = first.row_bytes();
        let mut batch = vec![first];
        while batch.len() < Knob::CommitBatch.of(BATCH_COMMANDS)
            && row_bytes < Knob::PageBytes.of(BATCH_ROW_BYTES)
        {
            let Ok(next) = queue.try_recv() else { break };
            row_bytes += next.row_bytes();
            batch.push(next);
        }
        was_full = batch.len() == Knob::CommitBatch.of(BATCH_COMMANDS)
            || row_bytes >= Knob::PageBytes.of(BATCH_ROW_BYTES);
        let groups = groups.clone();
        env.spawn("proxy-commit", async move {
            send(&groups, group, batch).await;
            drop(permit);
        });
    }
}

async fn send(groups: &GroupClient, group: GroupId, batch: Vec<Pending>) {
    let split = |pending: Pending| (pending.command, pending.answer);
    let (commands, answers): (Vec<_>, Vec<_>) = batch.into_iter().map(split).unzip();
    match groups
        .shard_commands(group, commands, REQUEST_TIMEOUT)
        .await
    {
        Ok(outcomes) => {
            for (answer, outcome) in answers.into_iter().zip(outcomes) {
                // A requester that no longer waits has decided otherwise; its command stands.
                drop(answer.send(Ok(outcome)));
            }
        }
        Err(error) => {
            for answer in answers {
                drop(answer.send(Err(error.clone())));
            }
        }
    }
}
