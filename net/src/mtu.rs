//! Paths that pass small packets and drop large ones (an MTU black hole, RFC 2923 2.1).
//!
//! On such a path heartbeats and leases would pass while data does not. So each connection between
//! nodes begins with a *probe*, a ping that fills a packet and is echoed, and repeats it. A stream
//! delivers nothing behind a lost packet, so the peer then looks hung to every layer above.
//!
//! When a connection ends with its probe unanswered, pings of growing size find the largest packet
//! that passes. That only serves the operator.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{Instant, NodeId, Stream, StreamKind, StreamWriter, event};

use crate::frame::{Decoder, HEADER_BYTES, Header, Kind, RequestId, body_checksum};
use crate::handshake::Agreement;
use crate::link::Outgoing;
use crate::node::Inner;
use crate::{Identity, Message, Peer, RoleSet, connect, frame};

/// The id of every probe. Pings that measure latency count from 1.
pub(crate) const PROBE: RequestId = RequestId(0);
/// Between two probes of a connection. Each costs one full packet in each direction.
pub(crate) const PROBE_PERIOD: Duration = Duration::from_secs(2);
/// The largest jumbo frame. Only loopback and `InfiniBand` have larger packets.
const PROBE_BYTES_MAX: usize = 9216;
static PADDING: [u8; PROBE_BYTES_MAX] = [0; PROBE_BYTES_MAX];

/// The usual MTUs: IPv6's least, tunnels, VXLAN, Ethernet, and two sizes of jumbo frames.
const USUAL_MTUS: [u32; 6] = [1280, 1400, 1450, 1500, 4000, 9000];
/// The most that IPv6, TCP with timestamps and a TLS record add to a frame.
const OVERHEAD_BYTES: u32 = 40 + 32 + 22;
/// For the echo of one size, beyond the time of a whole handshake.
const ECHO_MARGIN: Duration = Duration::from_millis(500);
/// A path is measured at most this often, and a result counts for three times as long.
const MEASURE_PERIOD: Duration = Duration::from_secs(4);

/// The body with which a ping fills exactly one packet of `writer`. A virtual link passes a write of
/// several packets as a whole, whatever its MTU.
pub(crate) fn probe_bytes(writer: &dyn StreamWriter) -> Option<u32> {
    (writer.segment_bytes()?).checked_sub(u32::try_from(HEADER_BYTES).expect("64 bytes"))
}

/// A ping or a pong with a body of about `bytes`.
pub(crate) fn padded(kind: Kind, session: u64, request: RequestId, bytes: usize) -> Outgoing {
    let message = Message {
        head: Bytes::from_static(&PADDING[..bytes.min(PROBE_BYTES_MAX)]),
        payload: Bytes::new(),
    };
    let mut outgoing = Outgoing::bare(kind, session, request);
    outgoing.header = outgoing.header.with_body(&message, body_checksum(&message));
    outgoing.message = message;
    outgoing
}

/// The paths that were measured.
#[derive(Default)]
pub(crate) struct BlackHoles(Mutex<BTreeMap<NodeId, Path>>);

struct Path {
    began: Instant,
    /// The largest usual MTU that passed when a full packet did not.
    mtu: Option<u32>,
}

impl BlackHoles {
    fn paths(&self) -> MutexGuard<'_, BTreeMap<NodeId, Path>> {
        self.0.lock().expect("no panic under this lock")
    }

    /// A probe has come back from `node`.
    pub(crate) fn passed(&self, node: NodeId) {
        self.paths().remove(&node);
    }

    /// The peers to which large packets are lost, each with the likely MTU.
    pub(crate) fn found(&self, now: Instant) -> Vec<(NodeId, u32)> {
        let mut paths = self.paths();
        paths.retain(|_, path| now.since(path.began) < MEASURE_PERIOD * 3);
        let found = paths
            .iter()
            .filter_map(|(node, path)| Some((*node, path.mtu?)));
        found.collect()
    }

    /// Whether the caller is to measure the path to `node` now.
    fn begin(&self, node: NodeId, now: Instant) -> bool {
        let mut paths = self.paths();
        let known = paths.get(&node);
        if known.is_some_and(|path| now.since(path.began) < MEASURE_PERIOD) {
            return false;
        }
        let mtu = known.and_then(|path| path.mtu);
        paths.insert(node, Path { began: now, mtu });
        true
    }

    /// Returns whether the result is new.
    fn end(&self, node: NodeId, mtu: Option<u32>) -> bool {
        let mut paths = self.paths();
        (paths.get_mut(&node)).is_some_and(|path| std::mem::replace(&mut path.mtu, mtu) != mtu)
    }
}

/// A connection to `node` at `address` has ended with its probe unanswered.
pub(crate) fn suspect(inner: &Arc<Inner>, node: NodeId, address: String) {
    if !inner.black_holes.begin(node, inner.env.now()) {
        return;
    }
    let own = Arc::clone(inner);
    inner.env.spawn("rpc-mtu", async move {
        let mtu = measure(&own, Peer::new(address.clone(), node)).await;
        if own.black_holes.end(node, mtu)
            && let Some(mtu) = mtu
        {
            let text = format!("packets above {mtu} bytes are lost: check the MTU");
            event!(
                own.env,
                Warn,
                "net",
                "between this node and {address}, {text}"
            );
        }
    });
}

/// The largest usual MTU that passes. `None` if the peer does not answer, or a full packet passes.
async fn measure(own: &Inner, peer: Peer) -> Option<u32> {
    let (env, config) = (&own.env, &own.config);
    // A client's hello is the smallest.
    let identity = Identity {
        cluster: None,
        node: own.identity().node,
        stores: Vec::new(),
        roles: RoleSet::CLIENT,
        address: String::new(),
    };
    let client = Inner::new(env.clone(), identity, config.clone(), String::new());
    let began = env.now();
    let (agreement, mut stream, mut decoder) = greet(&client, &peer).await?;
    let patience = env.now().since(began) + ECHO_MARGIN;
    let full_bytes = probe_bytes(&*stream.writer)?;
    let overhead = OVERHEAD_BYTES + u32::try_from(HEADER_BYTES).expect("64 bytes");
    let sizes = USUAL_MTUS.map(|mtu| (mtu, mtu - overhead));
    let sizes = sizes.into_iter().filter(|(_, bytes)| *bytes < full_bytes);
    let mut passed = None;
    for (number, (mtu, bytes)) in (1..).zip(sizes.chain([(0, full_bytes)])) {
        let ping = padded(
            Kind::Ping,
            agreement.session,
            RequestId(number),
            bytes as usize,
        );
        match env
            .timeout(patience, echo(&mut stream, &mut decoder, ping))
            .await
        {
            Ok(echoed) => passed = echoed.map(|()| Some(mtu))?,
            // A peer that has just hung leaves a ping unanswered too, but also the next hello.
            Err(_) => return greet(&client, &peer).await.and(passed),
        }
    }
    None
}

/// Opens a connection without its tasks.
async fn greet(client: &Arc<Inner>, peer: &Peer) -> Option<(Agreement, Stream, Decoder)> {
    let (env, config) = (&client.env, &client.config);
    let greeting = async {
        let stream = env.network().connect(&peer.address, StreamKind::Rpc).await;
        connect::greet(client, peer, stream.ok()?).await.ok()
    };
    let limit = config.connect_timeout + config.handshake_timeout;
    env.timeout(limit, greeting).await.ok()?
}

/// Sends `ping`, and waits for its pong.
async fn echo(stream: &mut Stream, decoder: &mut Decoder, ping: Outgoing) -> Option<()> {
    let parts = frame::parts(&ping.header, ping.message);
    stream.writer.write(parts).await.ok()?;
    let is_pong = |it: &Header| it.kind == Kind::Pong && it.request == ping.header.request;
    while !is_pong(&connect::receive(stream, decoder).await.ok()?.0) {}
    Some(())
}
