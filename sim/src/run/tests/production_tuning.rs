//! [`Plan::use_production_tuning`] changes what the nodes do, not only what the plan says.

use futures_util::future::join_all;
use hedgerow_proxy::WriteRequest;

use super::*;

/// Writes in one burst.
const WRITES: u64 = 16;
/// The first bursts open the write log. The last one is measured.
const BURSTS: u64 = 4;

#[derive(Debug, PartialEq, Eq)]
struct Observed {
    /// The last burst was stored in fewer blobs than it had writes.
    batching: bool,
    /// Its blobs belong to the write log.
    logging: bool,
    /// The proxy sent a blob to a member itself, not through a coordinator.
    fan_out: bool,
}

/// Writes bursts to the first disk, and returns the number of blobs that the last burst added, and
/// whether those are a write log's.
async fn write_bursts(node: hedgerow_node::Node) -> (usize, bool) {
    let (proxy, store) = (node.proxy().unwrap(), &node.stores()[0]);
    let disk = proxy.attach(DISK).await.unwrap();
    let mut added = Vec::new();
    for burst in 0..BURSTS {
        let before = store.list(None, 1 << 10).await.unwrap();
        let write = |number: u64| {
            let request = WriteRequest::write(number * 4096, Bytes::from(vec![1; 4096]));
            proxy.change(&disk, request, OperationTag(number + 1))
        };
        let written = join_all((burst * WRITES..(burst + 1) * WRITES).map(write));
        assert!(written.await.iter().all(Result::is_ok));
        node.env().sleep(Duration::from_millis(100)).await;
        let after = store.list(None, 1 << 10).await.unwrap();
        added = Vec::from_iter(after.into_iter().filter(|name| !before.contains(name)));
    }
    (
        added.len(),
        added
            .iter()
            .any(|name| name.container.index == hedgerow_protocol::LOG_INDEX),
    )
}

fn observe(plan: Plan) -> Observed {
    let script = Script::from(plan);
    let mut config = config(&script);
    config.recording = Recording::All;
    config.describe = Some(crate::message_words::describe);
    let run = run_in_world(config, move |world| async move {
        let agents = Agents::new(&world, &script.plan, &Journal::new(&script));
        let cluster = Cluster::start(&world, &script.plan, agents);
        settle(&world, &cluster).await;
        let node = cluster.node(FIRST).unwrap();
        on_node(&world, &node, write_bursts(node.clone()))
            .await
            .unwrap()
    });
    let run = run.unwrap();
    let (blobs, logging) = run.value;
    assert!(blobs > 0, "the writes reached this node's store");
    let mut messages = run.trace.recorded.iter().map(|event| &event.text);
    Observed {
        batching: u64::try_from(blobs).unwrap() < WRITES,
        logging,
        fan_out: messages.any(|text| text.starts_with("hblock\tStoreMany")),
    }
}

#[test]
fn production_tuning_turns_on_batching_logging_and_fan_out() {
    let all = |is_on| Observed {
        batching: is_on,
        logging: is_on,
        fan_out: is_on,
    };
    let mut plan = small();
    plan.policy.replication_factor = 3;
    assert_eq!(observe(plan.clone()), all(false));
    plan.use_production_tuning();
    assert_eq!(observe(plan), all(true));
}
