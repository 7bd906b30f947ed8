//! Tells a shard which of a writer's sequences can no longer commit: by sending the writer's
//! low-water mark, or by fencing the container for the next writer.
//!
//! The shard needs one of the two before it can free the blobs that the writer has overwritten.

use futures_util::future::join_all;
use hedgerow_env::{Sequence, WriterId};
use hedgerow_protocol::{ShardCommand, ShardOutcome, ShardRefusal};

use super::{FENCES_AT_ONCE, Fences};
use crate::container::{Container, ContainerState};
use crate::lease::Term;
use crate::timeouts::{BACKOFF, FENCE_TIMEOUT};

/// Low-water marks that are told at once: they share entries of a shard's log.
const MARKS_AT_ONCE: usize = 64;

impl Fences {
    /// Tells shards low-water marks that no commit has carried, once per mark. The last marks of
    /// earlier terms are replaced by a fence. A `round` tells only some, in turn: most containers of a
    /// large disk are written again before long.
    pub(crate) async fn tell_low_water(&self, round: Option<usize>) {
        if self.lease.is_lost() {
            return;
        }
        let mut containers = self.containers.known();
        let untold = |container: &Container| {
            self.lease.state().with_term(|term| {
                let low_water = container.with(|state| state.untold_low_water());
                low_water.map(|low_water| (term.writer, low_water))
            })
        };
        let due = Vec::from_iter(
            containers
                .iter()
                .filter(|one| untold(one).is_some())
                .cloned(),
        );
        let chunks = due.chunks(MARKS_AT_ONCE);
        let turn = round.and_then(|round| round.checked_rem(chunks.len()));
        for (number, some) in chunks.enumerate() {
            if turn.is_none_or(|turn| turn == number) {
                let mut marks = Vec::with_capacity(some.len());
                for container in some {
                    marks.extend(
                        untold(container).map(|(writer, low_water)| {
                            self.tell_mark(container, writer, low_water)
                        }),
                    );
                }
                join_all(marks).await;
            }
        }
        containers.retain(|container| container.with(|state| state.owes_fence));
        for some in containers.chunks(FENCES_AT_ONCE) {
            let fences = join_all(some.iter().map(|one| self.ensure_fenced(one)));
            if self.env.timeout(FENCE_TIMEOUT, fences).await.is_err() {
                return;
            }
        }
    }

    /// Tells the shard of `container` a low-water mark; where the container moves, its new shard. Any
    /// other answer is left to a later round.
    async fn tell_mark(&self, container: &Container, writer: WriterId, low_water: Sequence) {
        let mut backoff = BACKOFF;
        while let Some(group) = self.lease.group_of(container) {
            let command = ShardCommand::Void {
                container: container.id,
                writer,
                sequences: Vec::new(),
                low_water,
            };
            match self.transport.propose(group, command).await {
                Ok(ShardOutcome::Ended(_) | ShardOutcome::Done) => {
                    self.lease.state().with_term(|term| {
                        // The next term counts its sequences from the start.
                        if term.writer == writer {
                            container.with(|state| {
                                state.told_low_water = state.told_low_water.max(low_water);
                            });
                        }
                    });
                    return;
                }
                Ok(ShardOutcome::Refused(
                    refusal @ (ShardRefusal::Moved { .. } | ShardRefusal::NotServing),
                )) if !self.lease.is_lost() => {
                    self.lease.follow(&refusal).await;
                    self.lease.pause(&mut backoff, None).await;
                }
                _ => return,
            }
        }
    }

    /// Goes on under `next`, the next term of this attachment. The disk must be paused.
    pub(crate) fn begin_term(&self, next: Term) {
        self.lease.state().begin_term(next, || {
            for container in self.containers.known() {
                container.with(ContainerState::change_writer);
            }
        });
    }
}
