//! A turn at a job of erasure coding: by the disk's holder, or under a compactor's grant if there is none.
//!
//! Invariant: its steps are relocations, so they change no contents and take no range lock.
//! Does not: find jobs (the shard does), or keep anything between turns.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use hedgerow_env::{KeyError, NodeId};
use hedgerow_net::Peer;
use hedgerow_protocol::{
    CodingCursor, CodingJob, CodingTurn, HolderAction, HolderReply, HolderRequest, NodeReply,
    NodeRequest, RootCommand, RootOutcome, RootRefusal,
};
use tokio::sync::oneshot;

use super::budget::Budget;
use super::compactor::{COMMAND_TIMEOUT, CompactError, Compactor, STEP_TIMEOUT, interrupted};
use super::cursor::Cursor;
use super::pacer::Outcome;
use crate::Proxy;
use crate::attachment::disk::{Attachment, VirtualDisk};
use crate::attachment::term::grant_of;
use crate::stalls::jobs::Job;
use crate::write::stripe;

/// No step begins after this long, so that a job follows the stores' fill level, and others get a turn.
const TURN: Duration = Duration::from_secs(2);
/// From this fill level on, steps neither rest nor keep to the limit on background work.
const URGENT_PERCENT: u8 = 89;

async fn take_turn(
    attachment: &Attachment,
    budget: &Budget,
    job: CodingJob,
    from: CodingCursor,
) -> Result<CodingTurn, CompactError> {
    let (env, container) = (&attachment.env, attachment.container(job.target.index));
    let taken_over = |_| interrupted("a later writer took over");
    attachment
        .ensure_fenced(&container)
        .await
        .map_err(taken_over)?;
    if job.target.scheme() != attachment.scheme() {
        // A clone may have overruled the disk's option, so the next write asks the shard.
        container.with(|state| state.ingest.note(env.now(), false));
    }
    if job.target != container.id
        && stripe::place(
            attachment,
            (&container, job.target),
            job != job.garbage_only(),
        )
        .await
        .is_none()
    {
        return Err(interrupted("not every member can take a fragment"));
    }
    let (end, mut turn) = (
        env.now() + TURN,
        CodingTurn {
            next: Some(from),
            moved_bytes: 0,
        },
    );
    while let Some(cursor) = turn.next.filter(|_| env.now() < end) {
        let began = env.now();
        let at = Cursor {
            clone: cursor.clone,
            row: cursor.row,
            has_listed: cursor.has_listed,
        };
        let (outcome, transferred_bytes) = attachment
            .relocate_for(&container, at, job)
            .await
            .map_err(taken_over)?;
        match outcome {
            Outcome::Moved { bytes, next, .. } => {
                turn.moved_bytes += bytes;
                turn.next = next.map(|it| CodingCursor {
                    clone: it.clone,
                    row: it.row,
                    has_listed: it.has_listed,
                });
                if next.is_none() {
                    attachment.note_pass_ended(&container, Job::Conversion);
                }
            }
            Outcome::Yielded => {}
            _ if turn.moved_bytes > 0 => break,
            Outcome::Failed(setback) => return Err(interrupted(setback)),
            Outcome::Counted { .. } | Outcome::Uncounted => unreachable!("a move counts nothing"),
        }
        if job.used_percent < URGENT_PERCENT {
            join(
                env.sleep(env.now().since(began).min(TURN)),
                budget.pay(transferred_bytes),
            )
            .await;
        }
    }
    Ok(turn)
}

impl Proxy {
    /// Takes a turn if the disk is attached here. It never attaches the disk.
    pub(crate) async fn code(&self, job: CodingJob, from: CodingCursor) -> HolderReply {
        let try_again = |reason: &str| HolderReply::TryAgain(reason.to_owned());
        let Some(VirtualDisk(attachment)) = self.attachment_of(job.target.disk.home()) else {
            return try_again("the disk is not attached at this node");
        };
        let index = job.target.index;
        if !attachment
            .compaction
            .with(|state| state.coding.insert(index))
        {
            return try_again("an earlier turn has not ended");
        }
        // In a task of its own: a step that is dropped would hold the low-water mark for good.
        let ((answer, answered), budget) =
            (oneshot::channel(), Arc::clone(&self.compactor().budget));
        self.env().spawn("proxy-code", async move {
            let turn = take_turn(&attachment, &budget, job, from).await;
            attachment
                .compaction
                .with(|state| state.coding.remove(&index));
            // The requester may have timed out.
            answer.send(turn).ok();
        });
        match answered.await {
            Ok(Ok(turn)) => HolderReply::Coded(turn),
            Ok(Err(error)) => try_again(&error.to_string()),
            Err(_) => try_again("the attachment has ended"),
        }
    }
}

impl Compactor {
    /// Has one turn at `job` taken, from the cursor `from` on.
    ///
    /// # Errors
    /// [`CompactError`].
    #[must_use]
    pub fn code(
        &self,
        job: CodingJob,
        from: CodingCursor,
    ) -> hedgerow_env::BoxFuture<'_, Result<CodingTurn, CompactError>> {
        Box::pin(async move {
            let turn = match self.code_here(job, from).await {
                Err(CompactError::NoKey(KeyError::NotConfigured)) => {
                    self.code_elsewhere(job, from).await
                }
                ended => ended,
            };
            let (jobs, home, now) = (&self.stalls.jobs, job.target.home(), self.env.now());
            match &turn {
                Ok(_) => jobs.advanced(home, Job::Conversion),
                Err(error) => jobs.failed(home, Job::Conversion, &error.to_string(), now),
            }
            turn
        })
    }

    pub(crate) async fn code_here(
        &self,
        job: CodingJob,
        from: CodingCursor,
    ) -> Result<CodingTurn, CompactError> {
        let home = job.target.home();
        let command = RootCommand::GrantCompactor { disk: home.disk };
        let grant = match self.groups.root_command(command, COMMAND_TIMEOUT).await? {
            outcome if let Some(grant) = grant_of(&outcome) => grant,
            RootOutcome::Refused(RootRefusal::Held { holder }) => {
                return self.code_at(holder.node, job, from).await;
            }
            RootOutcome::Refused(refusal) => return Err(interrupted(refusal)),
            other => return Err(interrupted(format!("the root answered {other:?}"))),
        };
        let keys = self.keys_for(&grant.0.disk).await?;
        let attachment = self.attachment(grant, keys);
        self.fence(&attachment, home, true).await?;
        attachment
            .container(home.index)
            .with(|state| state.fence = Some(attachment.generation()));
        let turn = self
            .env
            .timeout(
                STEP_TIMEOUT,
                Box::pin(take_turn(&attachment, &self.budget, job, from)),
            )
            .await;
        if !attachment.is_lost() {
            self.fence(&attachment, home, false).await?;
        }
        turn.map_err(interrupted)?
    }

    async fn code_at(
        &self,
        holder: NodeId,
        job: CodingJob,
        from: CodingCursor,
    ) -> Result<CodingTurn, CompactError> {
        let address = self.groups.directory().address_of(holder);
        let address = address.ok_or_else(|| interrupted("its holder is not known"))?;
        let request = NodeRequest::Holder(HolderRequest {
            disk: job.target.disk.home(),
            // Only an attach needs it.
            name: String::new(),
            action: HolderAction::Code(job, from),
        });
        let name = self.groups.directory().node_name(holder);
        match self
            .groups
            .node_request(&Peer::new(address, holder), &request, STEP_TIMEOUT)
            .await
        {
            Some(NodeReply::Holder(HolderReply::Coded(turn))) => Ok(turn),
            Some(NodeReply::Holder(HolderReply::TryAgain(reason))) => {
                Err(interrupted(format!("its holder {name}: {reason}")))
            }
            _ => Err(interrupted(format!("its holder {name} did not answer"))),
        }
    }
}
