//! [`Initiator`]: what [`Host`](super::Host) needs of iSCSI and of NVMe/TCP.
//!
//! Invariant: an initiator reads its state from sysfs, and runs no tool for a disk that it has not
//! been asked to attach. So a host needs only what its own volumes' protocols need.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::error::Result;

/// How long a device may take to appear or grow. Another node may have to release the disk first.
pub(super) const DEVICE_TIMEOUT: Duration = Duration::from_secs(60);

/// The caller holds the volume's lock during each asynchronous call.
#[tonic::async_trait]
pub(super) trait Initiator: Send + Sync {
    /// Whether the disk has a session or a controller, even one that is down.
    fn is_connected(&self, disk: &str) -> bool;

    /// The path of the disk's device, if it is attached.
    fn device(&self, disk: &str) -> Option<String>;

    /// Connects to `urls`, preferring the first ones, and returns the device.
    async fn attach(&self, disk: &str, urls: &[String]) -> Result<String>;

    /// Has the kernel read the disk's size again. Returns the size that the device has so far.
    async fn rescan(&self, disk: &str) -> Result<u64>;

    /// Removes the device, which is not mounted, and all of its paths.
    async fn detach(&self, disk: &str) -> Result<()>;

    /// The attached disks whose paths [`Self::update_paths`] may have to change.
    fn disks_to_update(&self) -> BTreeSet<String>;

    /// Adds paths to portals that were down when the disk was attached, or that are new.
    async fn update_paths(&self, disk: &str) -> Result<()>;
}
