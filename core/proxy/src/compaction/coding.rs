//! A turn at a job of erasure coding: by the disk's holder, or under a compactor's grant if there is none.
//!
//! Invariant: its steps are relocations, so they change no contents and take no range lock.
//! Does not: find jobs (the shard does), or keep anything between turns.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use hedgerow_protocol::{CodingCursor, CodingJob, CodingTurn};
use tokio::sync::oneshot;

use super::{Mover, locked};
use crate::error::{CompactError, interrupted};
use crate::pacing::{Cursor, StepOutcome};
use crate::stalls::Job;

/// No step begins after this long, so that a job follows the stores' fill level, and others get a turn.
const TURN: Duration = Duration::from_secs(2);
/// From this fill level on, steps neither rest nor keep to the limit on background work.
const URGENT_PERCENT: u8 = 89;

impl Mover {
    /// Takes a turn for another node, in a task of its own: a step that is dropped would hold the
    /// low-water mark for good. The error says why to try again.
    pub(crate) async fn code_in_task(
        self: Arc<Self>,
        job: CodingJob,
        from: CodingCursor,
    ) -> Result<CodingTurn, String> {
        let index = job.target.index;
        if !locked(&self.coding).insert(index) {
            return Err("an earlier turn has not ended".into());
        }
        let ((answer, answered), shared) = (oneshot::channel(), Arc::clone(&self));
        self.env.spawn("proxy-code", async move {
            let turn = shared.code_turn(job, from).await;
            locked(&shared.coding).remove(&index);
            // The requester may have timed out.
            answer.send(turn).ok();
        });
        match answered.await {
            Ok(turn) => turn.map_err(|error| error.to_string()),
            Err(_) => Err("the attachment has ended".into()),
        }
    }

    /// Takes steps at `job` from the cursor `from` on, for up to [`TURN`].
    pub(crate) async fn code_turn(
        &self,

        job: CodingJob,
        from: CodingCursor,
    ) -> Result<CodingTurn, CompactError> {
        let (env, container) = (&self.env, self.containers.get(job.target.index));
        let taken_over = |_| interrupted("a later writer took over");
        self.fences
            .ensure_fenced(&container)
            .await
            .map_err(taken_over)?;
        if job.target.scheme() != self.lease.scheme() {
            // A clone may have overruled the disk's option, so the next write asks the shard.
            container.with(|state| state.ingest.note(env.now(), false));
        }
        if job.target != container.id
            && self
                .placer
                .place_companion((&container, job.target), job != job.garbage_only())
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
            let (outcome, transferred_bytes) = self
                .relocate_for(&container, at, job)
                .await
                .map_err(taken_over)?;
            match outcome {
                StepOutcome::Moved { bytes, next, .. } => {
                    turn.moved_bytes += bytes;
                    turn.next = next.map(|it| CodingCursor {
                        clone: it.clone,
                        row: it.row,
                        has_listed: it.has_listed,
                    });
                    if next.is_none() {
                        self.lease.note_pass_ended(&container, Job::Conversion);
                    }
                }
                StepOutcome::Yielded => {}
                _ if turn.moved_bytes > 0 => break,
                StepOutcome::Failed(setback) => return Err(interrupted(setback)),
                StepOutcome::Counted { .. } => {
                    unreachable!("a move counts nothing")
                }
            }
            if job.used_percent < URGENT_PERCENT {
                join(
                    env.sleep(env.now().since(began).min(TURN)),
                    self.budget.pay(transferred_bytes),
                )
                .await;
            }
        }
        Ok(turn)
    }
}
