//! The placements of companions, which hold the fragments of coded blobs.
//!
//! Invariants: a stripe goes only to members that are spread as the policy promises; a client never
//! waits for a member that is known to be down.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerId, Knob, event};
use hedgerow_protocol::{
    BUCKET_ADDRESS_BYTES, CodingQuery, DiskState, Liveness, Placement, PlacementRule, ShardReply,
    ShardRequest,
};

use super::Placer;
use super::domains::domains_of;
use crate::container::Container;
use crate::timeouts::PLACE_TIMEOUT;

/// A bucket's write of this size is coded as it arrives. Smaller ones are packed when they are cold.
const CODED_WRITE_BYTES: u64 = 256 << 10;

impl Placer {
    /// The placement of `companion` as it is known, if a stripe can go to it.
    pub(crate) fn usable_companion(
        &self,
        container: &Container,
        companion: ContainerId,
    ) -> Option<Placement> {
        let (placement, scheme) = (container.placement_of(companion)?, companion.scheme()?);
        let view = self.groups.directory().view();
        let up = placement
            .writable()
            .filter(|it| view.store_liveness(it.store) == Liveness::Up);
        let nodes = Vec::from_iter(up.map(|member| member.node));
        // A deleted disk's rule no longer counts. The shard places and checks its companions by the
        // rules of its clones.
        let is_deleted = self.lease.record().state == DiskState::Deleting;
        let rule = match is_deleted && !active(Mutant::DeletedRuleBlocksCoding) {
            true => PlacementRule::Agnostic,
            false => self.lease.policy().placement,
        };
        let domains = domains_of(&view, rule, &nodes);
        let most = domains
            .iter()
            .map(|one| domains.iter().filter(|it| *it == one).count())
            .max()?;
        let is_spread = most <= scheme.parity().into() || most == nodes.len();
        (nodes.len() == usize::from(scheme.width()) && is_spread).then_some(placement)
    }

    /// Asks the shard for the placement of `companion`; `None` unless a stripe can go to it. For one that
    /// `takes_new_data` the shard checks the policy, and places it if need be.
    pub(crate) async fn place_companion(
        &self,
        (container, companion): (&Container, ContainerId),
        takes_new_data: bool,
    ) -> Option<Placement> {
        let request = match takes_new_data {
            true => ShardRequest::EnsurePlaced {
                container: companion,
                generation: self.lease.generation(),
                policy: self.lease.policy(),
            },
            false => ShardRequest::Coding(CodingQuery::Placement(companion)),
        };
        match self
            .groups
            .shard(self.lease.group_of(container)?, request, PLACE_TIMEOUT)
            .await
            .ok()?
        {
            ShardReply::Placed { placement } => {
                self.know_members(&placement).await;
                container.learn(companion, placement);
            }
            ShardReply::Refused(refusal) => {
                event!(self.env, Debug, "proxy", "{companion}: {refusal}");
                self.lease.follow(&refusal).await;
                return None;
            }
            _ => return None,
        }
        self.usable_companion(container, companion)
    }

    /// The companion in which a client's write of `bytes` is to be coded as it arrives.
    pub(crate) fn ingest_target(&self, container: &Container, bytes: u64) -> Option<ContainerId> {
        let is_large = bytes >= Knob::CodedWriteBytes.of(CODED_WRITE_BYTES);
        (is_large && self.lease.record().size_bytes == BUCKET_ADDRESS_BYTES).then_some(())?;
        let (companion, now) = (container.id.companion(self.lease.scheme()?), self.env.now());
        container
            .with(|state| state.ingest.is_due(now))
            .then_some(companion)
    }

    /// The placement for such a write. After a failure, or while a member is in maintenance, the shard is asked
    /// again.
    pub(crate) async fn ingest_placement(
        &self,
        container: &Container,
        companion: ContainerId,
    ) -> Option<Placement> {
        let is_trusted = container.with(|state| !state.ingest.has_failed());
        let has_maintenance = |placement: &Placement| {
            let state = self.groups.directory().view().state;
            let mut nodes = placement.writable().filter_map(|it| state.node(it.node));
            nodes.any(|status| status.maintenance.is_some())
        };
        let placement = match self.usable_companion(container, companion) {
            Some(known) if is_trusted && !has_maintenance(&known) => Some(known),
            _ => self.place_companion((container, companion), true).await,
        };
        if placement.is_none() {
            container.with(|state| state.ingest.note(self.env.now(), false));
        }
        placement
    }
}
