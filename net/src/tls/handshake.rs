//! The TLS handshake of either side.
//!
//! One port serves TLS and plaintext: a TLS record and an RPC frame differ in their first byte.
//! Does not: time out; its callers do.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use hedgerow_env::{Authentication, CertificateSubject, NetworkError, Stream};
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, Connection, ServerConnection};

use super::stream::{self, broken, take_records};
use super::{HANDSHAKE_RECORD, Plaintext, Tls};
use crate::frame::MAGIC;

/// One read during a handshake; a flight with two certificates is about 2 KiB.
const READ_BYTES: usize = 8 << 10;
/// The most that is read from a peer before it is authenticated or refused.
const HANDSHAKE_BYTES_MAX: usize = 128 << 10;

/// Why there is no TLS stream.
pub(super) enum Failure {
    /// The peer answered in plaintext RPC.
    NoTls,
    Network(NetworkError),
}

impl From<NetworkError> for Failure {
    fn from(error: NetworkError) -> Self {
        Self::Network(error)
    }
}

impl From<Failure> for NetworkError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::NoTls => untrusted("the node does not use TLS, so it takes no credential"),
            Failure::Network(error) => error,
        }
    }
}

fn untrusted(reason: impl Into<String>) -> NetworkError {
    let reason = reason.into();
    NetworkError::Untrusted { reason }
}

/// Secures `stream` as the client.
pub(super) async fn connect(tls: &Tls, mut stream: Stream) -> Result<Stream, Failure> {
    let name = ServerName::try_from("hedgerow").expect("a valid name, neither sent nor checked");
    let connection = ClientConnection::new(Arc::clone(&tls.configs().client), name);
    let mut connection = Connection::from(connection.map_err(|error| broken(&error))?);
    flush(&mut connection, &mut stream).await?;
    let first = read(&mut stream).await?;
    if first[0] == MAGIC[0] {
        return Err(Failure::NoTls);
    }
    let rest = complete(&mut connection, &mut stream, first).await?;
    let authentication = authenticate(tls, &connection)?;
    let is_node = matches!(&authentication, Authentication::Certificate(certificate)
        if matches!(certificate.subject, CertificateSubject::Node(_)));
    if !is_node {
        return Err(untrusted("the peer's certificate is not a node's").into());
    }
    Ok(stream::encrypted(stream, connection, rest, authentication))
}

/// Secures `stream` as the server, or marks it as plaintext. `None` if the peer closed it without
/// sending anything, as a health check does.
pub(super) async fn accept(tls: &Tls, mut stream: Stream) -> Result<Option<Stream>, NetworkError> {
    let Ok(first) = read(&mut stream).await else {
        return Ok(None);
    };
    if first[0] != HANDSHAKE_RECORD {
        let authentication = match tls.0.plaintext {
            Plaintext::Allowed => Authentication::Plaintext,
            Plaintext::Refused => Authentication::TlsRequired,
        };
        return Ok(Some(stream::plaintext(stream, first, authentication)));
    }
    let config = tls.configs().server.clone();
    let config = config.ok_or_else(|| untrusted("this process has no node's certificate"))?;
    let connection = ServerConnection::new(config).map_err(|error| broken(&error))?;
    let mut connection = Connection::from(connection);
    let rest = match complete(&mut connection, &mut stream, first).await {
        Ok(rest) => rest,
        Err(error) => {
            drain(stream).await;
            return Err(error);
        }
    };
    let peer = authenticate(tls, &connection)?;
    Ok(Some(stream::encrypted(stream, connection, rest, peer)))
}

/// Runs the handshake from the bytes `received`, and returns those that it did not need.
pub(super) async fn complete(
    connection: &mut Connection,
    stream: &mut Stream,
    mut received: Bytes,
) -> Result<Bytes, NetworkError> {
    let mut total = received.len();
    while connection.is_handshaking() {
        if received.is_empty() {
            received = read(stream).await?;
            total += received.len();
        }
        if total > HANDSHAKE_BYTES_MAX {
            return Err(untrusted("the TLS handshake is too long"));
        }
        let fed = stream::feed(connection, &mut received);
        // After an error this sends the alert.
        let flushed = flush(connection, stream).await;
        fed.and(flushed)?;
    }
    Ok(received)
}

fn authenticate(tls: &Tls, connection: &Connection) -> Result<Authentication, NetworkError> {
    let Some(certificate) = connection.peer_certificates().and_then(<[_]>::first) else {
        return Ok(Authentication::Anonymous);
    };
    match (tls.0.identify)(certificate) {
        Ok(info) => Ok(Authentication::Certificate(Arc::new(info))),
        Err(problem) => Err(untrusted(format!("the peer's certificate: {problem}"))),
    }
}

async fn flush(connection: &mut Connection, stream: &mut Stream) -> Result<(), NetworkError> {
    let records = take_records(connection, &mut BytesMut::new(), 0);
    if records.is_empty() {
        return Ok(());
    }
    stream.writer.write(vec![records]).await
}

/// At least one byte.
async fn read(stream: &mut Stream) -> Result<Bytes, NetworkError> {
    let bytes = stream.reader.read(READ_BYTES).await?;
    if bytes.is_empty() {
        let reason = "the peer closed it during the TLS handshake".to_owned();
        return Err(NetworkError::Closed { reason });
    }
    Ok(bytes)
}

/// Lets a refused client read the alert: closing a socket with unread data would reset it.
pub(super) async fn drain(mut stream: Stream) {
    drop(stream.writer.shutdown().await);
    let mut total = 0;
    while total < HANDSHAKE_BYTES_MAX
        && let Ok(bytes) = read(&mut stream).await
    {
        total += bytes.len();
    }
}
