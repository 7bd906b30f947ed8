//! Lists pairs of proxies, and carries a planned failover through.
//!
//! Invariant: a failover that the standby does not accept in time is withdrawn, so that it does not
//! happen when nobody expects it any more.

use std::time::Duration;

use hedgerow_protocol::{
    PairCommand, PairRequest, PairStatus, RootAnswer, RootCommand, RootOutcome, RootQuery,
    check_label,
};

use super::Nodes;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::{AdminError, unexpected_answer};

/// A failover takes two heartbeats and a release, which are at most a second each.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(8);
/// Pause between two looks at a failover.
const LOOK_PAUSE: Duration = Duration::from_millis(50);

impl Nodes {
    pub(in crate::admin) async fn answer_pairs(
        &self,
        request: PairRequest,
    ) -> Result<Vec<PairStatus>, AdminError> {
        if let PairRequest::Failover { pair, .. } | PairRequest::Remove { pair } = &request {
            check_label("pair", pair, "").map_err(AdminError::invalid)?;
        }
        match request {
            PairRequest::List => self.pairs().await,
            PairRequest::Failover { pair, epoch } => self.fail_over(&pair, epoch).await,
            PairRequest::Remove { pair } => {
                self.change_pair(PairCommand::Remove { pair }).await?;
                Ok(Vec::new())
            }
        }
    }

    async fn pairs(&self) -> Result<Vec<PairStatus>, AdminError> {
        match (self.groups.root_query(RootQuery::Pairs, GROUP_TIMEOUT)).await? {
            RootAnswer::Pairs(pairs) => Ok(pairs),
            _ => Err(unexpected_answer()),
        }
    }

    async fn change_pair(&self, command: PairCommand) -> Result<(), AdminError> {
        match self.cluster.command(RootCommand::Pair(command)).await? {
            RootOutcome::Refused(refusal) => Err(refusal.into()),
            _ => Ok(()),
        }
    }

    async fn fail_over(&self, pair: &str, epoch: u64) -> Result<Vec<PairStatus>, AdminError> {
        let command = |is_wanted| PairCommand::Failover {
            pair: pair.to_owned(),
            epoch,
            is_wanted,
        };
        self.change_pair(command(true)).await?;
        let give_up = self.env.now() + FAILOVER_TIMEOUT;
        while self.env.now() < give_up {
            let mut pairs = self.pairs().await.unwrap_or_default();
            pairs.retain(|one| one.record.name == pair && one.record.epoch != epoch);
            if !pairs.is_empty() {
                return Ok(pairs);
            }
            self.env.sleep(LOOK_PAUSE).await;
        }
        let _withdrawn_or_under_way = self.change_pair(command(false)).await;
        Err(AdminError::Unknown(format!(
            "the members of pair {pair} did not finish the failover; see `hedgerow proxy list`"
        )))
    }
}
