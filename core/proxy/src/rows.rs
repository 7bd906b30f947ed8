//! The rows of an attached disk: transactions, look-ups and scans.
//!
//! Invariants: a transaction is repeated under one sequence until the shard tells how it ended; it
//! holds a claim as a write does, so it sees one term and a pause waits for it; a partition is read
//! only behind a fence of this attachment.
//! Does not: cache rows, or know what they mean.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, ContainerIndex, Phase, Sequence, event};
use hedgerow_protocol::{
    PARTITIONS_MAX, RowAnswer, RowCommand, RowPage, RowQuery, RowRead, RowScan, ShardCommand,
    ShardOutcome, ShardRefusal, ShardReply, ShardRequest, TRANSACTION_ROWS_MAX, Transact,
    Transaction,
};

use crate::attachment::container::Container;
use crate::attachment::disk::{Attachment, BACKOFF, READ_TIMEOUT};
use crate::attachment::inflight::Operation;
use crate::metrics::Trace;
use crate::read::{Holes, LOOK_UP_TIMEOUT};
use crate::stalls::Step;
use crate::{IoError, VirtualDisk};

/// How a transaction ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transacted {
    /// It is durable and visible.
    Applied,
    /// A condition did not hold. It had no effect, and never will.
    ConditionFailed,
}

impl VirtualDisk {
    /// Runs a transaction in a task of its own, until its outcome is known or the attachment is
    /// lost. A pause waits for it as for a write.
    ///
    /// # Errors
    /// After [`IoError::Fenced`] the outcome is unknown. It had no effect after
    /// [`IoError::OutOfRange`] (no such partition, or [`Transaction::check`] fails) and after
    /// [`IoError::Unavailable`] (the disk is read-only).
    pub async fn transact(
        &self,
        partition: ContainerIndex,
        transaction: Transaction,
    ) -> Result<Transacted, IoError> {
        self.transact_boxed(partition, transaction).await
    }

    #[inline(never)]
    fn transact_boxed(
        &self,
        partition: ContainerIndex,
        transaction: Transaction,
    ) -> BoxFuture<'_, Result<Transacted, IoError>> {
        Box::pin(async move {
            let container = self.0.partition(partition)?;
            transaction.check().map_err(|_| IoError::OutOfRange)?;
            if self.0.state.read_only() == Some(true) {
                return Err(IoError::Unavailable("the disk is read-only".into()));
            }
            let (shared, claim) = (Arc::clone(&self.0), self.0.inflight.claim_rows());
            let work = async move {
                let (_under_way, operation) = (shared.begin(), Operation::default());
                claim.granted(&operation).await;
                shared.transact(&container, transaction, &operation).await
            };
            self.0.env.to_the_end("proxy-transact", work).await
        })
    }

    /// Makes this attachment refuse transactions, as the disk's options say: a grant has none.
    pub fn set_read_only(&self) {
        self.0.state.learn_read_only(true);
    }

    /// The values of `keys`; at one instant unless they exceed one answer.
    ///
    /// # Errors
    /// [`IoError`].
    pub async fn get_rows(
        &self,
        partition: ContainerIndex,
        keys: Vec<Bytes>,
    ) -> Result<Vec<Option<Bytes>>, IoError> {
        self.get_rows_boxed(partition, keys).await
    }

    #[inline(never)]
    fn get_rows_boxed(
        &self,
        partition: ContainerIndex,
        keys: Vec<Bytes>,
    ) -> BoxFuture<'_, Result<Vec<Option<Bytes>>, IoError>> {
        Box::pin(async move {
            let container = self.0.partition(partition)?;
            let mut values = Vec::with_capacity(keys.len());
            while values.len() < keys.len() {
                let asked = keys[values.len()..].iter().take(TRANSACTION_ROWS_MAX);
                let count = asked.len();
                let read = RowRead::Get(asked.cloned().collect());
                match self.0.read_rows(&container, read).await? {
                    RowAnswer::Values(some) if (1..=count).contains(&some.len()) => {
                        values.extend(some)
                    }
                    _ => return Err(unexpected(&container)),
                }
            }
            Ok(values)
        })
    }

    /// One page of rows.
    ///
    /// # Errors
    /// [`IoError`]; [`IoError::OutOfRange`] for a limit of 0.
    pub async fn scan_rows(
        &self,
        partition: ContainerIndex,
        scan: RowScan,
    ) -> Result<RowPage, IoError> {
        self.scan_rows_boxed(partition, scan).await
    }

    #[inline(never)]
    fn scan_rows_boxed(
        &self,
        partition: ContainerIndex,
        scan: RowScan,
    ) -> BoxFuture<'_, Result<RowPage, IoError>> {
        Box::pin(async move {
            let container = self.0.partition(partition)?;
            match self.0.read_rows(&container, RowRead::Scan(scan)).await? {
                RowAnswer::Page(page) => Ok(page),
                RowAnswer::Values(_) | RowAnswer::Changes(_) => Err(unexpected(&container)),
            }
        })
    }

    /// As [`VirtualDisk::read`], for a range that was written: a hole is [`IoError::Damaged`].
    /// Zeros that were written are data.
    ///
    /// # Errors
    /// [`IoError`].
    pub async fn read_data(&self, offset: u64, length: u64) -> Result<Bytes, IoError> {
        self.read_data_boxed(offset, length).await
    }

    #[inline(never)]
    fn read_data_boxed(&self, offset: u64, length: u64) -> BoxFuture<'_, Result<Bytes, IoError>> {
        Box::pin(async move {
            let trace = Trace::default();
            self.read_range(offset, length, Holes::Fail, &trace).await
        })
    }

    /// Whether nobody else can have changed the disk by now. Ask it after a look into a cache.
    #[must_use]
    pub fn is_exclusive(&self) -> bool {
        self.0.lease_holds() && !self.is_lost()
    }
}

fn unexpected(container: &Container) -> IoError {
    let partition = container.id.index.0;
    IoError::Unavailable(format!("an unexpected answer for partition {partition}"))
}

impl Attachment {
    fn partition(&self, index: ContainerIndex) -> Result<Arc<Container>, IoError> {
        let is_partition = index.0 < PARTITIONS_MAX;
        is_partition
            .then(|| self.container(index))
            .ok_or(IoError::OutOfRange)
    }

    /// The caller keeps the term from changing.
    async fn transact(
        &self,
        container: &Container,
        transaction: Transaction,
        operation: &Operation,
    ) -> Result<Transacted, IoError> {
        self.ensure_fenced(container).await?;
        let sequence = self.take_sequence(container, operation).await?;
        let mut backoff = BACKOFF;
        while !self.is_lost() {
            if let Some(ended) = self.propose(container, sequence, &transaction).await? {
                container.with(|state| state.sequences.settle(sequence));
                return Ok(ended);
            }
            self.pause(&mut backoff, None).await;
        }
        Err(IoError::Fenced)
    }

    /// Proposes the transaction once. None: its outcome is still open.
    async fn propose(
        &self,
        container: &Container,
        sequence: Sequence,
        transaction: &Transaction,
    ) -> Result<Option<Transacted>, IoError> {
        let _phase = self.env.phase(Phase::Commit);
        let Some(group) = self.group_of(container) else {
            self.refresh_directory().await;
            return Ok(None);
        };
        let low_water = container.with(|state| state.sequences.low_water());
        let command = ShardCommand::Rows(RowCommand::Transact(Box::new(Transact {
            container: container.id,
            chain: self.chain(),
            generation: self.generation(),
            writer: self.writer(),
            sequence,
            low_water,
            transaction: transaction.clone(),
        })));
        let outcome = self.committers.propose(group, command).await;
        self.note_outcome(Step::Commit(container.id.index), &outcome);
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
        self.refused(refusal)?;
        self.follow(refusal).await;
        match refusal {
            ShardRefusal::NotFenced => {
                container.with(|state| state.fence = None);
                self.ensure_fenced(container).await
            }
            ShardRefusal::Collected
            | ShardRefusal::BelowLowWater
            | ShardRefusal::Malformed { .. } => {
                let text = format!("{} {sequence}: {refusal}", container.id);
                event!(self.env, Error, "proxy", "broken invariant: {text}");
                self.lose(&text);
                Err(IoError::Fenced)
            }
            _ => Ok(()),
        }
    }

    /// Asks the partition's shard until it answers.
    async fn read_rows(&self, container: &Container, read: RowRead) -> Result<RowAnswer, IoError> {
        let _under_way = self.begin();
        let give_up = self.env.now() + READ_TIMEOUT;
        let unavailable = || IoError::Unavailable(self.silent_shard(container));
        if container.with(|state| state.fence.is_none()) {
            let fence = self.env.deadline(give_up, self.ensure_readable(container));
            fence.await.map_err(|_| unavailable())??;
        }
        let mut backoff = BACKOFF;
        while !self.is_lost() {
            let generation = self.generation();
            let answer = self.ask_rows(container, &read).await?;
            self.note_look_up(container, answer.is_some());
            if let Some(answer) = answer {
                return Ok(answer);
            }
            if self.env.now() >= give_up {
                return Err(unavailable());
            }
            if self.generation() == generation {
                self.pause(&mut backoff, None).await;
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
        let Some(group) = self.group_of(container) else {
            self.refresh_directory().await;
            return Ok(None);
        };
        let request = ShardRequest::Rows(Box::new(RowQuery {
            container: container.id,
            chain: self.chain(),
            generation: Some(self.generation()),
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
        self.refused(&refusal)?;
        self.follow(&refusal).await;
        Ok(None)
    }
}
