//! What `why` says of a bucket's requests, which their gateway times as a whole.

use std::time::Duration;

use futures_util::future::join;
use hedgerow_namespace::{Bucket, Staging};
use hedgerow_protocol::{
    Attributes, IoKind, IoStage, OBJECT_PIECE_BYTES, ObjectRange, Precondition, RequestTrace,
    VersionChoice,
};
use serde_json::json;

use super::bucket_management::{form, put};
use super::cluster::{A_WHILE, Cluster, Machine};

/// Too short for an election.
const STALL: Duration = Duration::from_millis(600);

/// A cluster whose first node holds the bucket `photos`.
async fn with_photos() -> (Cluster, [Machine; 3]) {
    let (cluster, nodes) = Cluster::of_three_large().await;
    let (admin, new) = (nodes[0].admin(), form(json!({ "name": "photos" })));
    admin.create_bucket(new, None).await.unwrap();
    put(&nodes[0], "photos", "key").await;
    (cluster, nodes)
}

fn traced(
    store: &hedgerow_namespace::ObjectStore,
    trace: &RequestTrace,
) -> hedgerow_namespace::ObjectStore {
    let (trace, host) = (trace.clone(), None);
    store.within(&hedgerow_protocol::RequestScope {
        trace,
        host,
        notes: <_>::default(),
    })
}

/// Begins an upload as the gateway of `machine` does.
async fn begin(machine: &Machine) -> (RequestTrace, Bucket, Staging) {
    let store = machine.node.objects();
    let trace = store.service().trace(IoKind::Write);
    let bucket = traced(&store, &trace).bucket("photos").await.unwrap();
    let staging = bucket.stage(None).unwrap();
    (trace, bucket, staging)
}

async fn finish((trace, bucket, staging): (RequestTrace, Bucket, Staging)) {
    let (body, attributes) = (staging.finish().await.unwrap(), Attributes::default());
    trace.succeed(body.size());
    let stored = bucket.put("key", body, attributes, Precondition::default());
    stored.await.unwrap();
}

/// Runs `work` while no drive completes a sync for [`STALL`].
async fn stalled(cluster: &Cluster, nodes: &[Machine], work: impl Future<Output = ()>) {
    let hold = |path| {
        for node in nodes {
            node.disk.hold_syncs(path);
        }
    };
    hold(Some(""));
    let release = async {
        cluster.env.sleep(STALL).await;
        hold(None);
    };
    join(work, release).await;
}

/// The stage and the node that `why` names, and the outcome of the slowest request.
async fn cause(machine: &Machine) -> [String; 3] {
    let why = machine.admin().why("photos").await.unwrap();
    assert!(why.verdict.starts_with("The slowest"), "{}", why.verdict);
    let outcome = why.slowest[0].outcome.clone();
    [why.stage.unwrap(), why.node.unwrap(), outcome]
}

#[tokio::test(start_paused = true)]
async fn a_slow_client_is_named_with_its_gateway_while_it_sends_and_afterwards() {
    let (cluster, [n1, n2, _n3]) = with_photos().await;
    let upload = begin(&n2).await;
    let sending = upload.0.wait(IoStage::Client, None);
    cluster.env.sleep(STALL * 5).await;
    assert_eq!(cause(&n1).await, ["client", "n2", "running"]);
    drop(sending);
    finish(upload).await;
    assert_eq!(cause(&n1).await, ["client", "n2", "done"]);
    assert_eq!(n1.admin().why("photos").await.unwrap().requests, 1);
}

#[tokio::test(start_paused = true)]
async fn a_slow_holder_is_named_and_not_the_link_to_it() {
    let (cluster, nodes) = with_photos().await;
    let upload = begin(&nodes[1]).await;
    stalled(&cluster, &nodes, finish(upload)).await;
    assert_eq!(cause(&nodes[2]).await, ["holder", "n1", "done"]);
}

#[tokio::test(start_paused = true)]
async fn a_piece_that_bypasses_the_holder_is_charged_to_its_gateway() {
    let (cluster, nodes) = with_photos().await;
    let mut upload = begin(&nodes[1]).await;
    let data = vec![7; OBJECT_PIECE_BYTES * 3 / 2];
    upload.2.write(&data).await.unwrap();
    // The first piece has placed and fenced the container by then.
    cluster.env.sleep(STALL / 6).await;
    stalled(&cluster, &nodes, finish(upload)).await;
    assert_eq!(cause(&nodes[2]).await, ["store", "n2", "done"]);
}

#[tokio::test(start_paused = true)]
async fn the_limits_that_the_holder_enforces_are_named() {
    let (cluster, [n1, n2, _n3]) = with_photos().await;
    let admin = n1.admin();
    let seen = admin.show_disk("photos").await.unwrap();
    let limited = admin.change_disk(&seen, form(json!({ "qos": { "max_iops": 10 } })));
    limited.await.unwrap();
    cluster.env.sleep(STALL * 5).await;
    for _ in 0..30 {
        finish(begin(&n2).await).await;
    }
    assert_eq!(cause(&n1).await, ["throttle", "n1", "done"]);
}

#[tokio::test(start_paused = true)]
async fn a_download_that_fails_on_corrupt_data_is_not_blamed_on_the_holder() {
    let (cluster, nodes) = Cluster::of_three_large().await;
    let new = form(json!({ "name": "photos", "compression": false }));
    nodes[0].admin().create_bucket(new, None).await.unwrap();
    let mut upload = begin(&nodes[0]).await;
    upload.2.write(&vec![0xa5; 64 << 10]).await.unwrap();
    finish(upload).await;
    cluster.env.sleep(A_WHILE).await;
    for node in &nodes {
        node.corrupt_block_of(0xa5).await;
    }
    let store = nodes[1].node.objects();
    let trace = store.service().trace(IoKind::Read);
    let bucket = traced(&store, &trace).bucket("photos").await.unwrap();
    let opened = bucket.get("key", VersionChoice::Current, ObjectRange::All);
    if let Ok(mut download) = opened.await {
        download.next().await.unwrap_err();
    }
    drop((bucket, trace));
    let why = nodes[0].admin().why("photos").await.unwrap();
    assert_eq!(why.stage.as_deref(), Some("corruption"), "{why:#?}");
}
