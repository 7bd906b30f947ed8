//! The limits of a [`crate::Server`], which docs/operations/buckets.md states.

use std::time::Duration;

use hedgerow_protocol::OBJECT_PIECE_BYTES;

/// Connections that are served at once. They share the process's descriptors with its stores.
pub(crate) const CONNECTIONS_MAX: usize = 1024;
/// Of those, from one source: enough for a load balancer or a parallel client.
pub(crate) const SOURCE_CONNECTIONS_MAX: usize = 512;

/// The request line and all headers: room for 24 KiB of metadata and tags, and a signature that
/// lists them. A longer head gets 431.
pub(crate) const HEAD_BYTES_MAX: usize = 64 << 10;
/// Headers of one request. More get 431.
pub(crate) const HEADERS_MAX: usize = 512;
/// For a request's head, from its first byte; for a connection's first, from the connect.
pub(crate) const HEAD_TIMEOUT: Duration = Duration::from_secs(15);
/// Between two requests. Longer than the minute after which many clients close a connection.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(75);

/// The slowest that a client may send or read a body.
pub(crate) const BYTES_PER_SECOND_MIN: u64 = 4 << 10;
/// How far a client that sends may fall behind that rate.
pub(crate) const SENDING_LAG_MAX: Duration = Duration::from_secs(30);
/// And one that reads. Its progress shows only once for each [`BUFFER_BYTES`].
pub(crate) const READING_LAG_MAX: Duration = Duration::from_secs(90);

/// The most that is read from a connection, or gathered for it, at once.
pub(crate) const BUFFER_BYTES: usize = 256 << 10;
/// What a request takes beside its body: its head and its futures.
pub(crate) const REQUEST_STATE_BYTES: u64 = 8 << 10;
/// What an upload holds: one piece. Further ones are in flight only while the node has memory to spare.
pub(crate) const UPLOAD_BYTES: u64 = (OBJECT_PIECE_BYTES + BUFFER_BYTES) as u64;
/// And a download: the next piece is read while the end of the last one is sent.
pub(crate) const DOWNLOAD_BYTES: u64 = 2 * OBJECT_PIECE_BYTES as u64;
/// The most that a handler reads of a body that it does not stream.
pub(crate) const DOCUMENT_BYTES: u64 = 4 << 20;
/// What a GET reads before the length of its response is known.
pub(crate) const FIRST_PIECE_BYTES: u64 = OBJECT_PIECE_BYTES as u64;
/// A body up to this size never queues behind large ones.
pub(crate) const SMALL_BODY_BYTES: u64 = 64 << 10;
/// A request that has waited this long for memory gets 503, before clients give up after a minute.
pub(crate) const MEMORY_TIMEOUT: Duration = Duration::from_secs(30);
/// One that has waited this long for the share of the speed limits likewise. It may then wait as long
/// for its bucket's limit.
pub(crate) const LIMITED_TIMEOUT: Duration = Duration::from_secs(20);
/// The requests for buckets with speed limits take at most one in so many of the connections.
pub(crate) const LIMITED_CONNECTIONS_SHARE: usize = 4;

/// The whole life of a connection that is only told that there are too many.
pub(crate) const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);
/// For discarding what a client sends after the last response.
pub(crate) const LINGER_TIMEOUT: Duration = Duration::from_secs(30);
/// Discarding ends after a pause this long.
pub(crate) const LINGER_PAUSE_MAX: Duration = Duration::from_secs(2);
/// For the requests in progress when the server stops. Supervisors commonly kill after 10 s.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(5);
