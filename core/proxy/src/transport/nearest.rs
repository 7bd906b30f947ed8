//! The order in which a proxy asks the members of a placement: the nearest healthy one first.
//!
//! Invariant: every member stays in the order. The view of the cluster may be stale, so it decides
//! only who is asked first.
//! Does not: ask anybody, or decide when to ask the next (`hedge` does, for reads).

use std::collections::BTreeSet;

use hedgerow_env::{NodeId, Sequence, StoreId};
use hedgerow_net::{GroupClient, Rpc};
use hedgerow_protocol::{ClusterView, Liveness, MemberState, Placement, PlacementMember};

/// How far a member is from the proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Distance {
    SameNode,
    SameRack,
    SameSite,
    OtherSite,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    Good,
    Suspect,
    Down,
    Failed,
}

/// The members of placements as one proxy sees them.
pub(crate) struct Nearest<L> {
    pub(crate) view: ClusterView,
    /// The proxy's node.
    pub(crate) own: NodeId,
    /// A node's round-trip time, coarse enough that similar nodes are equal.
    pub(crate) latency_class: L,
}

impl<L: Fn(NodeId) -> u32> Nearest<L> {
    /// The members to read a blob from. Those in `missing` lacked it when it was last looked up.
    ///
    /// A member in the proxy's own site comes before a holder in another site even if it is in
    /// `missing`: it has usually caught up, and asking it is cheap beside a remote read.
    pub(crate) fn readers(
        &self,
        placement: &Placement,
        missing: &BTreeSet<StoreId>,
    ) -> Vec<PlacementMember> {
        let mut members = placement.members.clone();
        members.sort_by_cached_key(|member| {
            let distance = self.distance(member);
            (
                self.health(member),
                distance == Distance::OtherSite,
                missing.contains(&member.store),
                distance,
                (self.latency_class)(member.node),
                member.state == MemberState::Resting,
                member.store,
            )
        });
        members
    }

    /// The writable members that may coordinate a write. Equals take turns.
    pub(crate) fn coordinators(
        &self,
        placement: &Placement,
        turn: Sequence,
    ) -> Vec<PlacementMember> {
        let mut members: Vec<PlacementMember> = placement.writable().copied().collect();
        members.sort_by_cached_key(|member| {
            (
                self.health(member),
                self.distance(member),
                (self.latency_class)(member.node),
                member.store.0 ^ turn.0.rotate_left(40),
            )
        });
        members
    }

    /// Whether `second` may get a read for which `first` is a little late: it is healthy, and the read
    /// does not leave the proxy's site for it.
    pub(crate) fn is_stand_in(&self, first: &PlacementMember, second: &PlacementMember) -> bool {
        let is_remote = |member| self.distance(member) == Distance::OtherSite;
        self.health(second) == Health::Good && (is_remote(first) || !is_remote(second))
    }

    /// Whether the proxy's own site has a healthy member.
    pub(crate) fn has_local_member(&self, placement: &Placement) -> bool {
        let mut members = placement.members.iter();
        members.any(|member| self.is_healthy(member) && self.is_in_site(member))
    }

    pub(crate) fn is_healthy(&self, member: &PlacementMember) -> bool {
        self.health(member) == Health::Good
    }

    pub(crate) fn is_in_site(&self, member: &PlacementMember) -> bool {
        self.distance(member) < Distance::OtherSite
    }

    fn distance(&self, member: &PlacementMember) -> Distance {
        if member.node == self.own {
            return Distance::SameNode;
        }
        let location = |node| self.view.record(node).map(|record| &record.location);
        match (location(self.own), location(member.node)) {
            (Some(own), Some(other)) if own == other => Distance::SameRack,
            (Some(own), Some(other)) if own.data_centre == other.data_centre => Distance::SameSite,
            _ => Distance::OtherSite,
        }
    }

    fn health(&self, member: &PlacementMember) -> Health {
        match self.view.store_liveness(member.store) {
            Liveness::Failed => Health::Failed,
            // This node runs, whatever the others made of its silence.
            Liveness::Down if member.node != self.own => Health::Down,
            _ if self.view.is_suspect(member.store) => Health::Suspect,
            _ => Health::Good,
        }
    }
}

/// Orders members by the present view of the cluster.
pub(crate) fn by_distance<'a>(
    rpc: &'a Rpc,
    groups: &GroupClient,
) -> Nearest<impl Fn(NodeId) -> u32 + use<'a>> {
    Nearest {
        view: groups.directory().view(),
        own: rpc.identity().node,
        // Powers of two of 128 microseconds.
        latency_class: |node| {
            let micros = rpc.latency(&node).map_or(0, |rtt| rtt.as_micros());
            u128::BITS - (micros / 128).leading_zeros()
        },
    }
}
