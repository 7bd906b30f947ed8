//! The drivers of a handshake: the caller's and the called side's.
//!
//! Invariants: no request moves before both sides agreed; what each side learned of stores reaches
//! the observer even when the connection is refused, but only from a peer that is trusted as a node;
//! a lost or doubled message of the handshake costs a new connection at most.
//! Does not: decide; `trust.rs` and `handshake.rs` do.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{Authentication, NetworkError, NodeId, Stream, StreamKind, event};

use crate::frame::{self, Decoded, Decoder, FrameError, Header, Kind, RequestId, body_checksum};
use crate::handshake::{self, Agreement};
use crate::hello::{Hello, HelloConfirm, HelloReply, Introduction, Judgement, Verdict};
use crate::link::Link;
use crate::node::Inner;
use crate::outbound::Outbound;
use crate::pool::Entry;
use crate::tls::HANDSHAKE_RECORD;
use crate::trust::{self, Trust};
use crate::wire::WireError;
use crate::{CallError, Identity, Message, Peer, Refusal, RefusalCode, RoleSet};

/// Attempts when a message of the handshake was lost or damaged, before the peer is left alone.
const ATTEMPTS: usize = 3;
/// For a host name's look-up, apart from the connect timeout. glibc waits 5 s for a name server
/// before it asks the next one.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(12);
/// A hello with the most stores and the longest address fits well.
const HELLO_BYTES_MAX: u64 = 8 << 10;
/// The largest request of a peer without a certificate; one to join takes a few KiB.
const ANONYMOUS_MESSAGE_BYTES_MAX: u64 = 64 << 10;

/// Why a handshake failed.
pub(crate) enum Failure {
    /// The network lost or damaged something: try again at once.
    Lost(String),
    /// The answer will not change by itself.
    Refused(CallError),
    /// One side does not accept the other's certificate, or its lack of one.
    Untrusted(String),
}

impl From<NetworkError> for Failure {
    fn from(error: NetworkError) -> Self {
        match error {
            NetworkError::Untrusted { reason } => Self::Untrusted(reason),
            error => Self::Lost(error.to_string()),
        }
    }
}

impl From<FrameError> for Failure {
    fn from(error: FrameError) -> Self {
        Self::Lost(match error {
            FrameError::BadMagic {
                found: [HANDSHAKE_RECORD, 3, ..],
            } => "the peer tried TLS, which is off here".to_owned(),
            error => error.to_string(),
        })
    }
}

impl From<WireError> for Failure {
    fn from(error: WireError) -> Self {
        Self::Lost(format!("message of the handshake does not decode: {error}"))
    }
}

/// Opens a connection for `entry`.
pub(crate) async fn open(
    inner: &Arc<Inner>,
    entry: &Arc<Entry>,
) -> Result<(Arc<Link>, Arc<Outbound>), CallError> {
    let address = &entry.key.peer.address;
    let unreachable = |reason: String| CallError::Unreachable {
        address: address.clone(),
        reason,
    };
    let looking_up = inner.env.network().look_up(address);
    match inner.env.timeout(LOOK_UP_TIMEOUT, looking_up).await {
        Ok(found) => found.map_err(|error| unreachable(error.to_string()))?,
        Err(_) => return Err(unreachable("no answer from the resolver".to_owned())),
    }
    let mut lost = String::new();
    for _ in 0..ATTEMPTS {
        if inner.stopped.fired().is_some() {
            return Err(unreachable("this node is stopping".to_owned()));
        }
        let connecting = inner.env.network().connect(address, StreamKind::Rpc);
        let stream = match inner
            .env
            .timeout(inner.config.connect_timeout, connecting)
            .await
        {
            Ok(Ok(stream)) => stream,
            Ok(Err(NetworkError::Untrusted { reason })) => {
                return Err(untrusted(inner, address, reason));
            }
            Ok(Err(error)) => return Err(unreachable(error.to_string())),
            Err(_) => {
                return Err(unreachable(
                    "no answer to the connection attempt".to_owned(),
                ));
            }
        };
        let greeting = greet(inner, &entry.key.peer, stream);
        match inner
            .env
            .timeout(inner.config.handshake_timeout, greeting)
            .await
        {
            Ok(Ok((agreement, stream, decoder))) => {
                return Ok(start(inner, entry, agreement, (stream, decoder)));
            }
            Ok(Err(Failure::Refused(error))) => {
                event!(inner.env, Warn, "net", "handshake refused: {error}");
                return Err(error);
            }
            Ok(Err(Failure::Untrusted(reason))) => return Err(untrusted(inner, address, reason)),
            Ok(Err(Failure::Lost(reason))) => lost = reason,
            Err(_) => "no answer to the hello".clone_into(&mut lost),
        }
    }
    Err(unreachable(format!("handshake failed: {lost}")))
}

/// A client is told that its credential is the problem. To a node the peer is unreachable.
fn untrusted(inner: &Inner, address: &str, reason: String) -> CallError {
    if trust::is_client(&inner.identity()) {
        let text = format!("{address}: {reason}");
        return Refusal::new(RefusalCode::Unauthenticated, text).into();
    }
    event!(inner.env, Warn, "net", "cannot call {address}: {reason}");
    let address = address.to_owned();
    CallError::Unreachable { address, reason }
}

fn start(
    inner: &Arc<Inner>,
    entry: &Arc<Entry>,
    agreement: Agreement,
    stream: (Stream, Decoder),
) -> (Arc<Link>, Arc<Outbound>) {
    let config = &inner.config;
    let limits = (
        agreement.peer.maximum_message_bytes,
        agreement.peer.served_requests,
    );
    let outbound = Outbound::new(inner, Arc::clone(entry), config, limits);
    let handler = Arc::clone(&outbound);
    let link = Link::start(
        &inner.env,
        config,
        agreement,
        stream,
        config.outstanding_requests,
        handler,
    );
    inner.opened(&link);
    (link, outbound)
}

pub(crate) async fn greet(
    inner: &Arc<Inner>,
    peer: &Peer,
    mut stream: Stream,
) -> Result<(Agreement, Stream, Decoder), Failure> {
    let authentication = stream.reader.authentication();
    if let Some(denial) = trust::denial(&inner.env, &authentication) {
        let reason = format!("refusing the peer: {}", denial.reason());
        return Err(Failure::Untrusted(reason));
    }
    let hello = Hello {
        from: introduction(inner),
        expected: peer.node,
    };
    let nonce = hello.from.nonce;
    let began = inner.env.now();
    send(&mut stream, Kind::Hello, nonce, hello.encode()).await?;
    let mut decoder = Decoder::new(HELLO_BYTES_MAX);
    let reply = loop {
        let (header, message) = receive(&mut stream, &mut decoder).await?;
        // Whatever else the peer sends has overtaken its reply; it may be lost.
        if header.kind != Kind::HelloReply {
            continue;
        }
        let reply = HelloReply::decode(&message.head)?;
        let refused = reply.judgement.verdict != Verdict::Accepted;
        if reply.judgement.verdict == Verdict::Malformed {
            return Err(Failure::Lost(reply.judgement.text));
        }
        // A peer that could not read the hello does not know its nonce.
        if reply.answers == nonce || (refused && reply.answers == 0) {
            break reply;
        }
    };
    check_trust(inner, &authentication, &reply)?;
    let (confirm, agreement) = handshake::conclude(&hello, &reply, &|store| inner.knowledge(store));
    let identity = &reply.from.identity;
    inner.note_release(&reply.from);
    inner.tell_met(identity, confirm.judgement.verdict);
    inner.tell_judged(identity.node, &reply.judgement.known);
    let session = handshake::session(nonce, reply.from.nonce);
    send(&mut stream, Kind::HelloConfirm, session, confirm.encode()).await?;
    let Some(agreement) = agreement else {
        return Err(Failure::Refused(refusal(peer, &hello, &reply, &confirm)));
    };
    inner.tell_learned(identity);
    inner.note_latency(identity, inner.env.now().since(began));
    decoder.set_limit(inner.config.maximum_message_bytes);
    Ok((agreement, stream, decoder))
}

/// Fails unless the peer is who its `reply` says, and has accepted this side's certificate.
fn check_trust(
    inner: &Inner,
    authentication: &Authentication,
    reply: &HelloReply,
) -> Result<(), Failure> {
    let identity = &reply.from.identity;
    trust::check_server(authentication, identity).map_err(Failure::Untrusted)?;
    let verdict = reply.judgement.verdict;
    if verdict == Verdict::Removed && matches!(authentication, Authentication::Certificate(_)) {
        inner.tell_removed(identity.node);
    }
    if matches!(verdict, Verdict::Unauthenticated | Verdict::Removed) {
        return Err(Failure::Untrusted(reply.judgement.text.clone()));
    }
    Ok(())
}

/// What a refused handshake means for the calls that wait for it.
fn refusal(peer: &Peer, hello: &Hello, reply: &HelloReply, confirm: &HelloConfirm) -> CallError {
    let (identity, versions) = (&reply.from.identity, reply.from.versions);
    let address = peer.address.clone();
    // A command line and a mirror each have their own advice.
    if versions.is_preview() && trust::is_client(&hello.from.identity) {
        let version = versions.newest;
        return CallError::Older { address, version };
    }
    // A preview's own refusal only lists version numbers.
    let (who, judgement) = if reply.judgement.verdict == Verdict::Accepted || versions.is_preview()
    {
        ("this node", &confirm.judgement)
    } else {
        ("the peer", &reply.judgement)
    };
    let reason = format!("{who} refused the connection: {}", judgement.text);
    match judgement.verdict {
        Verdict::ForeignCluster | Verdict::WrongNode => CallError::Foreign {
            address,
            node: identity.node,
            cluster: identity.cluster,
            reason,
        },
        _ => CallError::Unreachable { address, reason },
    }
}

/// The called side: answers the hello on `stream`; `None` when the connection came to nothing, as
/// it does without `room` for it.
pub(crate) async fn welcome(
    inner: &Arc<Inner>,
    mut stream: Stream,
    room: &mut (dyn FnMut() -> bool + Send),
) -> Option<(Agreement, Trust, Stream, Decoder)> {
    let env = &inner.env;
    let from = stream.peer_address.clone();
    let result = env
        .timeout(
            inner.config.handshake_timeout,
            answer(inner, &mut stream, room),
        )
        .await;
    match result {
        Ok(Ok((_, trust, Some(agreement), decoder))) => {
            return Some((agreement, trust, stream, decoder));
        }
        Ok(Ok((caller, trust, None, decoder))) => {
            let confirm = last_word(&mut stream, decoder);
            let confirm = env.timeout(inner.config.handshake_timeout, confirm).await;
            // The caller's knowledge of our stores still counts.
            if let (Trust::Node, Ok(Some(confirm))) = (trust, confirm) {
                inner.tell_judged(caller, &confirm.judgement.known);
            }
        }
        Ok(Err(Failure::Untrusted(reason))) => {
            event!(env, Warn, "net", "refused {from}: {reason}");
            // An older caller reports the reason only once it has sent its confirmation.
            let confirm = last_word(&mut stream, Decoder::new(HELLO_BYTES_MAX));
            drop(env.timeout(inner.config.handshake_timeout, confirm).await);
        }
        Ok(Err(Failure::Lost(reason))) => {
            event!(env, Warn, "net", "handshake with {from} failed: {reason}");
        }
        Ok(Err(Failure::Refused(error))) => {
            event!(env, Warn, "net", "handshake with {from} failed: {error}");
        }
        Err(_) => event!(env, Warn, "net", "{from} sent no hello in time"),
    }
    None
}

/// What a caller that was refused has to say.
async fn last_word(stream: &mut Stream, mut decoder: Decoder) -> Option<HelloConfirm> {
    while let Ok((header, message)) = receive(stream, &mut decoder).await {
        if header.kind == Kind::HelloConfirm {
            return HelloConfirm::decode(&message.head).ok();
        }
    }
    None
}

async fn answer(
    inner: &Arc<Inner>,
    stream: &mut Stream,
    room: &mut (dyn FnMut() -> bool + Send),
) -> Result<(NodeId, Trust, Option<Agreement>, Decoder), Failure> {
    let mut decoder = Decoder::new(HELLO_BYTES_MAX);
    let hello = receive_hello(inner, stream, &mut decoder).await?;
    let authentication = stream.reader.authentication();
    let denial = trust::denial(&inner.env, &authentication);
    let trust = match trust::of_caller(&authentication, denial, &hello.from) {
        Ok(trust) => trust,
        Err(Judgement { verdict, text, .. }) => {
            reject(inner, stream, verdict, &text).await;
            return Err(Failure::Untrusted(text));
        }
    };
    let own = introduction_to(inner, trust);
    let (reply, agreement) = handshake::answer(own, &hello, &|store| inner.knowledge(store));
    let (reply, agreement) = if room() {
        (reply, agreement)
    } else {
        (busy(reply), None)
    };
    let session = handshake::session(hello.from.nonce, reply.from.nonce);
    send(stream, Kind::HelloReply, session, reply.encode()).await?;
    if trust == Trust::Node {
        inner.note_release(&hello.from);
        inner.tell_met(&hello.from.identity, reply.judgement.verdict);
        if agreement.is_some() {
            inner.tell_learned(&hello.from.identity);
        }
    }
    if agreement.is_some() {
        decoder.set_limit(reply.from.maximum_message_bytes);
    } else {
        event!(
            inner.env,
            Warn,
            "net",
            "refused {} at {}: {}",
            hello.from.identity.node,
            stream.peer_address,
            reply.judgement.text
        );
    }
    Ok((hello.from.identity.node, trust, agreement, decoder))
}

/// The caller's hello. Anything else is rejected.
async fn receive_hello(
    inner: &Inner,
    stream: &mut Stream,
    decoder: &mut Decoder,
) -> Result<Hello, Failure> {
    let (header, message) = match receive(stream, decoder).await {
        Ok(received) => received,
        Err(Failure::Lost(reason)) => {
            reject(inner, stream, Verdict::Malformed, &reason).await;
            return Err(Failure::Lost(reason));
        }
        Err(refused) => return Err(refused),
    };
    if header.kind != Kind::Hello {
        let reason = format!("{:?} before a hello", header.kind);
        reject(inner, stream, Verdict::Malformed, &reason).await;
        return Err(Failure::Lost(reason));
    }
    match Hello::decode(&message.head) {
        Ok(hello) => Ok(hello),
        Err(error) => {
            reject(inner, stream, Verdict::Malformed, &error.to_string()).await;
            Err(error.into())
        }
    }
}

/// The reply for want of room; a graver reason and what is known of stores stay.
fn busy(mut reply: HelloReply) -> HelloReply {
    reply.version = 0;
    if reply.judgement.verdict == Verdict::Accepted {
        reply.judgement.verdict = Verdict::Busy;
        "too many connections".clone_into(&mut reply.judgement.text);
    }
    reply
}

/// Tells a caller whose hello is of no use why the connection ends, as far as that goes.
async fn reject(inner: &Inner, stream: &mut Stream, verdict: Verdict, text: &str) {
    let judgement = Judgement {
        verdict,
        text: text.to_owned(),
        known: Vec::new(),
    };
    let trust = match stream.reader.authentication() {
        Authentication::Plaintext => Trust::Node,
        _ => Trust::Anonymous,
    };
    let reply = HelloReply {
        answers: 0,
        version: 0,
        judgement,
        from: introduction_to(inner, trust),
    };
    // The connection ends in any case.
    drop(send(stream, Kind::HelloReply, 0, reply.encode()).await);
}

/// An anonymous caller learns only the node's id, which its certificate shows anyway.
fn introduction_to(inner: &Inner, trust: Trust) -> Introduction {
    let mut own = introduction(inner);
    if trust == Trust::Anonymous {
        own.maximum_message_bytes = own.maximum_message_bytes.min(ANONYMOUS_MESSAGE_BYTES_MAX);
        own.identity = Identity {
            cluster: None,
            node: own.identity.node,
            stores: Vec::new(),
            roles: RoleSet::NONE,
            address: String::new(),
        };
    }
    own
}

fn introduction(inner: &Inner) -> Introduction {
    Introduction {
        versions: inner.config.versions,
        identity: (*inner.identity()).clone(),
        // Zero stands for "unknown nonce" in a reply.
        nonce: inner.random_bits() | 1,
        maximum_message_bytes: inner.config.maximum_message_bytes,
        served_requests: inner.config.served_requests,
    }
}

async fn send(
    stream: &mut Stream,
    kind: Kind,
    session: u64,
    body: Bytes,
) -> Result<(), NetworkError> {
    let message = Message {
        head: body,
        payload: Bytes::new(),
    };
    let header = Header::bare(kind, session, RequestId(0));
    let header = header.with_body(&message, body_checksum(&message));
    stream.writer.write(frame::parts(&header, message)).await
}

pub(crate) async fn receive(
    stream: &mut Stream,
    decoder: &mut Decoder,
) -> Result<(Header, Message), Failure> {
    loop {
        match decoder.next_frame()? {
            Some(Decoded::Frame(header, message)) => return Ok((header, message)),
            Some(Decoded::Damaged(header)) => {
                return Err(Failure::Lost(format!("{:?} arrived damaged", header.kind)));
            }
            Some(Decoded::Oversized(header)) => {
                return Err(Failure::Lost(format!(
                    "{:?} is too large here",
                    header.kind
                )));
            }
            None => {}
        }
        let bytes = stream.reader.read(decoder.wanted()).await?;
        if bytes.is_empty() {
            return Err(Failure::Lost("the peer closed the connection".to_owned()));
        }
        decoder.push(bytes);
    }
}
