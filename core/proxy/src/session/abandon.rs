//! Gives up a disk whose writes cannot be finished, so that a node which reaches its shards gets it.
//!
//! Invariant: the attachment is lost here before the root hears of it, so nothing is read from its
//! caches once another node holds the disk. That node recovers the disk as after a crash.

use hedgerow_protocol::{PathCommand, RootCommand};

use super::Session;
use crate::attachment::VirtualDisk;
use crate::timeouts::BACKOFF;

impl Session {
    /// Unlike [`crate::Proxy::detach`] it waits for no shard. Returns once the root has answered, or the
    /// lease has ended.
    pub(crate) async fn abandon_disk(&self, disk: &VirtualDisk) {
        let session = self.id();
        disk.lose("no request succeeds at this node");
        // Nobody may release it in the ordinary way now, which would raise no floor.
        self.remove_if(disk.id(), |kept| kept.is_same(disk));
        let (disk, writer, mut backoff) = (disk.id(), disk.writer(), BACKOFF);
        let command = RootCommand::Paths(PathCommand::Abandon { disk, writer });
        while self.root(command.clone()).await.is_err()
            && self.with(|state| state.session == session && !state.stopping)
        {
            self.env.sleep(backoff.next_pause()).await;
        }
    }
}
