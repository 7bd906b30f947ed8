//! Writes that the proxy sends to each member.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use hedgerow_env::Tuning;

use super::batches::{BLOCK, Recorded, contents};
use super::*;
use crate::WriteRequest;

/// How stores answer, and what they were sent.
#[derive(Default)]
struct Script {
    delays_ms: BTreeMap<u64, u64>,
    refusals: BTreeMap<u64, HBlockRefusal>,
    /// The store and the number of blobs.
    requests: Vec<(u64, usize)>,
}

struct Members(Stores, Arc<Mutex<Script>>);

impl Service for Members {
    fn call(
        &self,
        caller: Caller,
        request: Message,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        let HBlockRequest::StoreMany { store, blobs } = decode(&request.head).unwrap() else {
            return self.0.call(caller, request, deadline);
        };
        let mut script = self.1.lock().unwrap();
        script.requests.push((store.0, blobs.len()));
        let answer = script.refusals.get(&store.0).cloned().map_or(Ok(()), Err);
        let delay = Duration::from_millis(*script.delays_ms.get(&store.0).unwrap_or(&1));
        Box::pin(async move {
            tokio::time::sleep(delay).await;
            let reply = HBlockReply::StoredMany(vec![answer; blobs.len()]);
            Ok(Message::new(encode(&reply), Bytes::new()))
        })
    }
}

/// Each of eight containers has the members 10, 20 and 30.
async fn three_members() -> (Recorded, Arc<Mutex<Script>>) {
    let (test, script) = (
        Recorded::set(Tuning::default()).await,
        Arc::<Mutex<Script>>::default(),
    );
    let members = Members(Stores(Arc::clone(&test.stage.other)), Arc::clone(&script));
    (test.stage.rpc).serve(ServiceId(SERVICE_HBLOCK), Arc::new(members));
    let (mut topology, mut placement) = (topology(), placement());
    let (store, stores) = (StoreId(30), &mut topology.nodes[0].stores);
    stores.push(StoreRecord {
        store,
        ..stores[1].clone()
    });
    (placement.members).push(PlacementMember {
        store,
        ..placement.members[0]
    });
    topology.index += 1;
    let directory = test.stage.proxy.groups().directory();
    directory.learn_topology(topology);
    for index in 0..8 {
        let container = test.disk.containers().get(ContainerIndex(index));
        container.with(|state| state.placements.insert(container.id, placement.clone()));
    }
    write_all(&test).await;
    test.disk.idle().await;
    test.seen(|seen| seen.entries.clear());
    script.lock().unwrap().requests.clear();
    (test, script)
}

/// Writes a block of each container at once.
async fn write_all(test: &Recorded) {
    let write = |index: u64| {
        let request = WriteRequest::write(index * 256 * BLOCK, contents(index));
        (test.stage.proxy).change_in_task(
            &test.disk,
            (request, crate::proxy::Redo::Always),
            OperationTag(index),
        )
    };
    assert!(join_all((0..8).map(write)).await.iter().all(Result::is_ok));
}

/// The milliseconds of a write, and the holders that its commit names.
async fn write_one(test: &Recorded) -> (u128, Vec<u64>) {
    let (written, took) = test.timed(test.write(1)).await;
    written.unwrap();
    test.disk.idle().await;
    let holders = test.commits().pop().unwrap().acknowledged;
    (took, holders.iter().map(|store| store.0).collect())
}

#[tokio::test(start_paused = true)]
async fn writes_to_many_containers_share_requests_and_a_log_entry() {
    let (test, script) = three_members().await;
    assert_eq!(test.timed(write_all(&test)).await.1, 1);
    assert_eq!(test.commits().len(), 8);
    assert_eq!(script.lock().unwrap().requests, [(10, 8), (20, 8), (30, 8)]);
    assert_eq!(test.seen(|seen| seen.entries.len()), 1);
}

#[tokio::test(start_paused = true)]
async fn a_late_member_holds_a_write_back_only_briefly_and_counts_only_if_it_has_the_blob() {
    let (test, script) = three_members().await;
    script.lock().unwrap().delays_ms.insert(30, 2);
    assert_eq!(write_one(&test).await, (2, vec![10, 20, 30]));
    (script.lock().unwrap().refusals).insert(30, HBlockRefusal::NoSuchStore);
    assert_eq!(write_one(&test).await, (2, vec![10, 20]));
    *script.lock().unwrap() = Script::default();
    script.lock().unwrap().delays_ms.insert(30, 5_000);
    assert_eq!(write_one(&test).await, (3, vec![10, 20]));
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_a_coordinator_is_asked() {
    let (test, script) = three_members().await;
    let refusals = [20, 30].map(|store| (store, HBlockRefusal::NoSuchStore));
    script.lock().unwrap().refusals.extend(refusals);
    assert_eq!(write_one(&test).await.1, [10, 20, 30]);
    assert_eq!(
        test.stage.other.with(|state| state.asked.clone()),
        ["write"]
    );
}
