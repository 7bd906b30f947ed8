//! The periodic scrub of a pool, as `status` shows it.

use serde::Serialize;
use utoipa::ToSchema;

/// When a pool's data was last verified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct PoolScrub {
    /// Seconds since the last whole pass ended; `null` before the first has.
    pub age_seconds: Option<u64>,
    /// How far the pass under way has come; `null` between two passes.
    pub percent: Option<u64>,
}

impl From<hedgerow_protocol::PeriodicScrub> for PoolScrub {
    fn from(scrub: hedgerow_protocol::PeriodicScrub) -> Self {
        let percent = scrub.done_bytes.saturating_mul(100) / scrub.live_bytes.max(1);
        Self {
            age_seconds: scrub.ended_seconds_ago,
            percent: scrub.began_seconds_ago.map(|_| percent.min(99)),
        }
    }
}
