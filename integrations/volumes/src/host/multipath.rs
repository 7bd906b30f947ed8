//! [`Multipath`]: has the host's multipathd join the paths of a disk into one device.
//!
//! Invariant: it changes only the maps of the drivers' own disks, and never the configuration.

use super::command::Tool;
use super::multipath_config;
use super::sysfs::Map;
use crate::error::{Kind, Result};

/// What the UUIDs of multipathd's maps begin with. The disk's WWID follows.
const UUID_PREFIX: &str = "mpath-";

pub(super) struct Multipath {
    multipath: Tool,
    multipathd: Tool,
}

impl Multipath {
    /// `prefix` is what comes before a tool's name in the command that runs it on the host.
    pub(super) fn new(prefix: &str) -> Self {
        Self {
            multipath: Tool::new(&format!("{prefix} multipath")),
            multipathd: Tool::new(&format!("{prefix} multipathd")),
        }
    }

    pub(super) fn map_over(path: &str) -> Option<Map> {
        Map::over(path, UUID_PREFIX)
    }

    /// Fails unless multipathd runs, has a device section for Hedgerow, and does not blacklist it.
    /// Its defaults fail I/O 5 s after the last path is lost, which is worse than a single path
    /// that waits for its node.
    pub(super) async fn check_configured(&self) -> Result<()> {
        let config = self.multipathd.output(&["show", "config"]).await?;
        match multipath_config::obstacle(&config) {
            Some(obstacle) => Err(Kind::Host.because(obstacle)),
            None => Ok(()),
        }
    }

    /// Adds the SCSI device `path` to its disk's map, which is created if need be. Fails until udev
    /// has identified the device.
    pub(super) async fn add(&self, path: &str) -> Result<()> {
        // With `find_multipaths strict`, multipathd takes only the WWIDs that are listed.
        self.multipath.run(&["-a", path], &[]).await?;
        let name = path.trim_start_matches("/dev/");
        self.multipathd.run(&["add", "path", name], &[]).await
    }

    /// Gives the map the size of its paths.
    pub(super) async fn resize(&self, map: &Map) -> Result<()> {
        (self.multipathd.run(&["resize", "map", &map.name], &[])).await
    }

    /// Fails while the map is open.
    pub(super) async fn remove(&self, map: &Map) -> Result<()> {
        // Unlisted first, or an event of one of its paths could bring the map back.
        self.multipath.run(&["-w", &map.id], &[1]).await?;
        // Queued I/O, such as that of udev's probes, would keep it open.
        let unqueue = ["disablequeueing", "map", &map.name];
        self.multipathd.run(&unqueue, &[1]).await?;
        let removed = self.multipathd.run(&["del", "map", &map.name], &[]).await;
        if removed.is_err() {
            let queue = ["restorequeueing", "map", &map.name];
            self.multipathd.run(&queue, &[1]).await?;
        }
        removed
    }
}
