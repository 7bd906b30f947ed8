//! Takes an ordinary disk from an idle holder whose NBD clients are still connected, as the source
//! of a live migration is.
//!
//! Invariant: the disk moves only to sessions that are newer than all of the holder's, or back from a
//! holder that has written nothing. So a write that waits on a connection which its host has given
//! up cannot take the disk from that host's next connection, and overwrite newer data.
//! Does not: take a disk from iSCSI sessions. Their hosts move it themselves (`access_state`).

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{Generation, Instant, NodeId, event};
use hedgerow_protocol::{IdleHolder, PathAction, PathUse};

use super::volume::Volume;
use crate::attachment::VirtualDisk;

/// A holder without a request for this long is idle: longer than the gaps of a running stream, and
/// short beside the pause of a migration.
const IDLE_TIME: Duration = Duration::from_millis(200);
/// For one call to the holder. One that does not answer is waited for until its lease ends.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// A release and the next attach raise the generation by this much.
const DIRECT_SUCCESSION: u64 = 2;

/// When a volume's sessions began.
#[derive(Default)]
pub(super) struct Takeover(Mutex<SessionAges>);

#[derive(Default, Clone, Copy)]
struct SessionAges {
    /// No present session is older.
    first_opened: Instant,
    last_opened: Instant,
    /// A SCSI port has had a session since `first_opened`.
    has_port: bool,
    /// The generation under which this node last gave the disk away.
    yielded: Option<Generation>,
}

impl Takeover {
    fn state(&self) -> MutexGuard<'_, SessionAges> {
        self.0.lock().expect("no panic under this lock")
    }

    /// A session has begun.
    pub(super) fn opened(&self, now: Instant, is_first: bool) {
        let mut state = self.state();
        state.last_opened = now;
        if is_first {
            (state.first_opened, state.has_port) = (now, false);
        }
    }

    /// The session that has just begun is one of a SCSI port.
    pub(super) fn opened_at_port(&self) {
        self.state().has_port = true;
    }
}

impl SessionAges {
    /// Whether this node may take the disk from `holder`, whose answer has arrived by `now`.
    fn may_take(&self, holder: &IdleHolder, now: Instant) -> bool {
        // The delay of the answer counts against this node, and so does the drift of two clocks.
        let own_age = now.since(self.first_opened) * 5 / 4;
        let is_newer = own_age < Duration::from_millis(holder.session_age_ms);
        let successor = (self.yielded).map(|own| Generation(own.0 + DIRECT_SUCCESSION));
        is_newer || (successor.is_some() && holder.unwritten_since == successor)
    }
}

/// Changes with every request, and with every attachment.
fn activity(disk: &VirtualDisk) -> (Generation, u64) {
    let requests = disk.lease().requests();
    (disk.generation(), requests)
}

impl Volume {
    /// Asks `holder` for the disk. True if it has released it.
    pub(super) async fn take_if_idle(&self, holder: NodeId) -> bool {
        if holder == self.node() || self.clients().is_empty() {
            return false;
        }
        let (client, disk) = (self.path_client(), (self.id(), self.name()));
        let offer = client.call(holder, disk, PathAction::Offer, CALL_TIMEOUT);
        let Some(PathUse::Idle(idle)) = offer.await else {
            return false;
        };
        let state = *self.takeover.state();
        if !state.may_take(&idle, self.env().now()) {
            return false;
        }
        let release = client.call(holder, disk, PathAction::Yield(idle), CALL_TIMEOUT);
        let is_released = release.await == Some(PathUse::Unused);
        if is_released {
            // The holder reports only its last attachment, and may have had another by the next write.
            self.ask_former_holder(holder).await;
        }
        is_released
    }

    fn idle_attachment(&self) -> Option<VirtualDisk> {
        let is_free = !self.takeover.state().has_port && !self.is_clustered();
        let is_idle =
            |disk: &VirtualDisk| disk.lease().state().is_idle() && !self.tags.has_writes();
        self.attached().filter(|disk| is_free && is_idle(disk))
    }

    /// What another node needs to know to take the disk, if it is idle here.
    pub(super) async fn offer(&self) -> Option<IdleHolder> {
        let before = activity(&self.idle_attachment()?);
        self.env().sleep(IDLE_TIME).await;
        let disk = self.idle_attachment()?;
        let age = self.env().now().since(self.takeover.state().last_opened);
        let is_written = disk.lease().state().is_written();
        (activity(&disk) == before).then(|| IdleHolder {
            activity: before,
            session_age_ms: u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
            unwritten_since: (!is_written).then_some(disk.record().generation),
        })
    }

    /// Releases the disk, unless it has been used since the `offer`.
    pub(super) async fn yield_disk(self: &Arc<Self>, offer: &IdleHolder) {
        // A request that comes now waits, and does not begin under the attachment that is ending.
        let Ok(_no_attach) = self.attaching.try_lock() else {
            return;
        };
        let idle = self.idle_attachment();
        let Some(disk) = idle.filter(|disk| activity(disk) == offer.activity) else {
            return;
        };
        self.takeover.state().yielded = Some(disk.generation());
        let (env, name) = (self.env(), self.name());
        event!(
            env,
            Info,
            "volumes",
            "{name}: idle, and wanted at another node"
        );
        self.release().await;
    }
}
