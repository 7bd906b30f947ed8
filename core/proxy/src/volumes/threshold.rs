//! Measures a volume that has a thin-provisioning threshold, while it is attached here.
//!
//! Invariant: a measurement reads all of the disk's blob rows, so it runs for at most a twentieth
//! of the time.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::Instant;
use hedgerow_ports::SpaceThreshold;

use super::volume::Volume;

/// The least pause between measurements.
const PAUSE_MIN: Duration = Duration::from_secs(3);
/// The pause after a measurement, in multiples of the time that it took.
const PAUSE_FACTOR: u32 = 20;
/// Enough for tens of millions of blobs.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(60);

/// The threshold and the usage of one volume.
#[derive(Default)]
pub(super) struct Threshold(Mutex<ThresholdState>);

#[derive(Default)]
struct ThresholdState {
    percent: Option<u8>,
    used_bytes: u64,
    next_at: Option<Instant>,
}

impl Threshold {
    fn state(&self) -> MutexGuard<'_, ThresholdState> {
        self.0.lock().expect("no panic under this lock")
    }

    pub(super) fn set_percent(&self, percent: Option<u8>) {
        self.state().percent = percent;
    }
}

impl Volume {
    pub(super) fn space_threshold(&self) -> Option<SpaceThreshold> {
        let (percent, used_bytes) = {
            let state = self.threshold.state();
            (state.percent?, state.used_bytes)
        };
        let geometry = self.geometry();
        let blocks = (geometry.block_count * u64::from(percent)).div_ceil(100);
        Some(SpaceThreshold {
            limit_bytes: blocks * u64::from(geometry.block_size_bytes),
            used_bytes,
        })
    }

    /// Called once a second.
    pub(super) fn measure_if_due(self: &Arc<Self>) {
        let (began, is_attached) = (self.env().now(), self.attached().is_some());
        {
            let mut state = self.threshold.state();
            if state.percent.is_none() || !is_attached || state.next_at > Some(began) {
                return;
            }
            state.next_at = Some(began + MEASURE_TIMEOUT + PAUSE_MIN);
        }
        let this = Arc::clone(self);
        self.env().spawn("volume-usage", async move {
            let (groups, record) = (this.proxy.groups(), this.record());
            let usage = groups.disk_usage(&record, MEASURE_TIMEOUT).await;
            let (now, mut state) = (this.env().now(), this.threshold.state());
            state.next_at = Some(now + PAUSE_MIN);
            if let Ok(usage) = usage {
                state.used_bytes = usage.logical_bytes();
                state.next_at = Some(now + PAUSE_MIN.max(now.since(began) * PAUSE_FACTOR));
            }
        });
    }
}
