//! Calls for a share that another node holds: the gateway's side, and the holder's.
//!
//! Invariants: the holder checks the exports again, with the client's address, port and certificate.
//! It never waits for a share or forwards a call further; the client's gateway does the waiting.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, VirtualDiskId};
use hedgerow_namespace::files::{
    FileError, FileSystem, Forwarded, ForwardedService, RemoteHolder, Route, ShareLock,
    ShareService,
};

use crate::dispatch::{Dispatcher, SMALL_REPLY_BYTES};
use crate::rpc::{Call, Peer, RECORD_BYTES_MAX, User, program};
use crate::xdr::{Decoder, Encoder, XdrError};

/// The longest text of an IP address.
pub(crate) const ADDRESS_BYTES_MAX: usize = 45;
/// The same in brackets, with a port.
const SOURCE_BYTES_MAX: usize = ADDRESS_BYTES_MAX + "[]:65535".len();

/// Where the calls of `peer` for `share` are executed.
pub(crate) async fn route(
    shares: &dyn ShareService,
    peer: &Peer,
    share: VirtualDiskId,
) -> Result<Route, FileError> {
    match &peer.held {
        None => shares.route(share).await,
        Some(files) if files.root().share == share => Ok(Route::Here(files.clone())),
        Some(_) => Err(FileError::Stale),
    }
}

pub(crate) fn decode_address(input: &mut Decoder) -> Result<std::net::IpAddr, XdrError> {
    let text = input.opaque(ADDRESS_BYTES_MAX)?;
    let address = str::from_utf8(&text).ok().and_then(|it| it.parse().ok());
    address.ok_or(XdrError::Undefined)
}

/// The holder's reply.
pub(crate) struct Answer {
    /// What NFSv4 tells the gateway besides the results.
    pub(crate) summary: Decoder,
    results: [Bytes; 3],
}

impl Answer {
    /// The largest part of the results is the payload.
    fn encode(summary: Encoder, results: Encoder) -> Forwarded {
        let parts = results.finish();
        let largest = (0..parts.len()).max_by_key(|index| parts[*index].len());
        let (before, rest) = parts.split_at(largest.unwrap_or(0));
        let (payload, after) = rest.split_first().unzip();
        let mut head = Encoder::new();
        head.opaque(&summary.into_bytes()).opaque(&before.concat());
        head.opaque(&after.unwrap_or_default().concat());
        Forwarded {
            head: head.into_bytes(),
            payload: payload.cloned().unwrap_or_default(),
        }
    }

    fn decode(reply: Forwarded) -> Result<Self, XdrError> {
        let mut head = Decoder::new(reply.head);
        let mut part = || head.opaque(RECORD_BYTES_MAX);
        Ok(Self {
            summary: Decoder::new(part()?),
            results: [part()?, reply.payload, part()?],
        })
    }

    pub(crate) fn append_to(self, output: &mut Encoder) {
        self.results.into_iter().for_each(|it| output.splice(it));
    }

    /// The status, if the results begin with one.
    pub(crate) fn first_word(&self) -> Option<u32> {
        let first = self.results.iter().find(|part| !part.is_empty())?;
        first.first_chunk().copied().map(u32::from_be_bytes)
    }

    /// A copy of the results.
    pub(crate) fn results(&self) -> Decoder {
        Decoder::new(self.results.concat().into())
    }
}

/// Has `holder` run `call`. `context` is what NFSv4 tells it besides the arguments.
pub(crate) async fn forward(
    (shares, holder): (&dyn ShareService, RemoteHolder),
    (peer, call): (&Peer, &Call),
    reply_bytes_max: usize,
    context: Encoder,
) -> Result<Answer, FileError> {
    let mut head = Encoder::new();
    let source = match shares.forwards_ports() && !active(Mutant::ForwardLosesPort) {
        true => SocketAddr::new(peer.address, peer.port).to_string(),
        false => peer.address.to_string(),
    };
    head.opaque(source.as_bytes());
    head.u64(peer.gateway).u32(call.xid).u32(call.program);
    head.u32(call.version).u32(call.procedure);
    head.optional(call.user.as_ref(), |head, user| user.encode(head));
    head.count(reply_bytes_max).fixed(&context.into_bytes());
    let request = Forwarded {
        head: head.into_bytes(),
        payload: call.arguments.clone(),
    };
    let reply = shares.forward(holder, request).await?;
    Answer::decode(reply).map_err(|_| FileError::Unknown)
}

/// The client's address and port. Below feature level 25 a gateway sends no port.
fn decode_source(head: &mut Decoder) -> Result<SocketAddr, XdrError> {
    let text = head.opaque(SOURCE_BYTES_MAX)?;
    let text = str::from_utf8(&text).map_err(|_| XdrError::Undefined)?;
    let without_port = |_| text.parse().map(|address| SocketAddr::new(address, 0));
    (text.parse().or_else(without_port)).map_err(|_| XdrError::Undefined)
}

/// Leaves the context in `head`.
fn decode_call(head: &mut Decoder, arguments: Bytes) -> Result<(Peer, Call, usize), XdrError> {
    let source = decode_source(head)?;
    let peer = Peer {
        port: source.port(),
        ..Peer::new(source.ip(), head.u64()?)
    };
    let call = Call {
        xid: head.u32()?,
        program: head.u32()?,
        version: head.u32()?,
        procedure: head.u32()?,
        user: head.optional(User::decode)?,
        header_bytes: 0,
        arguments,
    };
    let reply_bytes_max = (head.u32()? as usize).clamp(SMALL_REPLY_BYTES, RECORD_BYTES_MAX);
    Ok((peer, call, reply_bytes_max))
}

impl ForwardedService for Dispatcher {
    fn has_served(&self, client: std::net::IpAddr) -> bool {
        self.peers.has_seen(client)
    }

    fn locks(&self, share: VirtualDiskId, limit: usize) -> Option<Vec<ShareLock>> {
        self.v4.locks(share, limit)
    }

    fn serve(
        self: Arc<Self>,
        files: FileSystem,
        request: Forwarded,
    ) -> BoxFuture<'static, Result<Forwarded, FileError>> {
        Box::pin(async move {
            let malformed = |error| FileError::Unavailable(format!("a forwarded call: {error}"));
            let mut context = Decoder::new(request.head);
            let (mut peer, call, reply_bytes_max) =
                decode_call(&mut context, request.payload).map_err(malformed)?;
            let account = match self.shares.share(files.root().share).await {
                Ok(share) if share.is_limited => &self.limited_account,
                _ => &self.account,
            };
            peer.held = Some(files);
            let grant = account.take(reply_bytes_max as u64).await;
            let (mut summary, mut results) = (Encoder::default(), Encoder::new());
            if (call.program, call.version) == (program::NFS, 4) {
                let serving = (self.v4).serve_forwarded((&mut peer, &call), context, &mut results);
                summary = serving.await.map_err(malformed)?;
            } else {
                let running = self.call(&peer, &call, reply_bytes_max, &mut results);
                running.await.map_err(|_| FileError::Unknown)?;
            }
            let mut reply = Answer::encode(summary, results);
            reply.payload = grant.attach(reply.payload);
            Ok(reply)
        })
    }
}
