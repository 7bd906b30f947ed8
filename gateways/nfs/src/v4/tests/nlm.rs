//! The locks of NFSv3, among each other and against those of NFSv4.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use hedgerow_env::{Env, StreamKind};
use hedgerow_namespace::files::{Export, FormerGateway};

use super::BOTH;
use super::gateways::Gateways;
use super::recovery::{hold, try_lock};
use crate::dispatch::SMALL_REPLY_BYTES;
use crate::record::Input;
use crate::rpc::{Call, Peer, Record, User, program};
use crate::v4::wire::Status;
use crate::xdr::{Decoder, Encoder};

const TEST: u32 = 1;
const LOCK: u32 = 2;
const CANCEL: u32 = 3;
const UNLOCK: u32 = 4;
const GRANTED: u32 = 0;
const DENIED: u32 = 1;
const NO_LOCKS: u32 = 2;
const BLOCKED: u32 = 3;
const GRACE: u32 = 4;

/// A process on the host 192.0.2.N, which mounts through one node.
#[derive(Clone)]
struct Process<'a> {
    nodes: &'a Gateways,
    node: usize,
    host: u8,
    file: Bytes,
    state: u32,
    is_blocking: bool,
}

impl<'a> Process<'a> {
    async fn new(nodes: &'a Gateways, node: usize, host: u8) -> Self {
        let mut client = nodes.mount(0, "creator").await;
        let (file, id) = client.create(&nodes.world.root, "file", BOTH).await;
        let closing = [super::client::put(&file), super::client::close(id)];
        client.check(&closing, Status::OK).await;
        Self::of(nodes, node, host, file)
    }

    fn of(nodes: &'a Gateways, node: usize, host: u8, file: Bytes) -> Self {
        Self {
            nodes,
            node,
            host,
            file,
            state: 3,
            is_blocking: false,
        }
    }

    fn other(&self, node: usize, host: u8) -> Self {
        Self::of(self.nodes, node, host, self.file.clone())
    }

    fn arguments(&self, procedure: u32, (offset, length): (u64, u64)) -> Bytes {
        let mut arguments = Encoder::new();
        arguments.opaque(b"cookie");
        if matches!(procedure, LOCK | CANCEL) {
            arguments.bool(self.is_blocking);
        }
        if procedure != UNLOCK {
            arguments.bool(true);
        }
        arguments
            .opaque(b"host")
            .opaque(&self.file)
            .opaque(b"7@host");
        arguments.u32(7).u64(offset).u64(length);
        if procedure == LOCK {
            arguments.bool(false).u32(self.state);
        }
        arguments.into_bytes()
    }

    /// The results after the cookie; `None` if the call is rejected.
    async fn send(&self, procedure: u32, arguments: Bytes) -> Option<Decoder> {
        let call = Call {
            xid: 1,
            program: program::NLM,
            version: 4,
            procedure,
            user: Some(User::default()),
            header_bytes: 60,
            arguments,
        };
        let (node, mut output) = (&self.nodes.nodes[self.node], Encoder::new());
        let peer = Peer::new([192, 0, 2, self.host].into(), node.shares.gateway_id());
        (node
            .call(&peer, &call, SMALL_REPLY_BYTES, &mut output)
            .await)
            .ok()?;
        let mut results = Decoder::new(output.into_bytes());
        assert_eq!(results.opaque(8).unwrap(), "cookie");
        Some(results)
    }

    async fn mount(&self) {
        let mut path = Encoder::new();
        path.opaque(b"/home");
        let call = Call {
            xid: 1,
            program: program::MOUNT,
            version: 3,
            procedure: crate::mount::MNT,
            user: Some(User::default()),
            header_bytes: 60,
            arguments: path.into_bytes(),
        };
        let (node, mut output) = (&self.nodes.nodes[self.node], Encoder::new());
        let peer = Peer::new([192, 0, 2, self.host].into(), node.shares.gateway_id());
        let mounting = node.call(&peer, &call, SMALL_REPLY_BYTES, &mut output);
        mounting.await.unwrap();
    }

    async fn call(&self, procedure: u32, range: (u64, u64)) -> u32 {
        let results = self.send(procedure, self.arguments(procedure, range));
        results.await.unwrap().u32().unwrap()
    }
}

/// A portmapper and a status monitor at 192.0.2.N.
async fn start_monitor(env: &Env, host: u8, state: Arc<AtomicU32>) {
    let address = format!("192.0.2.{host}:111");
    let mut listener = env
        .network()
        .listen(&address, StreamKind::Client)
        .await
        .unwrap();
    env.spawn("monitor", async move {
        while let Ok(mut stream) = listener.accept().await {
            let mut input = Input::new(stream.reader);
            let fragment = input.fragment().await.unwrap();
            let call = Call::decode(input.record(fragment, |_| {}).await.unwrap()).unwrap();
            let mut reply = Record::success(call.xid);
            match call.program {
                program::PORTMAP => reply.output.opaque(b"0.0.0.0.0.111"),
                _ => reply.output.u32(0).u32(state.load(SeqCst)),
            };
            stream.writer.write(reply.finish()).await.unwrap();
        }
    });
}

#[tokio::test(start_paused = true)]
async fn locks_conflict_across_nodes_and_versions_and_outlive_their_holder() {
    let nodes = Gateways::new();
    let (a, root) = (Process::new(&nodes, 1, 10).await, nodes.world.root);
    // The same host and process number, through another node.
    let b = a.other(0, 10);
    assert_eq!(a.call(LOCK, (0, 10)).await, GRANTED);
    for holder in [0, 2] {
        nodes.move_to(holder);
        assert_eq!(b.call(LOCK, (9, 0)).await, DENIED);
        let mut c = nodes.mount(2, &format!("c{holder}")).await;
        assert_eq!(try_lock(&mut c, &root, "file").await, Status::DENIED);
    }
    let mut tested = b.send(TEST, b.arguments(TEST, (5, 1))).await.unwrap();
    let words = (0..8).map(|_| tested.u32().unwrap());
    assert_eq!(Vec::from_iter(words), [DENIED, 1, 7, 0, 0, 0, 0, 10]);
    assert_eq!(b.call(LOCK, (10, 0)).await, GRANTED);
    assert_eq!(a.call(UNLOCK, (0, 0)).await, GRANTED);

    nodes.move_to(1);
    let mut d = nodes.mount(0, "d").await;
    hold(&mut d, &root, "file").await;
    assert_eq!(a.call(LOCK, (0, 1)).await, DENIED);
    nodes.move_to(2);
    assert_eq!(a.call(LOCK, (0, 1)).await, GRACE);
}

#[tokio::test(start_paused = true)]
async fn a_blocking_lock_is_granted_as_soon_as_it_is_free() {
    let nodes = Gateways::new();
    let (a, env) = (Process::new(&nodes, 1, 10).await, &nodes.world.env);
    let mut b = a.other(2, 11);
    b.is_blocking = true;
    assert_eq!(a.call(LOCK, (0, 1)).await, GRANTED);
    assert_eq!(b.call(LOCK, (0, 1)).await, GRACE);
    let began = env.now();
    let unlocking = async {
        env.sleep(Duration::from_secs(1)).await;
        a.call(UNLOCK, (0, 1)).await
    };
    // A client that was interrupted unlocks while its request still waits.
    let interrupted = join(b.call(LOCK, (0, 1)), b.call(UNLOCK, (0, 1)));
    assert_eq!(
        join(interrupted, unlocking).await,
        ((GRANTED, GRANTED), GRANTED)
    );
    assert!(env.now().since(began) < Duration::from_millis(1200));
    assert_eq!(a.call(LOCK, (0, 1)).await, GRANTED);

    // A cancellation tells whether there is anything to unlock.
    let cancelled = async |range| join(b.call(LOCK, range), b.call(CANCEL, range)).await;
    assert_eq!(cancelled((1, 1)).await, (GRANTED, DENIED));
    assert_eq!(cancelled((0, 2)).await, (BLOCKED, GRANTED));
}

#[tokio::test(start_paused = true)]
async fn a_lock_ends_when_its_host_has_restarted_or_lost_its_access() {
    let nodes = Gateways::new();
    let (mut a, env) = (Process::new(&nodes, 1, 10).await, &nodes.world.env);
    let (translated, other) = (a.other(1, 11), a.other(2, 12));
    let state = Arc::new(AtomicU32::new(3));
    start_monitor(env, 10, Arc::clone(&state)).await;
    start_monitor(env, 11, Arc::new(AtomicU32::new(9))).await;
    assert_eq!(a.call(LOCK, (0, 1)).await, GRANTED);
    assert_eq!(translated.call(LOCK, (1, 1)).await, GRANTED);
    let finally = async |offset| {
        other.call(TEST, (offset, 1)).await;
        env.sleep(Duration::from_secs(2)).await;
        other.call(TEST, (offset, 1)).await
    };
    assert_eq!((finally(0).await, finally(1).await), (DENIED, DENIED));
    nodes.move_to(2);
    state.store(5, SeqCst);
    assert_eq!((finally(0).await, finally(1).await), (GRANTED, DENIED));

    let fenced = Export {
        network: IpAddr::from([192, 0, 2, 11]),
        prefix_bits: 32,
        is_read_only: true,
        ..Export::EVERYONE
    };
    (nodes.world.shares).set_exports(nodes.world.share, vec![Export::EVERYONE, fenced]);
    assert_eq!(finally(1).await, GRANTED);

    // A host without a monitor that answers shows its restart with its next lock.
    a.host = 13;
    assert_eq!(a.call(LOCK, (0, 1)).await, GRANTED);
    a.state += 2;
    assert_eq!(a.call(LOCK, (5, 1)).await, GRANTED);
    assert_eq!(other.call(LOCK, (0, 1)).await, GRANTED);
}

#[tokio::test(start_paused = true)]
async fn malformed_and_excessive_locks_are_refused() {
    let nodes = Gateways::new();
    let mut a = Process::new(&nodes, 1, 10).await;
    let arguments = a.arguments(LOCK, (0, 1));
    for length in 0..arguments.len() {
        assert!(a.send(LOCK, arguments.slice(..length)).await.is_none());
    }
    assert_eq!(a.call(LOCK, (2, u64::MAX)).await, 8);
    for number in 0..80 {
        assert_eq!(a.call(LOCK, (2 * number, 1)).await, GRANTED);
    }
    assert_eq!(a.call(LOCK, (500, 1)).await, NO_LOCKS);
    nodes.move_to(1);
    assert_eq!(a.other(0, 11).call(LOCK, (158, 1)).await, DENIED);
    a.file = "no handle".into();
    assert_eq!(a.call(LOCK, (0, 1)).await, 7);
}

#[tokio::test(start_paused = true)]
async fn only_its_own_host_takes_a_lock_that_it_has_left_at_a_dead_node() {
    let nodes = Gateways::new();
    let old = Process::new(&nodes, 1, 10).await;
    let (new, stranger) = (old.other(2, 10), old.other(2, 11));
    assert_eq!(old.call(LOCK, (0, 1)).await, GRANTED);
    new.mount().await;
    assert_eq!(new.call(LOCK, (0, 1)).await, DENIED);
    (nodes.cluster.lock().unwrap().fates).insert(2, FormerGateway::Left);
    // Both mounts were in use together, so the first may go on when its node returns.
    assert_eq!(new.call(LOCK, (0, 1)).await, DENIED);
    new.mount().await;
    stranger.mount().await;
    assert_eq!(new.call(LOCK, (1, 1)).await, GRANTED);
    assert_eq!(stranger.call(LOCK, (0, 1)).await, DENIED);
    assert_eq!(new.call(LOCK, (0, 1)).await, GRANTED);
    assert_eq!(new.call(UNLOCK, (0, 0)).await, GRANTED);
    nodes.move_to(2);
    assert_eq!(stranger.call(LOCK, (0, 1)).await, GRANTED);
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_kept_and_unlocked_through_the_node_that_replaces_its_gateway() {
    let nodes = Gateways::new();
    let before = Process::new(&nodes, 1, 10).await;
    let (after, stranger) = (before.other(2, 10), before.other(2, 11));
    assert_eq!(before.call(LOCK, (0, 2)).await, GRANTED);
    (nodes.cluster.lock().unwrap().fates).insert(2, FormerGateway::Replaced);
    assert_eq!(after.call(UNLOCK, (0, 1)).await, GRANTED);
    nodes.move_to(2);
    assert_eq!(stranger.call(LOCK, (0, 1)).await, GRANTED);
    assert_eq!(stranger.call(LOCK, (1, 1)).await, DENIED);
    let listed = nodes.nodes[2].v4.locks(nodes.world.share, 9).unwrap();
    let listed = listed.iter().map(|it| (it.address.as_deref(), it.range));
    let wanted = [("192.0.2.10", (1, 1)), ("192.0.2.11", (0, 0))];
    assert!(listed.eq(wanted.map(|(address, range)| (Some(address), Some(range)))));
}
