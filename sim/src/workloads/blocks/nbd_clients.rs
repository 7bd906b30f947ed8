//! NBD clients: in some seeds every other initiator speaks NBD, beside iSCSI on the same disk.
//!
//! Their operations enter the same history as everyone's, and with them what the gateway promises:
//! an error reply means that a write is over; a hole reads as zeros; a write of a dropped connection
//! is over once a read on the next connection returns; a partial write undoes no other write.
//!
//! Invariant: a seed that does not draw this class starts no NBD server and keeps its trace.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{Env, Random};
use hedgerow_jepsen::check::{BlockOp, Outcome};
use hedgerow_nbd::Errno;
use hedgerow_nbd::client::{Answer, Client, ClientError, Command};

use super::initiators::begin_queue;
use super::{Agents, fresh_process, turn};
use crate::plan::{Class, ClientId, ClientOperation, DISK, Op, Plan};
use crate::world::{NBD_PORT, NodeIndex};

/// One in this many seeds with a mix of faults has NBD clients.
const ONE_SEED_OF: u64 = 3;
/// How long a client waits for a connection, for an answer, and before it connects again.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(200);
/// Bytes of every block that are zero whatever was written: the top of the block's number.
const ALWAYS_ZERO: std::ops::Range<u64> = 12..16;
/// An unaligned read begins this far before its first block.
const LEAD_BYTES: u32 = 3;
/// Block status is judged for so many blocks of a read.
const STATUS_BLOCKS_MAX: u64 = 5;

/// Gives some plans an NBD client and an iSCSI initiator at least.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    if Class::Nbd.is_due(random, ONE_SEED_OF, wanted) {
        plan.nbd = true;
        plan.initiators = plan.initiators.max(2);
    }
}

/// Runs initiator `number` as an NBD client of whichever node holds the disk.
pub(crate) async fn run(agents: &Arc<Agents>, env: &Env, number: u32) {
    for attempt in 0..=u64::MAX {
        if let Some(node) = agents.holder() {
            let client = ClientId::FIRST_INITIATOR + number;
            let id = ClientId { node, client };
            // One connection in four has simple replies.
            let structured = agents.seed().wrapping_add(attempt) % 4 != 0;
            if let Some(session) = Session::connect(agents, env, id, structured).await {
                session.work().await;
            }
        }
        env.sleep(PAUSE).await;
    }
}

/// A connection. Its methods return `None` when it has to be given up.
struct Session<'a> {
    agents: &'a Arc<Agents>,
    env: &'a Env,
    id: ClientId,
    structured: bool,
    client: Client,
}

impl<'a> Session<'a> {
    async fn connect(
        agents: &'a Arc<Agents>,
        env: &'a Env,
        id: ClientId,
        structured: bool,
    ) -> Option<Self> {
        let NodeIndex(node) = id.node;
        let address = format!("node-{node}:{NBD_PORT}");
        let connecting = Client::connect(env, &address, DISK, structured);
        let connected = env.timeout(CONNECT_TIMEOUT, connecting).await.ok()?;
        Some(Self {
            agents,
            env,
            id,
            structured,
            client: checked(agents, id, connected)?,
        })
    }

    async fn work(mut self) -> Option<()> {
        let (agents, node) = (self.agents, self.id.node);
        let may = || agents.holds(node) || agents.haunts(node);
        let process = fresh_process(agents);
        while let Some(operation) = turn(agents, self.id, may).await {
            let queue = begin_queue(agents, operation, process);
            match operation.deed {
                _ if queue.len() > 1 => self.pipeline(&queue).await?,
                Op::Read => self.read(&operation, process).await?,
                Op::WriteThenCancel { .. } => self = self.abandon(&operation, process).await?,
                Op::Write | Op::Zero => self.change(&operation, process).await?,
            }
        }
        let _told = self
            .env
            .timeout(CONNECT_TIMEOUT, self.client.disconnect())
            .await;
        Some(())
    }

    fn range(&self, operation: &ClientOperation) -> (u64, u32) {
        let (offset, length) = self.agents.range(operation);
        (offset, u32::try_from(length).expect("a few MiB at most"))
    }

    async fn ask(&mut self, command: Command) -> Option<Answer> {
        let answer = self
            .env
            .timeout(ANSWER_TIMEOUT, self.client.perform(command));
        let answer = checked(self.agents, self.id, answer.await.ok()?)?;
        self.check(&answer);
        Some(answer)
    }

    /// Every request is valid, so only the storage can fail.
    fn check(&self, answer: &Answer) {
        if let Answer::Failed(errno) = answer
            && ![Errno::EIO, Errno::ENOSPC].contains(errno)
        {
            let text = format!("a valid NBD request was answered with {errno:?}");
            self.agents.complain(self.id, &text);
        }
    }

    async fn read(&mut self, operation: &ClientOperation, process: u64) -> Option<()> {
        let (offset, length) = self.range(operation);
        let lead = if offset > 0 && operation.number % 2 == 1 {
            LEAD_BYTES
        } else {
            0
        };
        let id = self.agents.begin(process, operation.recorded());
        let read = Command::Read(offset - u64::from(lead), length + lead);
        let Some(Answer::Data(data)) = self.ask(read).await else {
            self.agents.finish(id, Outcome::Fail);
            return None;
        };
        let data = data.slice(usize::try_from(lead).expect("small")..);
        let tags = self.agents.tags(self.env, operation, &data);
        self.agents.finish(id, Outcome::Ok(Some(tags)));
        if self.structured && operation.number.is_multiple_of(3) {
            self.block_status(operation).await?;
        }
        Some(())
    }

    /// Records each block that is reported as a hole as a read that returned zeros.
    async fn block_status(&mut self, operation: &ClientOperation) -> Option<()> {
        let (agents, (offset, length)) = (self.agents, self.range(operation));
        let begin = |block| {
            let first_block = operation.block + block;
            agents.begin(
                fresh_process(agents),
                BlockOp::Read {
                    first_block,
                    count: 1,
                },
            )
        };
        let reads: Vec<_> = (0..operation.count.min(STATUS_BLOCKS_MAX))
            .map(begin)
            .collect();
        let answer = match operation.number % 2 {
            0 => self.ask(Command::BlockStatus(offset, length)).await,
            _ => self.ask(Command::FirstExtent(offset, length)).await,
        };
        let extents = match &answer {
            Some(Answer::Extents(extents)) => extents.as_slice(),
            _ => &[],
        };
        let mut holes = extents
            .iter()
            .flat_map(|(length, hole)| (0..length / agents.block_bytes()).map(move |_| *hole));
        for id in reads {
            let outcome = match holes.next() {
                Some(true) => Outcome::Ok(Some(vec![0])),
                _ => Outcome::Fail,
            };
            agents.finish_aside(id, outcome);
        }
        answer.map(drop)
    }

    fn command(&self, operation: &ClientOperation) -> Command {
        let (offset, length) = self.range(operation);
        match (operation.deed, operation.number % 2) {
            (Op::Read, _) => Command::Read(offset, length),
            (Op::Zero, 0) => Command::Trim(offset, length),
            (Op::Zero, _) => Command::WriteZeroes(offset, length),
            _ => Command::Write(offset, self.agents.contents(operation)),
        }
    }

    /// Sends all requests before it reads a reply. Replies may come in any order.
    async fn pipeline(&mut self, queue: &[(ClientOperation, u64)]) -> Option<()> {
        let (agents, env, client) = (self.agents, self.env, self.id);
        let begin = |(operation, process): &(ClientOperation, u64)| {
            (agents.begin(*process, operation.recorded()), *operation)
        };
        let begun = Vec::from_iter(queue.iter().map(begin));
        let mut open = BTreeMap::from_iter(begun.iter().copied());
        let exchange = async {
            let mut cookies = BTreeMap::new();
            for (id, operation) in &begun {
                let command = self.command(operation);
                cookies.insert(self.client.send(command).await?, *id);
            }
            while !open.is_empty() {
                let (cookie, answer) = self.client.receive().await?;
                let id = cookies[&cookie];
                let operation = open.remove(&id).expect("a request has one reply");
                self.check(&answer);
                agents.finish(id, self.outcome_of(&operation, Some(&answer)));
            }
            Ok(())
        };
        let ended = env.timeout(ANSWER_TIMEOUT, exchange).await;
        for (id, operation) in open {
            agents.finish(id, self.outcome_of(&operation, None));
        }
        checked(agents, client, ended.ok()?)
    }

    fn outcome_of(&self, operation: &ClientOperation, answer: Option<&Answer>) -> Outcome {
        match (operation.deed, answer) {
            (Op::Read, Some(Answer::Data(data))) => {
                Outcome::Ok(Some(self.agents.tags(self.env, operation, data)))
            }
            (Op::Read, _) => Outcome::Fail,
            _ => outcome(answer),
        }
    }

    async fn change(&mut self, operation: &ClientOperation, process: u64) -> Option<()> {
        let ((offset, _), command) = (self.range(operation), self.command(operation));
        let id = self.agents.begin(process, operation.recorded());
        let answer = self.ask(command).await;
        self.agents.finish(id, outcome(answer.as_ref()));
        answer?;
        if operation.number.is_multiple_of(3) {
            // Zeros over zeros: it is in no history, so undoing another write shows as a stale read.
            let zeros: Bytes = ALWAYS_ZERO.map(|_| 0).collect();
            self.ask(Command::Write(offset + ALWAYS_ZERO.start, zeros))
                .await?;
        }
        Some(())
    }

    /// Drops the connection under a write that the server has received, and goes on with a new one.
    async fn abandon(mut self, operation: &ClientOperation, process: u64) -> Option<Self> {
        let (agents, env, client, structured) = (self.agents, self.env, self.id, self.structured);
        let (offset, length) = self.range(operation);
        let id = agents.begin(process, operation.recorded());
        let settled = async move {
            // Either reply proves that the write has arrived; the flush's usually comes first.
            let sent = async {
                self.client
                    .send(Command::Write(offset, agents.contents(operation)))
                    .await?;
                self.client.send(Command::Flush).await?;
                self.client.receive().await
            };
            let answered = env.timeout(ANSWER_TIMEOUT, sent).await.ok()?;
            let (_, answer) = checked(agents, client, answered)?;
            self.check(&answer);
            drop(self);
            let mut next = Self::connect(agents, env, client, structured).await?;
            let read = next.ask(Command::Read(offset, length)).await?;
            matches!(read, Answer::Data(_)).then_some(next)
        };
        let next = settled.await;
        agents.finish(
            id,
            if next.is_some() {
                Outcome::Ended
            } else {
                Outcome::Info
            },
        );
        next
    }
}

/// What the answer to a write says about it. After an error, any of its blocks may be written.
fn outcome(answer: Option<&Answer>) -> Outcome {
    match answer {
        Some(Answer::Failed(_)) => Outcome::Ended,
        Some(_) => Outcome::Ok(None),
        None => Outcome::Info,
    }
}

/// Bytes arrive unchanged and in order or not at all, so a protocol violation is the server's.
fn checked<T>(agents: &Agents, id: ClientId, result: Result<T, ClientError>) -> Option<T> {
    if let Err(error @ ClientError::Protocol(_)) = &result {
        agents.complain(id, &format!("an NBD connection ended: {error}"));
    }
    result.ok()
}
