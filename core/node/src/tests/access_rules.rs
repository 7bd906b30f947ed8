//! How a node enforces a disk's masking, dedicated proxies and QoS limits.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{join, join_all};
use hedgerow_env::{NodeId, TenantId};
use hedgerow_ports::{BlockCatalog as _, BlockDevice, BlockError, OpenError, OperationTag};
use hedgerow_protocol::DiskChap;
use hedgerow_proxy::VolumeCatalog;

use super::stage::{NODE, Stage, State, demo};

const HOST: &str = "10.0.0.7";

async fn serving() -> (Stage, VolumeCatalog) {
    let stage = Stage::set().await;
    stage.list(&[demo()]);
    let catalog = stage.volumes().catalog(|_| true);
    (stage, catalog)
}

/// Two sessions on an attached disk that has just been limited to 10 IOPS.
async fn limited() -> (Stage, [Arc<dyn BlockDevice>; 2]) {
    let (stage, catalog) = serving().await;
    let first = catalog.open("demo", HOST).await.unwrap().device;
    first.read(0, 4096).await.unwrap();
    stage.with(|state| state.rules.qos.iops = Some(10));
    let second = catalog.open("demo", HOST).await.unwrap().device;
    (stage, [first, second])
}

/// Queues `count` reads in the background.
async fn queue_reads(stage: &Stage, device: &dyn BlockDevice, count: usize) {
    let reads = join_all((0..count).map(|_| device.read(0, 4096)));
    stage.env.spawn("reads", reads.map(drop));
    stage.env.sleep(Duration::from_millis(1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_rule_that_excludes_a_client_ends_its_session_and_hides_the_disk() {
    let changes: [fn(&mut State); 6] = [
        |state| state.rules.ip_ranges = vec!["10.0.1.0/24".parse().unwrap()],
        |state| state.rules.initiators = vec!["iqn.x:host".into()],
        |state| {
            let (user, secret) = ("alice".into(), "a-long-secret".into());
            state.rules.chap = Some(DiskChap { user, secret });
        },
        |state| state.rules.extensions.set(99, vec![1]),
        |state| state.proxies.0 = vec![(demo().tenant, vec![NodeId(2)])],
        |state| state.proxies.0 = vec![(TenantId(9), vec![NODE])],
    ];
    for change in changes {
        let (stage, catalog) = serving().await;
        let mut session = catalog.open("demo", HOST).await.unwrap();
        stage.with(|state| state.rules.ip_ranges = vec!["10.0.0.0/24".parse().unwrap()]);
        assert_eq!(catalog.list_for(HOST).await.unwrap().len(), 1);
        assert_eq!(catalog.list_for("no address").await, Ok(Vec::new()));
        assert!((&mut session.withdrawn).now_or_never().is_none());

        stage.with(change);
        let ended = stage.env.timeout(Duration::from_secs(2), session.withdrawn);
        assert!(ended.await.is_ok());
        assert_eq!(catalog.list_for(HOST).await, Ok(Vec::new()));
        assert_eq!(
            catalog.open("demo", HOST).await.err(),
            Some(OpenError::NotFound)
        );

        // Without the root, too, it cannot be told from a disk that does not exist.
        stage.with(|state| state.listed = None);
        for name in ["demo", "none"] {
            assert_eq!(
                catalog.open(name, HOST).await.err(),
                Some(OpenError::Unavailable)
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_may_no_longer_serve_a_disk_drops_its_url_and_releases_it() {
    let (stage, catalog) = serving().await;
    stage.with(|state| state.proxies.0 = vec![(demo().tenant, vec![NODE])]);
    let session = catalog.open("demo", HOST).await.unwrap();
    session.device.read(0, 4096).await.unwrap();
    assert_eq!(catalog.records_without_login().len(), 1);
    stage.with(|state| state.proxies.0[0].1 = vec![NodeId(2)]);
    session.withdrawn.await;
    drop(session.device);
    assert!(catalog.records().is_empty() && catalog.find("demo").is_none());
    stage.env.sleep(Duration::from_secs(5)).await;
    assert!(stage.with(|state| state.holder.is_none()));
}

#[tokio::test(start_paused = true)]
async fn sessions_share_one_limit_and_a_long_queue_is_served_in_order_without_errors() {
    let (stage, devices) = limited().await;
    let (env, start) = (&stage.env, stage.env.now());
    let request = |number: u64| {
        let device = &devices[usize::from(number.is_multiple_of(2))];
        let done = match number % 3 {
            0 => device.write_zeroes(0, 4096, true, OperationTag(number)),
            _ => device.read(0, 4096).map(|read| read.map(drop)).boxed(),
        };
        // Each in a task of its own, as under a gateway.
        let ((answer, result), clock) = (tokio::sync::oneshot::channel(), env.clone());
        env.spawn("request", async move {
            done.await.unwrap();
            answer
                .send(clock.now().since(start).as_millis() / 100)
                .unwrap();
        });
        result.map(Result::unwrap)
    };
    // A minute: longer than every time-out of the proxy, and than its lease.
    let ends = join_all((0..602).map(request)).await;
    assert!(ends.is_sorted());
    assert_eq!(ends.last(), Some(&600));
    assert_eq!(stage.with(|state| state.grants), 1);
}

#[tokio::test(start_paused = true)]
async fn lifting_the_limit_frees_the_queue() {
    let (stage, [device, other]) = limited().await;
    queue_reads(&stage, &*device, 500).await;
    assert!(device.is_throttled() && !other.is_throttled() && other.is_rate_limited());
    stage.with(|state| state.rules.qos.iops = None);
    stage.env.sleep(Duration::from_secs(2)).await;
    assert!(!device.is_throttled() && !device.is_rate_limited());
}

#[tokio::test(start_paused = true)]
async fn a_queued_write_is_cancelled_at_once() {
    let (stage, [device, _other]) = limited().await;
    queue_reads(&stage, &*device, 500).await;
    let (start, tag) = (stage.env.now(), OperationTag(1));
    let cancel = async {
        stage.second().await;
        device.cancel(tag).await;
    };
    let (written, ()) = join(device.write_zeroes(0, 4096, true, tag), cancel).await;
    assert_eq!(written, Err(BlockError::Cancelled));
    assert!(stage.env.now().since(start) < Duration::from_secs(2));
    assert_eq!(stage.with(|state| state.commits), 0);
}

#[tokio::test(start_paused = true)]
async fn a_queued_write_outlives_its_attachment_unless_another_node_had_the_disk() {
    for (foreign_grants, expected) in [(0, Ok(())), (4, Err(BlockError::OutcomeUnknown))] {
        let (stage, [device, _other]) = limited().await;
        queue_reads(&stage, &*device, 50).await;
        let fence = async {
            stage.second().await;
            stage.with(|state| {
                state.grants += foreign_grants;
                state.raise_floor();
            });
            stage.proxy.attachment_of(demo().disk).unwrap().lose("test");
        };
        let write = device.write_zeroes(0, 4096, true, OperationTag(1));
        assert_eq!(join(write, fence).await.0, expected);
        assert_eq!(
            stage.with(|state| state.commits),
            u32::from(expected.is_ok())
        );
    }
}
