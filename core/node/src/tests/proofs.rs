//! A connection writes under an attachment only with a proof, and a node that is cut off lets it go.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use hedgerow_env::{BoxFuture, Instant, PeerProbe, PeerState};
use hedgerow_ports::{BlockCatalog as _, BlockDevice, BlockError, OpenError, OperationTag};
use hedgerow_protocol::RootCommand;

use super::cluster::{A_WHILE, Cluster, Machine};
use super::holders::{disk_of, new_disk, open, snapshot};
use super::record;
use super::stage::{Stage, demo};

type Device = Arc<dyn BlockDevice>;

/// A live machine, whose client program may have closed its socket, and answers no pings.
#[derive(Default)]
struct Host {
    has_closed: bool,
    /// When it last proved itself.
    answered: Mutex<Option<Instant>>,
}

impl PeerProbe for Host {
    fn state(&self) -> PeerState {
        PeerState::Alive
    }

    fn has_closed(&self) -> bool {
        self.has_closed
    }

    fn echo(&self, since: Instant) -> Option<BoxFuture<'static, ()>> {
        let is_stale = *self.answered.lock().unwrap() < Some(since);
        is_stale.then(|| std::future::pending().boxed())
    }
}

/// Three nodes with the ordinary disk `vm`.
async fn cluster() -> (Cluster, [Machine; 3], hedgerow_protocol::DiskRecord) {
    let mut cluster = Cluster::empty();
    cluster.has_portals = true;
    let (cluster, machines) = cluster.with_three().await;
    let create = RootCommand::CreateDiskWithOptions(new_disk("vm", 1));
    let disk = disk_of(&machines[0], create).await;
    (cluster, machines, disk)
}

async fn connect(at: &Machine) -> Device {
    open(&at.node.volumes().unwrap(), "vm").await
}

async fn write(device: &Device, byte: u8) -> Result<(), BlockError> {
    let data = vec![byte; 4096].into();
    device.write(0, data, OperationTag(1)).await
}

async fn read(device: &Device) -> u8 {
    device.read(0, 4096).await.unwrap()[0]
}

#[tokio::test(start_paused = true)]
async fn a_connection_never_writes_after_another_node_has_written() {
    let (cluster, [one, two, _three], _) = cluster().await;
    let (writer, idle) = (connect(&one).await, connect(&one).await);
    write(&writer, 1).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    write(&connect(&two).await, 2).await.unwrap();
    for old in [&writer, &idle, &writer] {
        assert_eq!(write(old, 3).await, Err(BlockError::OutcomeUnknown));
    }
    assert_eq!(read(&idle).await, 2, "reads need no proof");
    write(&connect(&one).await, 4).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_connection_outlives_readers_and_snapshots_at_another_node() {
    let (cluster, [one, two, _three], disk) = cluster().await;
    let guest = connect(&one).await;
    write(&guest, 1).await.unwrap();
    for round in 1..=2 {
        cluster.env.sleep(A_WHILE).await;
        let reader = connect(&two).await;
        assert_eq!(read(&reader).await, round);
        for nonce in 0..5 {
            snapshot(&two, &disk, u64::from(round) * 10 + nonce).await;
        }
        // The first reader has released the disk by the next write, and the second has to yield it.
        if round == 1 {
            drop(reader);
            cluster.env.sleep(A_WHILE).await;
        }
        write(&guest, round + 1).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_holder_at_the_open_does_not_count_unless_the_client_has_closed_its_socket() {
    let (cluster, [one, two, _three], _) = cluster().await;
    let source = connect(&one).await;
    write(&source, 1).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    let killed = Arc::new(Host {
        has_closed: true,
        ..Host::default()
    });
    let killed = connect(&two).await.for_host(killed).unwrap();
    let destination = connect(&two).await;
    write(&source, 2).await.unwrap();
    assert_eq!(write(&killed, 3).await, Err(BlockError::OutcomeUnknown));
    assert_eq!(read(&destination).await, 2);
    write(&destination, 4).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_write_at_a_port_is_refused_as_busy_until_its_initiator_answers() {
    let stage = Stage::set().await;
    stage.list(&[demo()]);
    let catalog = stage.volumes().catalog(|_| true);
    catalog.refresh(None).await.unwrap();
    let host = Arc::new(Host::default());
    let device = catalog.find("demo").unwrap().device;
    let device = device.for_host(host.clone()).unwrap();
    let write = || device.write_zeroes(0, 4096, true, OperationTag(1));
    device.read(0, 4096).await.unwrap();
    assert_eq!(write().await, Err(BlockError::Busy));
    assert_eq!(stage.with(|state| state.commits), 0);
    *host.answered.lock().unwrap() = Some(stage.env.now());
    write().await.unwrap();
    stage.second().await;
    let _successor = catalog.open("demo", "successor").await.unwrap();
    assert_eq!(write().await, Err(BlockError::Busy));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_cut_off_ends_waiting_sessions_and_refuses_only_their_disk() {
    let stage = Stage::set().await;
    let disks = [demo(), record(2, "other")];
    stage.list(&disks);
    let catalog = stage.volumes().catalog(|_| true);
    let mut idle = catalog.open("demo", "idle").await.unwrap();
    let nbd = catalog.open("demo", "nbd").await.unwrap();
    let port = catalog.find("demo").unwrap();
    let log_in = || catalog.admit_to_port("demo", port.identity, "iscsi");
    let iscsi = log_in().unwrap();

    stage.with(|state| state.listed = None);
    let began = stage.env.now();
    let _waiting = [&nbd.device, &port.device].map(|device| device.read(0, 4096));
    let ends = [iscsi.withdrawn, nbd.withdrawn].map(async |withdrawn| {
        stage.env.timeout(A_WHILE * 4, withdrawn).await.unwrap();
        stage.env.now().since(began).as_secs()
    });
    let idling = stage
        .env
        .timeout(Duration::from_secs(100), &mut idle.withdrawn);
    let ends = futures_util::future::join_all(ends);
    let (ends, idling) = futures_util::future::join(ends, idling).await;
    assert!(
        (20..30).contains(&ends[0]) && (50..60).contains(&ends[1]),
        "{ends:?}"
    );
    assert!(idling.is_err(), "an idle connection stays");
    assert_eq!(log_in().err(), Some(OpenError::Unavailable));
    let refused = catalog.open("demo", "nbd").await;
    assert_eq!(refused.err(), Some(OpenError::Unavailable));
    catalog.open("other", "nbd").await.unwrap();

    stage.list(&disks);
    stage.env.sleep(A_WHILE).await;
    log_in().unwrap();
}
