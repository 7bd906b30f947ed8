//! Releases a shared attachment that no host uses, so that the disk's other holder can be alone.
//! A multipath host has a session at every node, and reads through each when it logs in.
//!
//! Invariants: no write begins under an attachment that is being released; one with an NBD connection
//! stays, since that connection could not enter the next.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::{Generation, Instant, event};

use super::volume::Volume;
use crate::attachment::VirtualDisk;
use crate::cipher::Keys;

/// A shared attachment without a request for this long is released.
const IDLE_TIME: Duration = Duration::from_secs(30);

/// Changes with every request, and with every attachment.
type Activity = (Generation, u64);

/// What a volume knows of the use of its shared attachment.
#[derive(Default)]
pub(super) struct IdleSharer {
    /// The last activity, and when it was first seen.
    seen: Mutex<Option<(Activity, Instant)>>,
    /// Each [`KeepAttached`] has a clone.
    connections: Arc<()>,
    /// Those of the released disk, while hosts have sessions: their failover must not need the key
    /// service.
    keys: Mutex<Option<Arc<Keys>>>,
}

/// Keeps an idle shared attachment until it is dropped.
pub(super) struct KeepAttached {
    _connection: Arc<()>,
}

fn activity(disk: &VirtualDisk) -> Activity {
    (disk.record().generation, disk.lease().requests())
}

impl IdleSharer {
    pub(super) fn keep_attached(&self) -> KeepAttached {
        let _connection = Arc::clone(&self.connections);
        KeepAttached { _connection }
    }

    pub(super) fn set_keys(&self, keys: Option<Arc<Keys>>) {
        *self.keys.lock().expect("no panic under this lock") = keys;
    }

    fn is_idle(&self, disk: &VirtualDisk, now: Instant) -> bool {
        let mut seen = self.seen.lock().expect("no panic under this lock");
        let present = activity(disk);
        seen.take_if(|(last, _)| *last != present);
        let (_, since) = *seen.get_or_insert((present, now));
        disk.lease().is_shared()
            && disk.lease().state().is_idle()
            && Arc::strong_count(&self.connections) == 1
            && now.since(since) >= IDLE_TIME
    }
}

impl Volume {
    /// Called once a second.
    pub(super) fn release_if_idle_sharer(self: &Arc<Self>) {
        if self.clients().is_empty() {
            self.idle_sharer.set_keys(None);
        }
        let shared = self.attached().filter(|disk| disk.lease().is_shared());
        if !shared.is_some_and(|disk| self.idle_sharer.is_idle(&disk, self.env().now())) {
            return;
        }
        let this = Arc::clone(self);
        self.env().spawn("volume-release", async move {
            // A request that comes now waits, and attaches the disk anew.
            let Ok(_no_attach) = this.attaching.try_lock() else {
                return;
            };
            let (env, name) = (this.env(), this.name());
            let is_unused = |disk: &VirtualDisk| {
                this.idle_sharer.is_idle(disk, env.now()) && !this.tags.has_writes()
            };
            if let Some(disk) = this.take_attachment_if(is_unused) {
                event!(
                    env,
                    Info,
                    "volumes",
                    "{name}: shared and idle, releasing it"
                );
                let _ended = this.detach(disk.clone()).await;
                this.proxy.held_keys().keep(disk.record(), disk.keys());
                this.idle_sharer.set_keys(Some(Arc::clone(disk.keys())));
            }
        });
    }
}
