//! Has a turn at a job of erasure coding taken: by the disk's holder, or here if there is none.

use hedgerow_env::{KeyError, NodeId};
use hedgerow_net::Peer;
use hedgerow_protocol::{
    CodingCursor, CodingJob, CodingTurn, HolderAction, HolderReply, HolderRequest, NodeReply,
    NodeRequest, RootCommand, RootOutcome, RootRefusal,
};

use super::{COMMAND_TIMEOUT, Compactor, STEP_TIMEOUT};
use crate::error::{CompactError, interrupted};
use crate::lease::grant_of;
use crate::stalls::Job;

impl Compactor {
    /// Has one turn at `job` taken, from the cursor `from` on.
    ///
    /// # Errors
    /// [`CompactError`].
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

    pub(super) async fn code_here(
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
        let detached = self.open(grant, keys);
        self.fence(&detached, home, true).await?;
        detached
            .containers
            .get(home.index)
            .with(|state| state.fence = Some(detached.lease.generation()));
        let turn = self
            .env
            .timeout(STEP_TIMEOUT, Box::pin(detached.mover.code_turn(job, from)))
            .await;
        if !detached.lease.is_lost() {
            self.fence(&detached, home, false).await?;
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
