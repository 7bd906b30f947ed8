//! The backoff and the time-outs that several layers share.

use std::time::Duration;

use hedgerow_env::Backoff;

/// Pause between attempts that failed for reasons which pass.
pub(crate) const BACKOFF_FIRST: Duration = Duration::from_millis(20);

/// The pause doubles up to this.
pub(crate) const BACKOFF_MAX: Duration = Duration::from_millis(640);

pub(crate) const BACKOFF: Backoff = Backoff::new(BACKOFF_FIRST, BACKOFF_MAX);

/// How long a read is tried before it is answered [`crate::IoError::Unavailable`]; initiators time out
/// after 30 s or more.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(25);

/// How long peers are asked for a newer shard table and topology.
pub(crate) const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a request of the background fencing is tried before it is made again.
pub(crate) const FENCE_TIMEOUT: Duration = Duration::from_secs(5);

/// One look-up at the shard.
pub(crate) const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(3);

/// A placement question to the shard.
pub(crate) const PLACE_TIMEOUT: Duration = Duration::from_secs(2);

/// One member is given this long to gather W before another is asked to.
pub(crate) const STORE_TIMEOUT: Duration = Duration::from_millis(1000);

/// How long a write is offered to full stores before it is withdrawn, unless it asks for longer.
/// Space that is being freed comes back within a few seconds (collection every second, compaction
/// behind it).
pub const NO_SPACE_TIMEOUT: Duration = Duration::from_secs(5);
