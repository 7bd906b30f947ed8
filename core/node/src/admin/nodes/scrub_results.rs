//! The result of each node's last finished scrub, in the root's records. A node forgets it at a
//! restart.
//!
//! Invariants: whoever first sees that a node has finished stores the result before it answers, and
//! the node itself looks once a second; a root that does not answer fails no report of a scrub.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::NodeId;
use hedgerow_protocol::{
    ClusterView, Envelope, LEVEL_SAFE_DEFAULTS, NodeScrub, PoolScrub, RECORD_VALUE_BYTES_MAX,
    RecordTable, ScrubAction, ScrubAnswer, encode,
};
use serde::{Deserialize, Serialize};

use super::Nodes;
use crate::control::AdminError;

const TABLE: RecordTable = RecordTable(47);
/// Requests that a result answers. Their tasks have ended long before they are crowded out.
const NONCES_MAX: usize = 16;
/// With the time for the nodes' answers, this stays below the client's time-out.
const ROOT_TIMEOUT: Duration = Duration::from_secs(2);

/// What one node has found, under the node's id.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ScrubResult {
    /// The requests that this scrub or an earlier one has covered, oldest first.
    nonces: Vec<u64>,
    pools: Vec<PoolScrub>,
}

impl Envelope for ScrubResult {
    const KIND: u16 = 606;
    const VERSION: u16 = 1;
}

impl ScrubResult {
    /// This result after the scrub of `nonce` has finished with `pools`.
    fn updated(mut self, nonce: u64, pools: &[PoolScrub]) -> Self {
        if self.nonces.contains(&nonce) {
            return self;
        }
        self.nonces.push(nonce);
        (self.nonces).drain(..self.nonces.len().saturating_sub(NONCES_MAX));
        self.pools = pools.to_vec();
        if encode(&self).len() > RECORD_VALUE_BYTES_MAX {
            let all = self.pools.iter_mut().filter_map(|it| it.progress.as_mut());
            all.for_each(|progress| progress.unrepaired_blobs.clear());
        }
        self
    }

    fn answers(&self, action: ScrubAction) -> bool {
        match action {
            ScrubAction::Start { .. } => false,
            ScrubAction::Follow { nonce } => self.nonces.contains(&nonce),
            ScrubAction::Latest => true,
        }
    }
}

/// What a node's answer says of the scrub in question.
enum Stage<'a> {
    /// It has not run the scrub since it started, or it does not answer.
    Unknown,
    Running,
    Finished(&'a [PoolScrub]),
}

fn stage_of(answer: &ScrubAnswer) -> Stage<'_> {
    let runs = |pool: &PoolScrub| {
        pool.failure.is_none() && pool.progress.as_ref().is_some_and(|it| !it.finished)
    };
    match answer {
        ScrubAnswer::Pools(pools) if pools.iter().any(runs) => Stage::Running,
        ScrubAnswer::Pools(pools) if pools.iter().any(|it| it.progress.is_some()) => {
            Stage::Finished(pools)
        }
        _ => Stage::Unknown,
    }
}

fn key_of(node: NodeId) -> Vec<u8> {
    node.0.to_be_bytes().to_vec()
}

impl Nodes {
    /// Stores the results among `reports` that are new, and fills in those that nodes have
    /// forgotten.
    /// Returns whether that is done.
    pub(super) async fn keep_results(
        &self,
        view: &ClusterView,
        action: ScrubAction,
        reports: &mut [NodeScrub],
    ) -> bool {
        let is_running = |it: &NodeScrub| matches!(stage_of(&it.answer), Stage::Running);
        if view.state.feature_level < LEVEL_SAFE_DEFAULTS
            || matches!(action, ScrubAction::Start { .. })
            || reports.iter().all(is_running)
        {
            return true;
        }
        let merging = Box::pin(self.merge_results(view, action, reports));
        matches!(self.env.timeout(ROOT_TIMEOUT, merging).await, Ok(Ok(())))
    }

    async fn merge_results(
        &self,
        view: &ClusterView,
        action: ScrubAction,
        reports: &mut [NodeScrub],
    ) -> Result<(), AdminError> {
        let stored = self.cluster.records::<ScrubResult>(TABLE, &[]).await?;
        let (stored, mut new) = (BTreeMap::from_iter(stored), Vec::new());
        for report in reports {
            let key = key_of(report.node);
            let result = stored.get(&key).filter(|result| result.answers(action));
            match (stage_of(&report.answer), result, action) {
                (Stage::Finished(pools), None, ScrubAction::Follow { nonce }) => {
                    new.push((key, nonce, pools.to_vec()));
                }
                (Stage::Unknown, Some(result), _) => {
                    report.answer = ScrubAnswer::Pools(result.pools.clone());
                }
                _ => {}
            }
        }
        for (key, nonce, pools) in new {
            let change = |present: Option<ScrubResult>| {
                Ok(Some(present.unwrap_or_default().updated(nonce, &pools)))
            };
            self.cluster.update_record(TABLE, &key, change).await?;
        }
        let removed = Vec::from_iter(view.state.removed.iter().map(|it| key_of(it.node)));
        for key in removed {
            if stored.contains_key(&key) {
                let delete = |_: Option<ScrubResult>| Ok(None);
                self.cluster.update_record(TABLE, &key, delete).await?;
            }
        }
        Ok(())
    }

    /// Whether the scrub of `nonce` has ended on `node`, and its result is stored.
    pub(in crate::admin) async fn has_stored_scrub(&self, node: NodeId, nonce: u64) -> bool {
        let (view, action) = (
            self.groups.directory().view(),
            ScrubAction::Follow { nonce },
        );
        let Some(record) = view.record(node) else {
            return false;
        };
        let mut reports = [self.scrub_node(&view, record, action).await];
        matches!(reports[0].answer, ScrubAnswer::Pools(_))
            && !matches!(stage_of(&reports[0].answer), Stage::Running)
            && self.keep_results(&view, action, &mut reports).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_has_its_golden_bytes() {
        let result = ScrubResult::default().updated(7, &[PoolScrub::default()]);
        assert_eq!(encode(&result), [94, 2, 1, 0, 1, 7, 1, 0, 0, 0, 0, 0][..]);
    }

    #[test]
    fn a_result_answers_the_newest_requests_and_is_not_replaced_by_a_repeated_one() {
        let finish = |result: ScrubResult, nonce| result.updated(nonce, &[PoolScrub::default()]);
        let result = (0..20).fold(ScrubResult::default(), finish);
        let answers = |nonce| result.answers(ScrubAction::Follow { nonce });
        assert_eq!([3, 4, 19, 20].map(answers), [false, true, true, false]);
        assert_eq!(result.clone().updated(4, &[]), result);
    }
}
