//! A host's stream that can be ended from outside.
//!
//! Invariant: once it is ended it carries nothing more, and a read or write that waits fails at once.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{
    BoxFuture, HostProtocol, Latch, NetworkError, PeerProbe, Stream, StreamReader, StreamWriter,
    WallTime,
};
use rustls::pki_types::{CertificateDer, UnixTime};

/// The most plaintext in one record (RFC 8446 5.1).
const RECORD_BYTES_MAX: usize = 1 << 14;

/// What is kept of an open stream, to decide whether it may stay open.
pub(super) struct Ticket {
    /// The host's address.
    pub(super) address: String,
    pub(super) protocol: HostProtocol,
    /// The host's certificate and its chain; empty if it has none.
    pub(super) chain: Vec<CertificateDer<'static>>,
    /// Set if the cluster's authority issued it.
    pub(super) serial: Option<u128>,
    /// When it was verified. Its later expiry does not end the stream.
    pub(super) verified: UnixTime,
    /// When the host's certificate or its chain expires, and the host's name.
    pub(super) expiry: Option<(WallTime, String)>,
    /// Why the stream has ended.
    pub(super) ended: Latch<&'static str>,
}

fn closed(reason: &str) -> NetworkError {
    let reason = reason.to_owned();
    NetworkError::Closed { reason }
}

/// `stream`, until `ticket` is ended or about `records_max` records have been written.
pub(super) fn guarded(stream: Stream, ticket: &Arc<Ticket>, records_max: u64) -> Stream {
    Stream {
        reader: Box::new(Reader(stream.reader, Arc::clone(ticket))),
        writer: Box::new(Writer {
            inner: stream.writer,
            ticket: Arc::clone(ticket),
            records_left: records_max,
        }),
        ..stream
    }
}

struct Reader(Box<dyn StreamReader>, Arc<Ticket>);

impl StreamReader for Reader {
    fn read(&mut self, maximum: usize) -> BoxFuture<'_, Result<Bytes, NetworkError>> {
        Box::pin(async move {
            let read = self.1.ended.unless_set(self.0.read(maximum)).await;
            read.map_err(closed)?
        })
    }
}

struct Writer {
    inner: Box<dyn StreamWriter>,
    ticket: Arc<Ticket>,
    records_left: u64,
}

impl StreamWriter for Writer {
    fn write(&mut self, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), NetworkError>> {
        let bytes: usize = parts.iter().map(Bytes::len).sum();
        match (self.records_left).checked_sub(bytes.div_ceil(RECORD_BYTES_MAX) as u64) {
            Some(left) => self.records_left = left,
            None => self.ticket.ended.set("its TLS key is used up"),
        }
        Box::pin(async move {
            let written = self.ticket.ended.unless_set(self.inner.write(parts)).await;
            written.map_err(closed)?
        })
    }

    fn shutdown(&mut self) -> BoxFuture<'_, Result<(), NetworkError>> {
        self.inner.shutdown()
    }

    fn peer_probe(&mut self) -> Option<Arc<dyn PeerProbe>> {
        self.inner.peer_probe()
    }
}
