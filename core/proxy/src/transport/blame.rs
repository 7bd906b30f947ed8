//! Which node a request waited for, as far as the proxy can know. For diagnosis only.

use std::time::Duration;

use hedgerow_env::{NodeId, StoreId};
use hedgerow_protocol::{HBlockRefusal, HBlockReply, Liveness, Placement};

use super::Transport;

impl Transport {
    /// Whom a write waited for that took `waited` at `coordinator`. If half of that is the round
    /// trip to the coordinator, the other members are not to blame.
    pub(crate) fn slowest_member(
        &self,
        coordinator: NodeId,
        waited: Duration,
        placement: &Placement,
        reply: &HBlockReply,
    ) -> Option<NodeId> {
        let round_trip = self.rpc.latency(&coordinator);
        if round_trip.is_some_and(|round_trip| round_trip * 2 > waited) {
            return Some(coordinator);
        }
        let is_up = |store| self.groups.directory().view().store_liveness(store) == Liveness::Up;
        straggler(placement, reply, is_up)
    }
}

/// The member that a coordinator's `reply` waited for: the one that completed the quorum, or else
/// one that did not acknowledge. Of those, one that is up is preferred: it may be the only sign
/// that it is slow. `None` if the reply does not say.
fn straggler(
    placement: &Placement,
    reply: &HBlockReply,
    is_up: impl Fn(StoreId) -> bool,
) -> Option<NodeId> {
    let mut members = placement.writable();
    let member = match reply {
        HBlockReply::Written { acknowledged } => {
            members.find(|member| acknowledged.last() == Some(&member.store))
        }
        HBlockReply::Refused(
            HBlockRefusal::TooFew { acknowledged } | HBlockRefusal::NoRoom { acknowledged },
        ) => members
            .filter(|member| !acknowledged.contains(&member.store))
            .min_by_key(|member| !is_up(member.store)),
        _ => None,
    };
    member.map(|member| member.node)
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{Generation, PlacementEpoch};
    use hedgerow_protocol::{Layout, MemberState, PlacementMember};

    use super::*;

    #[test]
    fn without_a_quorum_the_silent_member_that_is_up_is_named() {
        let member = |id| PlacementMember {
            store: StoreId(id),
            node: NodeId(id),
            state: MemberState::Active,
        };
        let placement = Placement {
            epoch: PlacementEpoch(1),
            generation: Generation(1),
            members: [1, 2, 3].map(member).into(),
            layout: Layout::Replicated { copies: 3 },
            write_quorum: 2,
        };
        let acknowledged = vec![StoreId(1)];
        let reply = HBlockReply::Refused(HBlockRefusal::TooFew { acknowledged });
        for (down, named) in [(2, 3), (3, 2)] {
            let found = straggler(&placement, &reply, |store| store != StoreId(down));
            assert_eq!(found, Some(NodeId(named)));
        }
    }
}
