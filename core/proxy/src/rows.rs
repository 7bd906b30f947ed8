//! [`Rows`]: transactions, look-ups and scans on the rows of an attached disk.
//!
//! Invariants: a transaction is repeated under one sequence until the shard tells how it ended; it
//! holds a range lock as a write does, so it sees one term and a pause waits for it; a partition is read
//! only behind a fence of this attachment.
//! Does not: cache rows, or know what they mean.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{ContainerIndex, Env, Phase, Sequence, event};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    PARTITIONS_MAX, RowAnswer, RowCommand, RowPage, RowQuery, RowRead, RowScan, ShardCommand,
    ShardOutcome, ShardRefusal, ShardReply, ShardRequest, TRANSACTION_ROWS_MAX, Transact,
    Transaction,
};

use crate::container::{Container, Containers};
use crate::error::IoError;
use crate::fence::Fences;
use crate::lease::DiskLease;
use crate::operation::{InflightOperations, Operation};
use crate::stack::Stack;
use crate::stalls::Step;
use crate::timeouts::{BACKOFF, LOOK_UP_TIMEOUT, READ_TIMEOUT};
use crate::transport::Transport;

/// How a transaction ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transacted {
    /// It is durable and visible.
    Applied,
    /// A condition did not hold. It had no effect, and never will.
    ConditionFailed,
}

fn unexpected(container: &Container) -> IoError {
    let partition = container.id.index.0;
    IoError::Unavailable(format!("an unexpected answer for partition {partition}"))
}

/// The rows of one attachment.
pub(crate) struct Rows {
    env: Env,
    groups: GroupClient,
    transport: Arc<Transport>,
    lease: Arc<DiskLease>,
    containers: Arc<Containers>,
    fences: Arc<Fences>,
    inflight: Arc<InflightOperations>,
}

impl Rows {
    pub(crate) fn new(stack: &Stack) -> Self {
        Self {
            env: stack.transport.env().clone(),
            groups: stack.transport.groups().clone(),
            transport: Arc::clone(&stack.transport),
            lease: Arc::clone(&stack.lease),
            containers: Arc::clone(&stack.containers),
            fences: Arc::clone(&stack.fences),
            inflight: Arc::clone(&stack.inflight),
        }
    }

    /// Runs a transaction in a task of its own, until its outcome is known or the attachment is lost.
    pub(crate) async fn transact(
        self: &Arc<Self>,
        partition: ContainerIndex,
        transaction: Transaction,
    ) -> Result<Transacted, IoError> {
        let container = self.partition(partition)?;
        transaction.check().map_err(|_| IoError::OutOfRange)?;
        if self.lease.state().read_only() == Some(true) {
            return Err(IoError::Unavailable("the disk is read-only".into()));
        }
        let (shared, lock) = (Arc::clone(self), self.inflight.lock_rows());
        let work = async move {
            let (_in_flight, operation) = (shared.lease.begin(), Operation::default());
            lock.granted(&operation).await;
            shared
                .transact_locked(&container, transaction, &operation)
                .await
        };
        self.env.to_the_end("proxy-transact", work).await
    }

    pub(crate) async fn get_rows(
        &self,
        partition: ContainerIndex,
        keys: Vec<Bytes>,
    ) -> Result<Vec<Option<Bytes>>, IoError> {
        let container = self.partition(partition)?;
        let mut values = Vec::with_capacity(keys.len());
        while values.len() < keys.len() {
            let asked = keys[values.len()..].iter().take(TRANSACTION_ROWS_MAX);
            let count = asked.len();
            let read = RowRead::Get(asked.cloned().collect());
            match self.read_rows(&container, read).await? {
                RowAnswer::Values(some) if (1..=count).contains(&some.len()) => values.extend(some),
                _ => return Err(unexpected(&container)),
            }
        }
        Ok(values)
    }

    pub(crate) async fn scan_rows(
        &self,
        partition: ContainerIndex,
        scan: RowScan,
    ) -> Result<RowPage, IoError> {
        let container = self.partition(partition)?;
        match self.read_rows(&container, RowRead::Scan(scan)).await? {
            RowAnswer::Page(page) => Ok(page),
            RowAnswer::Values(_) | RowAnswer::Changes(_) => Err(unexpected(&container)),
        }
    }

    fn partition(&self, index: ContainerIndex) -> Result<Arc<Container>, IoError> {
        let is_partition = index.0 < PARTITIONS_MAX;
        is_partition
            .then(|| self.containers.get(index))
            .ok_or(IoError::OutOfRange)
    }

    /// The caller keeps the term from changing.
    async fn transact_locked(
        &self,
        container: &Container,
        transaction: Transaction,
        operation: &Operation,
    ) -> Result<Transacted, IoError> {
        self.fences.ensure_fenced(container).await?;
        let sequence = self.lease.take_sequence(container, operation).await?;
        let mut backoff = BACKOFF;
        while !self.lease.is_lost() {
            if let Some(ended) = self.propose_once(container, sequence, &transaction).await? {
                container.with(|state| state.sequences.settle(sequence));
                return Ok(ended);
            }
            self.lease.pause(&mut backoff, None).await;
        }
        Err(IoError::Fenced)
    }

    /// Proposes the transaction once. None: its outcome is still open.
    async fn propose_once(
        &self,
        container: &Container,
        sequence: Sequence,
        transaction: &Transaction,
    ) -> Result<Option<Transacted>, IoError> {
        let _phase = self.env.phase(Phase::Commit);
        let Some(group) = self.lease.group_of(container) else {
            self.lease.refresh_directory().await;
            return Ok(None);
        };
        let low_water = container.with(|state| state.sequences.low_water());
        let command = ShardCommand::Rows(RowCommand::Transact(Box::new(Transact {
            container: container.id,
            chain: self.lease.chain(),
            generation: self.lease.generation(),
            writer: self.lease.writer(),
            sequence,
            low_water,
            transaction: transaction.clone(),
        })));
        let outcome = self.transport.propose(group, command).await;
        self.lease
            .note_outcome(Step::Commit(container.id.index), &outcome);
        let ended = match outcome {
            Ok(ShardOutcome::Committed { .. }) => Transacted::Applied,
            // Nothing but a failed condition makes a transaction's sequence void.
            Ok(ShardOutcome::Ended(_) | ShardOutcome::Refused(ShardRefusal::Void)) => {
                Transacted::ConditionFailed
            }
            Ok(ShardOutcome::Refused(refusal)) => {
                self.transaction_refused(container, sequence, &refusal)
                    .await?;
                return Ok(None);
            }
            Ok(_) | Err(_) => return Ok(None),
        };
        container.with(|state| state.told_low_water = state.told_low_water.max(low_water));
        Ok(Some(ended))
    }

    /// Acts on a refusal; `Ok` if the transaction is to be proposed again.
    async fn transaction_refused(
        &self,
        container: &Container,
        sequence: Sequence,
        refusal: &ShardRefusal,
    ) -> Result<(), IoError> {
        self.lease.refused(refusal)?;
        self.lease.follow(refusal).await;
        match refusal {
            ShardRefusal::NotFenced => {
                container.with(|state| state.fence = None);
                self.fences.ensure_fenced(container).await
            }
            ShardRefusal::Collected
            | ShardRefusal::BelowLowWater
            | ShardRefusal::Malformed { .. } => {
                let text = format!("{} {sequence}: {refusal}", container.id);
                event!(self.env, Error, "proxy", "broken invariant: {text}");
                self.lease.lose(&text);
                Err(IoError::Fenced)
            }
            _ => Ok(()),
        }
    }

    /// Asks the partition's shard until it answers.
    async fn read_rows(&self, container: &Container, read: RowRead) -> Result<RowAnswer, IoError> {
        let _in_flight = self.lease.begin();
        let give_up = self.env.now() + READ_TIMEOUT;
        let unavailable = || IoError::Unavailable(self.lease.silent_shard(container));
        if container.with(|state| state.fence.is_none()) {
            let fence = self
                .env
                .deadline(give_up, self.fences.ensure_readable(container));
            fence.await.map_err(|_| unavailable())??;
        }
        let mut backoff = BACKOFF;
        while !self.lease.is_lost() {
            let generation = self.lease.generation();
            let answer = self.ask_rows(container, &read).await?;
            self.lease.note_look_up(container, answer.is_some());
            if let Some(answer) = answer {
                return Ok(answer);
            }
            if self.env.now() >= give_up {
                return Err(unavailable());
            }
            if self.lease.generation() == generation {
                self.lease.pause(&mut backoff, None).await;
            }
        }
        Err(IoError::Fenced)
    }

    /// Asks once. None: not now.
    async fn ask_rows(
        &self,
        container: &Container,
        read: &RowRead,
    ) -> Result<Option<RowAnswer>, IoError> {
        let Some(group) = self.lease.group_of(container) else {
            self.lease.refresh_directory().await;
            return Ok(None);
        };
        let request = ShardRequest::Rows(Box::new(RowQuery {
            container: container.id,
            chain: self.lease.chain(),
            generation: Some(self.lease.generation()),
            read: read.clone(),
        }));
        let refusal = match self.groups.shard(group, request, LOOK_UP_TIMEOUT).await {
            Ok(ShardReply::Rows(answer)) => return Ok(Some(answer)),
            Ok(ShardReply::Refused(refusal)) => refusal,
            Ok(_) | Err(_) => return Ok(None),
        };
        if matches!(refusal, ShardRefusal::Malformed { .. }) {
            return Err(IoError::OutOfRange);
        }
        self.lease.refused(&refusal)?;
        self.lease.follow(&refusal).await;
        Ok(None)
    }
}
