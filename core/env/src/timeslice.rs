//! [`Timeslice`]: has a long loop of background work yield, so that no client waits behind it.
//!
//! Invariant: it goes by the work that its user reports and reads no clock, so a simulation repeats.

use crate::Env;

/// The work between two yields, in microseconds.
const SLICE_US: usize = 200;
/// About how many bytes are hashed and copied in a microsecond.
const BYTES_PER_US: usize = 4 << 10;

/// The work that one loop has done since it last yielded.
pub struct Timeslice<'a> {
    env: &'a Env,
    spent_us: usize,
}

impl<'a> Timeslice<'a> {
    /// One of which nothing is spent.
    #[must_use]
    pub fn new(env: &'a Env) -> Self {
        Self { env, spent_us: 0 }
    }

    /// Notes work of about so many microseconds, and yields if the slice is used up.
    pub async fn spend(&mut self, microseconds: usize) {
        self.spent_us += microseconds;
        if self.spent_us >= SLICE_US {
            self.spent_us = 0;
            self.env.yield_now().await;
        }
    }

    /// The same for one blob or write, of which `bytes` were hashed or copied.
    pub async fn spend_on(&mut self, bytes: usize) {
        self.spend(2 + bytes / BYTES_PER_US).await;
    }
}
