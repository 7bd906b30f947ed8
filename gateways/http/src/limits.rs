//! The limits of a [`crate::Server`], which docs/limits.md states.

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
/// What a streamed body holds at most: the pieces on their way to or from the store, and one more.
pub(crate) const STREAM_BYTES: usize = 5 * OBJECT_PIECE_BYTES;
/// Memory of all bodies in flight: about 200 large ones.
pub(crate) const BODIES_BYTES_MAX: usize = 1 << 30;
/// Of that, for one source.
pub(crate) const SOURCE_BODIES_BYTES_MAX: usize = BODIES_BYTES_MAX / 4 * 3;
/// A body up to this size is not counted, so that it never queues behind large ones.
pub(crate) const SMALL_BODY_BYTES: u64 = 64 << 10;
/// A request that has waited this long for memory gets 503, before clients give up after a minute.
pub(crate) const MEMORY_TIMEOUT: Duration = Duration::from_secs(30);

/// The whole life of a connection that is only told that there are too many.
pub(crate) const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);
/// For discarding what a client sends after the last response.
pub(crate) const LINGER_TIMEOUT: Duration = Duration::from_secs(30);
/// Discarding ends after a pause this long.
pub(crate) const LINGER_PAUSE_MAX: Duration = Duration::from_secs(2);
/// For the requests in progress when the server stops. Supervisors commonly kill after 10 s.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(5);
