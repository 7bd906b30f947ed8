//! Followers whose entries the leader has purged.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hedgerow_env::{BoxFuture, Instant, Knob};
use hedgerow_net::{Caller, Message, Refusal, RefusalCode, Service, ServiceId};
use hedgerow_protocol::{SERVICE_RAFT, decode};

use super::world::Cluster;
use crate::raft::serve::RaftService;
use crate::raft_types::{RaftMessage, RaftRequest};

/// Serves Raft behind a link that takes a second for each chunk of a snapshot, and may drop one.
struct SlowLink {
    service: RaftService,
    lost_chunk: Option<u64>,
    chunks: AtomicU64,
    first_chunks: AtomicU64,
}

impl Service for SlowLink {
    fn call(
        &self,
        caller: Caller,
        request: Message,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        let asked = decode::<RaftMessage>(&request.head).unwrap().request;
        let answering = self.service.call(caller, request, deadline);
        let RaftRequest::SnapshotChunk { after, .. } = asked else {
            return answering;
        };
        (self.first_chunks).fetch_add(after.is_none().into(), Ordering::SeqCst);
        let is_lost = Some(self.chunks.fetch_add(1, Ordering::SeqCst)) == self.lost_chunk;
        Box::pin(async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            match is_lost {
                true => Err(Refusal::new(RefusalCode::Overloaded, "lost")),
                false => answering.await,
            }
        })
    }
}

/// A follower returns after `missed` entries to a group of 400 rows that writes on. Returns the snapshots that
/// it was sent until it had caught up.
async fn snapshots_for(missed: u32, lost_chunk: Option<u64>) -> u64 {
    Knob::RaftChunkBytes.set(Some(2048));
    let (mut cluster, mut model) = (Cluster::of_three(23).await, BTreeMap::new());
    let mut count = 0;
    let mut write = async |cluster: &Cluster, entries| {
        for _ in 0..entries {
            let (key, value) = (format!("key{:03}", count % 400), format!("{count:032}"));
            cluster.write(&key, &value).await;
            model.insert(key, value);
            count += 1;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    write(&cluster, 400).await;
    let leader = cluster.leader().await;
    let late = (leader + 1) % 3;
    cluster.nodes[late].power_cut().await;
    write(&cluster, missed).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    cluster.nodes[late].start().await;
    let node = &cluster.nodes[late];
    let link = Arc::new(SlowLink {
        service: RaftService(Arc::downgrade(&node.host().state)),
        lost_chunk,
        chunks: AtomicU64::new(0),
        first_chunks: AtomicU64::new(0),
    });
    node.rpc().serve(ServiceId(SERVICE_RAFT), link.clone());
    write(&cluster, 900).await;
    let [ahead, behind] = [leader, late].map(|at| cluster.nodes[at].replica().applied_index());
    assert!(behind + 30 > ahead, "it is at {behind} of {ahead}");
    cluster.converge(&model).await;
    link.first_chunks.load(Ordering::SeqCst)
}

#[tokio::test(start_paused = true)]
async fn a_follower_catches_up_although_its_snapshot_outlasts_the_log() {
    assert_eq!(snapshots_for(200, None).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_large_snapshot_goes_on_where_it_broke() {
    Knob::LargeStateRows.set(Some(100));
    assert_eq!(snapshots_for(900, Some(3)).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_follower_of_a_large_state_that_was_briefly_away_gets_only_entries() {
    Knob::LargeStateRows.set(Some(100));
    assert_eq!(snapshots_for(150, None).await, 0);
}
