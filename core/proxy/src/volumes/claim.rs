//! [`VolumeClaim`]: a handle on a volume that is bound to one attachment.
//!
//! Invariant: no request through it begins under another attachment. Another node can write only
//! after this attachment was released or fenced, so a late write through a claim never replaces
//! what a host has written there.
//! Does not: wait until all containers are fenced. Each is fenced before its first use, so a host's
//! retry shuts out the first attempt of the same write.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_ports::{BlockDevice, BlockError, Claim, ClaimState};

use super::device::Device;
use super::volume::Volume;
use crate::attachment::VirtualDisk;

/// How long a node that has resigned leaves the disk to the others, which ask for it every second.
const RESIGN_TIME: Duration = Duration::from_secs(10);

struct VolumeClaim {
    volume: Arc<Volume>,
    disk: VirtualDisk,
    device: Arc<Device>,
}

impl Volume {
    /// Attaches the disk unless another port uses it. `scope` is that of the claim's operation tags.
    pub(super) async fn claim(self: Arc<Self>, scope: u64) -> Result<Arc<dyn Claim>, BlockError> {
        // The caller may go away at any time, and nobody would release an attachment in mid-adoption.
        let (this, env) = (Arc::clone(&self), self.env().clone());
        let attaching = async move { this.attach_for(true).await };
        let disk = env.to_the_end("volume-claim", attaching).await?;
        let device = Device::of_claim(Arc::clone(&self), scope, disk.clone());
        Ok(Arc::new(VolumeClaim {
            volume: self,
            disk,
            device: Arc::new(device),
        }))
    }
}

impl Claim for VolumeClaim {
    fn device(&self) -> Arc<dyn BlockDevice> {
        Arc::<Device>::clone(&self.device)
    }

    fn state(&self) -> ClaimState {
        if active(Mutant::ClaimOutlivesAttachment) {
            return ClaimState::Held;
        }
        match (self.volume.holds(&self.disk), self.disk.lease().holds()) {
            (true, true) => ClaimState::Held,
            (true, false) => ClaimState::Lapsed,
            (false, _) => ClaimState::Ended,
        }
    }

    fn resign(&self) {
        // Without a lease the root takes the disk away by itself, or cannot give it to anybody.
        if self.state() != ClaimState::Held {
            return;
        }
        let (volume, disk) = (Arc::clone(&self.volume), self.disk.clone());
        volume.stand_by(RESIGN_TIME);
        self.volume.env().spawn("volume-resign", async move {
            match volume.holds(&disk) {
                true => volume.proxy.current_session().abandon_disk(&disk).await,
                false => volume.release().await,
            }
        });
    }
}
