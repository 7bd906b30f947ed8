//! [`Decodes`]: when a container whose reads need decoding has its placements looked up again.

use std::time::Duration;

use hedgerow_env::Instant;

/// While reads are decoded, the placement is looked up this often: a substitute may have the fragment by now.
const LOOK_PERIOD: Duration = Duration::from_secs(5);

/// Whether a container's reads had to be decoded since its placements were last looked up.
#[derive(Debug, Default)]
pub(crate) struct Decodes {
    has_any: bool,
    look_at: Instant,
}

impl Decodes {
    /// A read had to be decoded.
    pub(crate) fn note(&mut self) {
        self.has_any = true;
    }

    /// Whether the caller is to look the placements up now.
    pub(crate) fn take_due(&mut self, now: Instant) -> bool {
        let is_due = now >= self.look_at && std::mem::take(&mut self.has_any);
        if is_due {
            self.look_at = now + LOOK_PERIOD;
        }
        is_due
    }
}
