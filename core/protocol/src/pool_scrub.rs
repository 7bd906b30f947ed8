//! [`PeriodicScrub`]: how far the periodic scrub of a pool has come.

use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{PoolReport, decode, encode};

/// The field of a [`PoolReport`] that holds the envelope [`PeriodicScrub`].
pub const TAG_POOL_SCRUB: u16 = 162;

/// The passes of a pool's scrub, by its node's clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PeriodicScrub {
    /// When the last whole pass ended, if one has.
    pub ended_seconds_ago: Option<u64>,
    /// When the pass under way began, if there is one.
    pub began_seconds_ago: Option<u64>,
    /// What that has verified.
    pub done_bytes: u64,
    /// About what a pass has to verify.
    pub live_bytes: u64,
}

impl PoolReport {
    /// How far its scrub has come; `None` from a node of an earlier release.
    #[must_use]
    pub fn scrub(&self) -> Option<PeriodicScrub> {
        decode(self.extensions.get(TAG_POOL_SCRUB)?).ok()
    }

    /// Sets [`PoolReport::scrub`].
    pub fn set_scrub(&mut self, scrub: &PeriodicScrub) {
        self.extensions.set(TAG_POOL_SCRUB, encode(scrub).to_vec());
    }
}

envelope! { PeriodicScrub = 331 v 1 }
