//! Asks the root for grants.
//!
//! Invariant: each request for a disk has a nonce of its own, so a repeated one raises the generation once.

use hedgerow_env::{Instant, VirtualDiskId};
use hedgerow_net::GroupError;
use hedgerow_protocol::{
    AttachMode, ConditionCause, Grant, Lineage, PathCommand, ProxySession, RootCommand,
    RootOutcome, RootRefusal, TrashCommand,
};

use super::Session;
use crate::attachment::VirtualDisk;
use crate::lease::grant_of;
use crate::stalls::Step;
use crate::timeouts::BACKOFF;

impl Session {
    /// Asks the root for a disk, under a nonce of its own.
    pub(super) async fn grant(&self, disk: VirtualDiskId) -> Result<RootOutcome, GroupError> {
        self.root(self.attach_command(disk, self.id())).await
    }

    /// As [`Self::grant`], for a disk in the trash.
    pub(crate) async fn grant_in_trash(
        &self,
        disk: VirtualDiskId,
    ) -> Result<RootOutcome, GroupError> {
        let command = TrashCommand::Attach {
            disk,
            session: self.id(),
            nonce: self.next_nonce(),
        };
        self.root(RootCommand::Trash(command)).await
    }

    fn next_nonce(&self) -> u64 {
        self.with(|state| {
            state.attaches += 1;
            state.attaches
        })
    }

    fn attach_command(&self, disk: VirtualDiskId, session: ProxySession) -> RootCommand {
        let nonce = self.next_nonce();
        RootCommand::Attach {
            disk,
            session,
            nonce,
        }
    }

    pub(super) async fn root(&self, command: RootCommand) -> Result<RootOutcome, GroupError> {
        let limit = self.config.attach_limit;
        self.groups.root_command(command, limit).await
    }

    /// Asks until the root grants `disk` again. `None`: it never will, and the attachment is lost.
    pub(crate) async fn next_grant(
        &self,
        disk: &VirtualDisk,
        session: ProxySession,
    ) -> Option<(Grant, Option<Lineage>)> {
        let mut backoff = BACKOFF;
        let mut attach = self.attach_command(disk.id(), session);
        loop {
            let sent = self.env.now();
            let detail = match self.root(attach.clone()).await {
                Ok(outcome) if let Some(grant) = grant_of(&outcome) => {
                    self.note_granted(disk, sent);
                    return Some(grant);
                }
                Ok(RootOutcome::Refused(
                    refusal @ (RootRefusal::LeaseEnded
                    | RootRefusal::Held { .. }
                    | RootRefusal::NoSuchDisk { .. }),
                )) => {
                    if refusal == RootRefusal::LeaseEnded {
                        self.end(session);
                    }
                    disk.lose(&refusal.to_string());
                    return None;
                }
                // A refused nonce is used up.
                Ok(outcome) => {
                    attach = self.attach_command(disk.id(), session);
                    format!("the root answered {outcome:?}")
                }
                // The same nonce again raises the generation only once.
                Err(error) => error.to_string(),
            };
            let detail = format!("writes stay paused after a snapshot: {detail}");
            disk.lease()
                .note_failure(Step::Resume, ConditionCause::ATTACH, detail);
            disk.lease().pause(&mut backoff, None).await;
        }
    }

    /// Asks until the root answers whether it replaces `disk` by an attachment of `mode`. The error is
    /// its refusal.
    pub(crate) async fn grant_as(
        &self,
        disk: &VirtualDisk,
        session: ProxySession,
        mode: AttachMode,
    ) -> Result<(Grant, Option<Lineage>), String> {
        let mut backoff = BACKOFF;
        let command = RootCommand::Paths(PathCommand::AttachAs {
            disk: disk.id(),
            session,
            writer: disk.writer(),
            nonce: self.next_nonce(),
            mode,
        });
        loop {
            let sent = self.env.now();
            let error = match self.root(command.clone()).await {
                Ok(outcome) if let Some(grant) = grant_of(&outcome) => {
                    self.note_granted(disk, sent);
                    return Ok(grant);
                }
                Ok(outcome) => {
                    disk.lease().note_success(Step::Resume);
                    if outcome == RootOutcome::Refused(RootRefusal::LeaseEnded) {
                        self.end(session);
                    }
                    return Err(match outcome {
                        RootOutcome::Refused(refusal) => refusal.to_string(),
                        other => format!("the root answered {other:?}"),
                    });
                }
                Err(error) => error,
            };
            let detail = format!("writes wait for its {} attachment: {error}", mode.name());
            disk.lease()
                .note_failure(Step::Resume, ConditionCause::ATTACH, detail);
            disk.lease().pause(&mut backoff, None).await;
        }
    }

    /// A request of the holder of `disk`, which was sent at `sent`, has been granted.
    fn note_granted(&self, disk: &VirtualDisk, sent: Instant) {
        disk.lease().note_success(Step::Resume);
        let lease = disk.lease().session_lease().lock();
        (lease.expect("no panic under this lock")).renewed(sent, self.env.now());
    }
}
