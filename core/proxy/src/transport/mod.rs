//! [`Transport`]: how a proxy reaches shards and stores. All its disks share the queues.
//!
//! Does not: retry, or know what a reply means for an attachment.

mod ack_tracker;
mod blame;
mod commit;
mod gather;
mod nearest;
mod store_queues;

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{Env, Generation, GroupId, NodeId, PlacementEpoch, Sequence, StoreId};
use hedgerow_net::{CallOptions, GroupClient, GroupError, Message, Peer, Rpc, ServiceId};
use hedgerow_protocol::{
    BlobToStore, HBlockReply, Placement, PlacementMember, SERVICE_HBLOCK, ShardCommand,
    ShardOutcome, WriteTarget, decode,
};
use tokio::sync::oneshot;

pub(crate) use self::ack_tracker::{AckOutcome, AckTracker, Shortfall};
use self::commit::Committers;

pub(crate) use self::gather::gather;

pub(crate) use self::nearest::{Nearest, by_distance};
pub(crate) use self::store_queues::Answer;
use self::store_queues::StoreQueues;
use crate::blob::Frame;

/// The connections and queues of one proxy or compactor.
pub(crate) struct Transport {
    env: Env,
    rpc: Rpc,
    groups: GroupClient,
    committers: Committers,
    stores: Arc<StoreQueues>,
}

impl Transport {
    pub(crate) fn new(env: Env, rpc: Rpc, groups: GroupClient) -> Self {
        Self {
            stores: Arc::new(StoreQueues::new(env.clone(), rpc.clone(), groups.clone())),
            committers: Committers::new(env.clone(), groups.clone()),
            env,
            rpc,
            groups,
        }
    }

    pub(crate) fn env(&self) -> &Env {
        &self.env
    }

    pub(crate) fn rpc(&self) -> &Rpc {
        &self.rpc
    }

    pub(crate) fn groups(&self) -> &GroupClient {
        &self.groups
    }

    /// Proposes `command` to a shard, and awaits its outcome.
    pub(crate) fn propose(
        &self,
        group: GroupId,
        command: ShardCommand,
    ) -> impl Future<Output = Result<ShardOutcome, GroupError>> {
        self.committers.propose(group, command)
    }

    /// The same, but `command` may wait for others to share its log entry until `wanted` completes.
    pub(crate) fn propose_later(
        &self,
        group: GroupId,
        command: ShardCommand,
        wanted: impl Future<Output = ()>,
    ) -> impl Future<Output = Result<ShardOutcome, GroupError>> {
        self.committers.propose_later(group, command, wanted)
    }

    /// Sends `frame` to `store`, in one request with other small blobs for that store.
    pub(crate) fn send_blob(
        &self,
        store: StoreId,
        frame: &Frame,
        generation: Generation,
        epoch: PlacementEpoch,
    ) -> oneshot::Receiver<Answer> {
        // The store cuts a shared request at these lengths.
        assert_eq!(
            frame.header.payload_bytes(),
            frame.payload.len() as u64,
            "a header describes its payload"
        );
        let blob = BlobToStore::new(frame.header.clone(), generation, epoch);
        self.stores.send(store, blob, frame.payload.clone())
    }

    /// Orders members by the present view of the cluster.
    pub(crate) fn nearest(&self) -> Nearest<impl Fn(NodeId) -> u32> {
        by_distance(&self.rpc, &self.groups)
    }

    /// Every writable member, with its address.
    pub(crate) fn targets(&self, placement: &Placement) -> Vec<WriteTarget> {
        let directory = self.groups.directory();
        let target = |member: &PlacementMember| WriteTarget {
            member: *member,
            address: directory.address_of(member.node).unwrap_or_default(),
        };
        placement.writable().map(target).collect()
    }

    /// Writable members, the best coordinator first.
    pub(crate) fn members_to_ask(
        &self,
        placement: &Placement,
        turn: Sequence,
    ) -> Vec<(StoreId, Peer)> {
        let directory = self.groups.directory();
        let with_peer = |member: PlacementMember| {
            let address = directory.address_of(member.node)?;
            Some((member.store, Peer::new(address, member.node)))
        };
        let members = self.nearest().coordinators(placement, turn);
        members.into_iter().filter_map(with_peer).collect()
    }

    /// Sends one request to a store. `None`: no valid reply came within `limit`.
    pub(crate) async fn ask_hblock(
        &self,
        peer: &Peer,
        message: Message,
        limit: Duration,
    ) -> Option<HBlockReply> {
        let options = CallOptions::within(limit);
        let reply = self
            .rpc
            .call_with(peer, ServiceId(SERVICE_HBLOCK), message, options)
            .await;
        decode::<HBlockReply>(&reply.ok()?.head).ok()
    }
}
