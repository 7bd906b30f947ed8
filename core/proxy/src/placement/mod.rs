//! [`Placer`]: asks shards where a container's blobs go.
//!
//! Does not: choose members (the shard does), or retry.

mod companion;
mod domains;

use std::collections::BTreeSet;
use std::sync::Arc;

use hedgerow_env::{Env, StoreId, event};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{Placement, ShardReply, ShardRequest};

pub(crate) use self::domains::domains_of;
use crate::container::Container;
use crate::error::IoError;
use crate::lease::DiskLease;
use crate::timeouts::PLACE_TIMEOUT;
use crate::transport::Transport;

/// Gets the placements of one attachment's containers.
pub(crate) struct Placer {
    env: Env,
    groups: GroupClient,
    lease: Arc<DiskLease>,
}

impl Placer {
    pub(crate) fn new(transport: &Transport, lease: &Arc<DiskLease>) -> Self {
        Self {
            env: transport.env().clone(),
            groups: transport.groups().clone(),
            lease: Arc::clone(lease),
        }
    }

    /// The placement of the container; made when there is none. None: not now.
    pub(crate) async fn ensure_placed(
        &self,
        container: &Container,
    ) -> Result<Option<Placement>, IoError> {
        if let Some(placement) = container.placement() {
            return Ok(Some(placement));
        }
        let Some(group) = self.lease.group_of(container) else {
            self.lease.refresh_directory().await;
            return Ok(None);
        };
        let request = ShardRequest::EnsurePlaced {
            container: container.id,
            generation: self.lease.generation(),
            policy: self.lease.policy(),
        };
        match self.groups.shard(group, request, PLACE_TIMEOUT).await {
            Ok(ShardReply::Placed { placement }) => {
                container.learn(container.id, placement.clone());
                self.know_members(&placement).await;
                Ok(Some(placement))
            }
            Ok(ShardReply::Refused(refusal)) => {
                self.lease.refused(&refusal)?;
                self.lease.follow(&refusal).await;
                if container.tell_waiting(refusal.to_string()) {
                    event!(self.env, Warn, "proxy", "{}: {refusal}", container.id);
                }
                Ok(None)
            }
            Ok(_) | Err(_) => Ok(None),
        }
    }

    /// Learns the addresses of members that the topology at hand does not have.
    pub(crate) async fn know_members(&self, placement: &Placement) {
        let directory = self.groups.directory();
        if placement
            .members
            .iter()
            .any(|member| directory.address_of(member.node).is_none())
        {
            self.lease.refresh_directory().await;
        }
    }

    /// Asks the shard to replace the members that have not `acknowledged` a blob.
    pub(crate) async fn substitute(
        &self,
        container: &Container,
        placement: &Placement,
        acknowledged: &BTreeSet<StoreId>,
    ) {
        let Some(group) = self.lease.group_of(container) else {
            return;
        };
        let unavailable: Vec<StoreId> = placement
            .writable()
            .map(|member| member.store)
            .filter(|store| !acknowledged.contains(store))
            .collect();
        let request = ShardRequest::Substitute {
            container: container.id,
            generation: self.lease.generation(),
            policy: self.lease.policy(),
            epoch: placement.epoch,
            unavailable,
        };
        if let Ok(ShardReply::Placed { placement }) =
            self.groups.shard(group, request, PLACE_TIMEOUT).await
        {
            container.learn(container.id, placement.clone());
            self.know_members(&placement).await;
        }
    }
}
