//! The two halves of a stream after its TLS handshake.
//!
//! Invariants: the halves share the connection's state under a lock that is never held across I/O,
//! so a blocked write does not stop reading; whatever a read has received is in its buffer before
//! it next suspends, so it is cancel-safe.
//! Does not: require `close_notify`. Every protocol within carries its lengths, and detects truncation.

use std::io::{self, BufRead as _, IoSlice, Write as _};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use bytes::{Buf as _, BufMut, Bytes, BytesMut};
use hedgerow_env::{
    Authentication, BoxFuture, NetworkError, PeerProbe, Stream, StreamReader, StreamWriter,
};
use rustls::{AlertDescription, Connection, Error};

use super::{NO_PANIC, config};

/// Bytes that are encrypted or decrypted at once: enough to amortise a system call, few enough to
/// stay in the cache between copies and to hold the lock briefly.
const BATCH_BYTES: usize = 256 << 10;
/// The smallest allocation of a buffer; many small frames share it.
const BUFFER_BYTES: usize = 64 << 10;

/// `stream` with `connection` applied to it. `received` followed the handshake.
pub(super) fn encrypted(
    stream: Stream,
    connection: Connection,
    received: Bytes,
    authentication: Authentication,
) -> Stream {
    apply(stream, connection, received, (authentication, BUFFER_BYTES))
}

/// As [`encrypted`], for one of the many connections of hosts: it keeps no buffer while it is idle.
pub(super) fn encrypted_for_host(
    stream: Stream,
    connection: Connection,
    received: Bytes,
) -> Stream {
    apply(stream, connection, received, (Authentication::Anonymous, 0))
}

fn apply(
    stream: Stream,
    mut connection: Connection,
    received: Bytes,
    (authentication, buffer_bytes): (Authentication, usize),
) -> Stream {
    // A write is bounded by `BATCH_BYTES` instead.
    connection.set_buffer_limit(None);
    let connection = Arc::new(Mutex::new(connection));
    let mut reader = TlsReader {
        inner: stream.reader,
        connection: Arc::clone(&connection),
        plaintext: BytesMut::new(),
        buffer_bytes,
        end: None,
        authentication,
    };
    reader.decrypt(received);
    let writer = TlsWriter {
        inner: stream.writer,
        connection,
        records: BytesMut::new(),
        buffer_bytes,
    };
    Stream {
        reader: Box::new(reader),
        writer: Box::new(writer),
        ..stream
    }
}

/// `stream` as it was before `received` was read from it.
pub(super) fn plaintext(stream: Stream, received: Bytes, authentication: Authentication) -> Stream {
    let reader = Box::new(PlaintextReader {
        inner: stream.reader,
        received,
        authentication,
    });
    Stream { reader, ..stream }
}

/// Hands some of `received`, which is not empty, to `connection`.
pub(super) fn feed(connection: &mut Connection, received: &mut Bytes) -> Result<(), NetworkError> {
    let closed = |reason: String| NetworkError::Closed { reason };
    match connection.read_tls(&mut &received[..]) {
        Ok(0) => return Err(closed("the peer ended TLS".to_owned())),
        Ok(taken) => received.advance(taken),
        Err(error) => return Err(closed(format!("TLS: {error}"))),
    }
    let processed = connection.process_new_packets();
    processed.map(drop).map_err(|error| broken(&error))
}

/// The records that `connection` has to send, collected through `buffer`.
pub(super) fn take_records(
    connection: &mut Connection,
    buffer: &mut BytesMut,
    allocation_bytes_min: usize,
) -> Bytes {
    while connection.wants_write() {
        let written = connection.write_tls(&mut Append(buffer, allocation_bytes_min));
        written.expect("writing to memory does not fail");
    }
    match allocation_bytes_min {
        0 => std::mem::take(buffer).freeze(),
        _ => buffer.split().freeze(),
    }
}

/// A TLS error in an operator's terms.
pub(super) fn broken(error: &Error) -> NetworkError {
    use AlertDescription as Alert;
    let reason = match error {
        Error::InvalidCertificate(_) => {
            format!("the peer's certificate {}", config::problem(error))
        }
        Error::AlertReceived(Alert::CertificateExpired) => {
            "by the peer's clock our certificate has expired, or is not valid yet".to_owned()
        }
        Error::AlertReceived(Alert::UnknownCA | Alert::DecryptError) => {
            "the peer does not trust the authority that signed our certificate".to_owned()
        }
        Error::AlertReceived(
            alert @ (Alert::BadCertificate
            | Alert::UnsupportedCertificate
            | Alert::CertificateUnknown),
        ) => format!("the peer refused our certificate ({alert:?})"),
        other => {
            let reason = format!("TLS: {other}");
            return NetworkError::Closed { reason };
        }
    };
    NetworkError::Untrusted { reason }
}

/// Makes room for `bytes` more. `reserve` reuses the allocation once no slice of it is held.
fn make_room(buffer: &mut BytesMut, bytes: usize, allocation_bytes_min: usize) {
    if buffer.capacity() - buffer.len() < bytes {
        buffer.reserve(bytes.max(allocation_bytes_min));
    }
}

/// A buffer, and its smallest allocation.
struct Append<'a>(&'a mut BytesMut, usize);

impl io::Write for Append<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let total = slices.iter().map(|slice| slice.len()).sum();
        make_room(self.0, total, self.1);
        for slice in slices {
            self.0.extend_from_slice(slice);
        }
        Ok(total)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct TlsReader {
    inner: Box<dyn StreamReader>,
    connection: Arc<Mutex<Connection>>,
    /// Decrypted and not returned yet.
    plaintext: BytesMut,
    /// Its smallest allocation. With 0, it is freed when it is empty.
    buffer_bytes: usize,
    /// How the stream ends after that.
    end: Option<Result<(), NetworkError>>,
    authentication: Authentication,
}

impl TlsReader {
    fn decrypt(&mut self, mut received: Bytes) {
        let mut connection = self.connection.lock().expect(NO_PANIC);
        loop {
            let mut reader = connection.reader();
            // An error means that no more is decrypted yet.
            while let Ok(chunk) = reader.fill_buf() {
                let length = chunk.len();
                if length == 0 {
                    self.end = Some(Ok(()));
                    return;
                }
                make_room(
                    &mut self.plaintext,
                    length + received.len(),
                    self.buffer_bytes,
                );
                self.plaintext.extend_from_slice(chunk);
                reader.consume(length);
            }
            if received.is_empty() || self.end.is_some() {
                return;
            }
            if let Err(error) = feed(&mut connection, &mut received) {
                self.end = Some(Err(error));
            }
        }
    }
}

impl StreamReader for TlsReader {
    fn read(&mut self, maximum: usize) -> BoxFuture<'_, Result<Bytes, NetworkError>> {
        Box::pin(async move {
            while self.plaintext.is_empty() {
                if let Some(end) = &self.end {
                    return end.clone().map(|()| Bytes::new());
                }
                let wanted = maximum.clamp(BUFFER_BYTES, BATCH_BYTES);
                match self.inner.read(wanted).await? {
                    received if received.is_empty() => self.end = Some(Ok(())),
                    received => self.decrypt(received),
                }
            }
            let length = maximum.min(self.plaintext.len());
            if length == self.plaintext.len() && self.buffer_bytes == 0 {
                return Ok(std::mem::take(&mut self.plaintext).freeze());
            }
            Ok(self.plaintext.split_to(length).freeze())
        })
    }

    fn authentication(&self) -> Authentication {
        self.authentication.clone()
    }
}

struct TlsWriter {
    inner: Box<dyn StreamWriter>,
    connection: Arc<Mutex<Connection>>,
    records: BytesMut,
    /// Their smallest allocation. With 0, none is kept between writes.
    buffer_bytes: usize,
}

impl TlsWriter {
    /// Takes a batch from the front of `parts`, and returns its records. Small parts share one.
    fn encrypt(&mut self, parts: &mut [Bytes]) -> Result<Bytes, NetworkError> {
        let mut room = BATCH_BYTES;
        let mut batch = Vec::with_capacity(parts.len());
        for part in parts.iter() {
            let length = part.len().min(room);
            batch.push(IoSlice::new(&part[..length]));
            room -= length;
        }
        let mut connection = self.connection.lock().expect(NO_PANIC);
        let written = connection.writer().write_vectored(&batch);
        let Ok(mut taken @ 1..) = written else {
            let reason = "TLS takes no more data".to_owned();
            return Err(NetworkError::Closed { reason });
        };
        for part in parts {
            let length = part.len().min(taken);
            part.advance(length);
            taken -= length;
        }
        Ok(take_records(
            &mut connection,
            &mut self.records,
            self.buffer_bytes,
        ))
    }
}

impl StreamWriter for TlsWriter {
    fn write(&mut self, mut parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), NetworkError>> {
        Box::pin(async move {
            while parts.iter().any(|part| !part.is_empty()) {
                let records = self.encrypt(&mut parts)?;
                self.inner.write(vec![records]).await?;
            }
            Ok(())
        })
    }

    fn shutdown(&mut self) -> BoxFuture<'_, Result<(), NetworkError>> {
        Box::pin(async move {
            let records = {
                let mut connection = self.connection.lock().expect(NO_PANIC);
                connection.send_close_notify();
                take_records(&mut connection, &mut self.records, self.buffer_bytes)
            };
            self.inner.write(vec![records]).await?;
            self.inner.shutdown().await
        })
    }

    fn allows_coalescing(&self) -> bool {
        self.inner.allows_coalescing()
    }

    fn segment_bytes(&self) -> Option<u32> {
        /// A record's header, content type and tag (RFC 8446 5.2).
        const RECORD_BYTES: u32 = 5 + 1 + 16;
        self.inner.segment_bytes()?.checked_sub(RECORD_BYTES)
    }

    fn peer_probe(&mut self) -> Option<Arc<dyn PeerProbe>> {
        self.inner.peer_probe()
    }
}

struct PlaintextReader {
    inner: Box<dyn StreamReader>,
    received: Bytes,
    authentication: Authentication,
}

impl StreamReader for PlaintextReader {
    fn read(&mut self, maximum: usize) -> BoxFuture<'_, Result<Bytes, NetworkError>> {
        if self.received.is_empty() {
            return self.inner.read(maximum);
        }
        Box::pin(async move { Ok(self.received.split_to(maximum.min(self.received.len()))) })
    }

    fn poll_read_into(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut dyn BufMut,
    ) -> Option<Poll<Result<usize, NetworkError>>> {
        if !self.received.is_empty() {
            return None;
        }
        self.inner.poll_read_into(context, buffer)
    }

    fn authentication(&self) -> Authentication {
        self.authentication.clone()
    }
}
