//! Which node a request waited for, as far as the proxy can know. For diagnosis only.

use std::pin::Pin;
use std::time::Duration;

use hedgerow_env::{NodeId, StoreId};
use hedgerow_protocol::{HBlockRefusal, HBlockReply, IoStage, Placement};

use crate::container::Container;
use crate::disk::Attachment;
use crate::metrics::Trace;

impl Attachment {
    /// Awaits `future` as a wait for the leader of the shard of `container`.
    pub(crate) fn at_shard<F: Future>(
        &self,
        trace: &Trace,
        stage: IoStage,
        container: &Container,
        future: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        let leader = || {
            let leader = self.groups.directory().leader_of(self.group_of(container)?);
            leader.map(|leader| leader.node)
        };
        trace.during_at(stage, leader, future)
    }

    /// Whom a write waited for that took `waited` at `coordinator`. If half of that is the round
    /// trip to the coordinator, the other members are not to blame.
    pub(crate) fn slowest_member(
        &self,
        coordinator: NodeId,
        waited: Duration,
        placement: &Placement,
        reply: &HBlockReply,
    ) -> Option<NodeId> {
        let is_far = self
            .rpc
            .latency(&coordinator)
            .is_some_and(|round_trip| round_trip * 2 > waited);
        match is_far {
            true => Some(coordinator),
            false => straggler(placement, reply),
        }
    }
}

/// The member that a coordinator's `reply` waited for: the one that completed the quorum, or else
/// the first that did not acknowledge. `None` if the reply does not say.
fn straggler(placement: &Placement, reply: &HBlockReply) -> Option<NodeId> {
    let find = |is_it: &dyn Fn(&StoreId) -> bool| {
        let member = placement.writable().find(|member| is_it(&member.store));
        member.map(|member| member.node)
    };
    match reply {
        HBlockReply::Written { acknowledged } => find(&|store| acknowledged.last() == Some(store)),
        HBlockReply::Refused(
            HBlockRefusal::TooFew { acknowledged } | HBlockRefusal::NoRoom { acknowledged },
        ) => find(&|store| !acknowledged.contains(store)),
        _ => None,
    }
}
