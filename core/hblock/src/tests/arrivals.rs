//! Blobs that share a request, or are damaged on their way.

use bytes::Bytes;
use hedgerow_env::{Generation, PlacementEpoch, StoreId};
use hedgerow_protocol::{HBlockRefusal, HBlockReply, HBlockRequest};

use super::driver::written;
use crate::testing::{Cluster, blob, name, refusal};

#[tokio::test(start_paused = true)]
async fn a_forward_that_arrives_damaged_fails_no_write_and_is_sent_again() {
    let cluster = Cluster::start(3).await;
    cluster.network.garbled.lock().unwrap().insert(StoreId(3));
    assert_eq!(
        written(cluster.write(blob(1, 1), 1, Vec::new()).await),
        [1, 2]
    );
    cluster.sleep(100).await;
    assert_eq!(cluster.store(3).held(), [name(1)]);
}

#[tokio::test(start_paused = true)]
async fn each_blob_of_a_shared_request_is_judged_by_itself() {
    let cluster = Cluster::start(1).await;
    let (mut blobs, mut payload) = (Vec::new(), Vec::new());
    for (sequence, generation) in [(1, 2), (2, 1), (3, 2), (4, 2)] {
        let (header, bytes) = blob(sequence, 1);
        let one =
            hedgerow_protocol::BlobToStore::new(header, Generation(generation), PlacementEpoch(1));
        blobs.push(one);
        payload.extend_from_slice(&bytes);
    }
    payload[2 * 512] ^= 1;
    let (store, payload) = (StoreId(1), Bytes::from(payload));
    let request = HBlockRequest::StoreMany { store, blobs };
    let short = cluster
        .ask_with(1, request.clone(), payload.slice(1..))
        .await;
    assert!(matches!(refusal(short.0), HBlockRefusal::Malformed { .. }));
    let (reply, _) = cluster.ask_with(1, request, payload).await;
    let HBlockReply::StoredMany(answers) = reply else {
        panic!("{reply:?}")
    };
    use HBlockRefusal::{Malformed, StaleGeneration};
    assert!(
        matches!(
            answers[..],
            [
                Ok(()),
                Err(StaleGeneration { .. }),
                Err(Malformed { .. }),
                Ok(())
            ]
        ),
        "{answers:?}"
    );
    assert_eq!(cluster.store(1).held(), [name(1), name(4)]);
}
