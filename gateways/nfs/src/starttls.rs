//! The start of TLS on a connection (RFC 9289 4.1), and how other nodes learn of it.
//!
//! Invariants: only a connection's first record can start TLS, so no call runs on both sides of the
//! handshake; no byte that came in the clear is read after it. A later probe gets AUTH_BADCRED, as
//! does any probe at a node without a certificate.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hedgerow_env::{
    Env, HOST_NAME_BYTES_MAX, HostCertificate, HostProtocol, HostSecurity, NetworkError, Stream,
    TenantId,
};

use crate::rpc::LAST_FRAGMENT;
use crate::xdr::{Decoder, Encoder, XdrError};

/// The flavor AUTH_TLS.
const AUTH_TLS: u32 = 7;
/// The probe's words, with `None` for its transaction id, program and version: a record mark, and a
/// call of the null procedure with an empty credential of AUTH_TLS and an empty verifier.
const PROBE: [Option<u32>; 11] = {
    let (mark, zero) = (Some(LAST_FRAGMENT | 40), Some(0));
    [
        mark,
        None,
        zero,
        Some(2),
        None,
        None,
        zero,
        Some(AUTH_TLS),
        zero,
        zero,
        zero,
    ]
};
const PROBE_BYTES: usize = 4 * PROBE.len();
/// A connection that has sent no probe by then stays in the clear, and its watchdog takes over.
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);
/// More than a probe, so that bytes behind one are seen.
const READ_BYTES: usize = 1 << 10;

/// A connection whose protection is settled.
pub(crate) struct Opened {
    pub(crate) stream: Stream,
    /// What was read of its first calls.
    pub(crate) received: Bytes,
    pub(crate) security: HostSecurity,
}

/// Whether `bytes` are a probe, or the beginning of one.
fn may_be_probe(bytes: &[u8]) -> bool {
    let mut words = bytes.as_chunks().0.iter().zip(PROBE);
    words.all(|(word, wanted)| wanted.is_none_or(|it| it == u32::from_be_bytes(*word)))
}

/// The accepted reply, whose verifier is the token that invites the handshake.
fn invitation(xid: &[u8]) -> Bytes {
    let mut reply = Encoder::new();
    reply.u32(LAST_FRAGMENT | 32).fixed(xid).u32(1).u32(0);
    reply.u32(0).opaque(b"STARTTLS").u32(0);
    reply.into_bytes()
}

/// Runs the TLS handshake if the client begins with a probe.
pub(crate) async fn open(env: &Env, mut stream: Stream) -> Result<Opened, NetworkError> {
    let (mut received, deadline) = (BytesMut::new(), env.now() + PROBE_TIMEOUT);
    while env.host_tls().is_some() && received.len() < PROBE_BYTES && may_be_probe(&received) {
        match env.deadline(deadline, stream.reader.read(READ_BYTES)).await {
            Ok(Ok(bytes)) if !bytes.is_empty() => received.extend_from_slice(&bytes),
            // The connection meets the stream's end or its error again, and deals with that.
            _ => break,
        }
    }
    let is_probe = received.len() >= PROBE_BYTES && may_be_probe(&received);
    let Some(tls) = env.host_tls().filter(|_| is_probe) else {
        let (received, security) = (received.freeze(), HostSecurity::Plaintext);
        return Ok(Opened {
            stream,
            received,
            security,
        });
    };
    if received.len() > PROBE_BYTES {
        let reason = "bytes in the clear after the probe".to_owned();
        return Err(NetworkError::Closed { reason });
    }
    stream
        .writer
        .write(vec![invitation(&received[4..8])])
        .await?;
    let (stream, security) = tls.accept(env, stream, HostProtocol::Nfs).await?;
    Ok(Opened {
        stream,
        received: Bytes::new(),
        security,
    })
}

/// Appends `security`. Plaintext takes no bytes, so it must be the last field of a message.
pub(crate) fn encode_security(security: &HostSecurity, output: &mut Encoder) {
    match security {
        HostSecurity::Plaintext => {}
        HostSecurity::Encrypted => _ = output.bool(false),
        HostSecurity::Certified(host) => {
            output
                .bool(true)
                .u32(host.tenant.0)
                .opaque(host.name.as_bytes());
        }
    }
}

pub(crate) fn decode_security(input: &mut Decoder) -> Result<HostSecurity, XdrError> {
    if input.remaining() == 0 {
        return Ok(HostSecurity::Plaintext);
    }
    if !input.bool()? {
        return Ok(HostSecurity::Encrypted);
    }
    let (tenant, name) = (TenantId(input.u32()?), input.opaque(HOST_NAME_BYTES_MAX)?);
    let name = str::from_utf8(&name).map_err(|_| XdrError::Undefined)?;
    Ok(HostSecurity::Certified(Arc::new(HostCertificate::new(
        name, tenant,
    ))))
}
