//! Answers the questions about erasure coding.
//!
//! Invariant: jobs come only from policies as new as this node's view, and none while the cluster is held.

use std::sync::Arc;

use hedgerow_env::{ContainerId, LayerId};
use hedgerow_protocol::{
    CodingJob, CodingJobs, CodingQuery, DamageAnswer, DamageQuery, LEVEL_ERASURE, RowPosition,
    ShardRefusal, ShardReply, ShardRequest,
};

use super::policies::ROOT_WAIT;
use super::{Asked, Failure, ask_shard, reads};
use crate::placement::Stores;
use crate::shard::coding::{self, CodingPlan};
use crate::shard::{ShardMachine, moving, query, split};
use crate::state::{StateError, View};

/// Answers a question that takes nothing but the state.
pub(super) fn answer(view: &dyn View, question: CodingQuery) -> Result<ShardReply, StateError> {
    match question {
        CodingQuery::Placement(container) => Ok(match query::placement(view, container)? {
            Some(placement) => ShardReply::Placed { placement },
            None => ShardReply::Refused(ShardRefusal::NotPlaced),
        }),
        _ => unreachable!("answered before"),
    }
}

impl Asked<'_> {
    /// Answers a question about damage, and remembers a corrupt blob that a store reports.
    pub(super) async fn damage(&self, query: Box<DamageQuery>) -> Result<ShardReply, Failure> {
        let name = match &*query {
            DamageQuery::Rewrite(blob) => Some(blob.name),
            _ => None,
        };
        let request = ShardRequest::Damage(query);
        let reply = (self.read(move |view, index| ask_shard(view, index, request))).await?;
        if let (Some(name), ShardReply::Damage(DamageAnswer::Rewrite(is_due))) = (name, &reply) {
            let service = &self.service.0;
            service.corrupt.add(name, *is_due, service.env.now());
        }
        Ok(reply)
    }

    /// Answers the next rows that `job` moves.
    pub(super) async fn coding_rows(
        &self,
        job: CodingJob,
        layer: LayerId,
        from: RowPosition,
    ) -> Result<ShardReply, Failure> {
        let service = &self.service.0;
        let damaged = service.corrupt.rewrites(service.env.now());
        let request = ShardRequest::Coding(CodingQuery::Rows { job, layer, from });
        let ask = move |view: &dyn View, index| match moving::refusal_of(view, &request)? {
            Some(refusal) => Ok(ShardReply::Refused(refusal)),
            None => coding::rows(
                view,
                split::position(view, index)?,
                (job, &damaged),
                layer,
                from,
            ),
        };
        self.read(ask).await
    }

    /// Answers a page of jobs, and proposes the AGE commands that are due.
    pub(super) async fn coding_jobs(
        &self,
        after: Option<ContainerId>,
    ) -> Result<ShardReply, Failure> {
        let service = &self.service.0;
        let cluster = service.directory.view();
        if !service.policies.get().is_current(&cluster.state) {
            let refresh = service.policies.refreshes.ask(Vec::new());
            service.env.timeout(ROOT_WAIT, refresh).await.ok();
        }
        let plan = CodingPlan {
            policies: service.policies.get(),
            stores: Stores::of(&cluster),
            time: service.env.cluster_time(),
            fill_limit_percent: cluster.state.settings.settings.fill_limit_percent(),
            damaged: service.corrupt.rewrites(service.env.now()),
        };
        let may_plan =
            plan.policies.is_current(&cluster.state) && !cluster.state.settings.settings.is_held();
        let ask = move |view: &dyn View, _| {
            let request = ShardRequest::Coding(CodingQuery::Jobs { after });
            let is_ready = may_plan
                && moving::refusal_of(view, &request)?.is_none()
                && ShardMachine::feature_level(view)? >= LEVEL_ERASURE;
            is_ready.then(|| plan.page(view, after)).transpose()
        };
        let Some((page, ages)) = reads::local(&self.replica, ask).await? else {
            return Ok(ShardReply::CodingJobs(CodingJobs {
                is_waiting: true,
                ..CodingJobs::default()
            }));
        };
        if !ages.is_empty() {
            self.front
                .shard
                .propose(Arc::clone(&self.replica), ages)
                .await?;
        }
        Ok(ShardReply::CodingJobs(page))
    }
}
