//! [`Proof`]: lets an NBD connection write under an attachment only if no other node has written
//! since the connection opened, or since its last write. See docs/protocol/late-writes.md.
//!
//! NBD has no ping, so a node cannot ask whether a client still wants a write that has waited.
//! Invariant: a proof that has failed stays failed.
//! Does not: order the connections of one node. The gateway does.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Generation, NodeId, PeerProbe, event};
use hedgerow_ports::BlockError;
use hedgerow_protocol::{DiskRecord, PathAction, PathUse};

use super::idle_sharer::KeepAttached;
use super::volume::Volume;
use crate::attachment::{HolderHistory, Tenure, VirtualDisk};

/// A former holder that takes longer to answer counts as a writer.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// What a volume knows of the disk's holders, itself included.
pub(super) struct Holders(Mutex<Known>);

struct Known {
    own: NodeId,
    history: HolderHistory,
    /// This node's newest attachment, until it is known to have ended.
    present: Option<VirtualDisk>,
    /// This node's last attachment that has ended.
    ended: Option<Tenure>,
}

fn holder_of(record: &DiskRecord) -> Option<NodeId> {
    record.attachments.first().map(|held| held.session.node)
}

impl Holders {
    pub(super) fn new(own: NodeId, record: &DiskRecord) -> Self {
        Self(Mutex::new(Known {
            own,
            history: HolderHistory::new(own, record.generation, holder_of(record)),
            present: None,
            ended: None,
        }))
    }

    /// Brings this node's own tenure up to date first, since snapshots extend it at any time.
    fn known(&self) -> MutexGuard<'_, Known> {
        let mut known = self.0.lock().expect("no panic under this lock");
        if let Some(disk) = known.present.take() {
            let has_ended = disk.is_lost();
            let tenure = Tenure {
                holder: Some(known.own),
                first: disk.record().generation,
                last: disk.generation(),
                may_have_written: disk.lease().state().is_written(),
            };
            known.history.record(tenure);
            match has_ended {
                true => known.ended = Some(tenure),
                false => known.present = Some(disk),
            }
        }
        known
    }

    /// Takes in the disk's record from a list. That of a clustered disk proves nothing.
    pub(super) fn listed(&self, record: &DiskRecord) {
        let mut known = self.known();
        if !record.policy.clustered {
            known.history.observe(record.generation, holder_of(record));
        }
    }

    /// This node holds the disk under `disk` from now on.
    pub(super) fn attached(&self, disk: &VirtualDisk) {
        let (mut known, granted) = (self.known(), disk.record());
        if disk.held_since() != granted.generation {
            return;
        }
        if !disk.lease().is_shared() {
            known.present = Some(disk.clone());
            return;
        }
        // The disk has become clustered, and this node joins the holder that it knew. That is a
        // succession like any other, but what follows it is not seen.
        let (own, newest) = (known.own, known.history.newest().holder);
        let holders = granted.attachments.iter().map(|held| held.session.node);
        if newest.is_some() && holders.filter(|node| *node != own).eq(newest) {
            known.history.observe(granted.generation, Some(own));
        }
    }

    /// Whether the newest tenure is the one with which this node began to hold `disk`.
    fn ends_with(&self, disk: &VirtualDisk) -> bool {
        let known = self.known();
        let newest = known.history.newest();
        newest.holder == Some(known.own)
            && (newest.first..=newest.last).contains(&disk.held_since())
    }

    /// The answer to [`PathAction::LastAttachment`].
    pub(super) fn last_attachment(&self) -> PathUse {
        let report = |tenure: Tenure| PathUse::Ended {
            first: tenure.first,
            last: tenure.last,
            is_written: tenure.may_have_written || active(Mutant::ReaderEndsProof),
        };
        self.known().ended.map_or(PathUse::Unused, report)
    }
}

impl Volume {
    /// Asks a former holder how long its attachment lasted, and whether it wrote.
    pub(super) async fn ask_former_holder(&self, node: NodeId) {
        let (client, disk) = (self.path_client(), (self.id(), self.name()));
        let asking = client.call(node, disk, PathAction::LastAttachment, REPORT_TIMEOUT);
        if let Some(PathUse::Ended {
            first,
            last,
            is_written,
        }) = asking.await
        {
            self.holders.known().history.record(Tenure {
                holder: Some(node),
                first,
                last,
                may_have_written: is_written,
            });
        }
    }
}

/// The proof of one connection.
pub(super) struct Proof {
    client: String,
    /// [`VirtualDisk::held_since`] of the attachment that it writes under; 0 before its first write.
    entered: AtomicU64,
    /// `None` once no further attachment may be entered. Locked while nodes are asked.
    basis: tokio::sync::Mutex<Option<Basis>>,
    has_logged: AtomicBool,
    _kept: KeepAttached,
}

#[derive(Clone, Copy)]
struct Basis {
    /// No other node may have written from this generation on.
    since: Generation,
    /// The other node that held the disk at the open, as a migration's source does. It may write
    /// until the connection's first write.
    exempt: Option<NodeId>,
}

impl Proof {
    /// For a connection that opens an ordinary disk now.
    pub(super) fn of_ordinary(volume: &Volume, client: &str, kept: KeepAttached) -> Self {
        let newest = volume.holders.known().history.newest();
        let basis = Basis {
            since: newest.last,
            exempt: newest.holder.filter(|holder| *holder != volume.node()),
        };
        Self {
            client: client.to_owned(),
            entered: AtomicU64::new(0),
            basis: Some(basis).into(),
            has_logged: AtomicBool::new(false),
            _kept: kept,
        }
    }

    /// For a connection that opens a clustered disk under `disk`. Its other holders write without
    /// raising the generation, so nothing can be proven about a later attachment.
    pub(super) fn of_clustered(disk: &VirtualDisk, client: &str, kept: KeepAttached) -> Self {
        Self {
            client: client.to_owned(),
            entered: AtomicU64::new(disk.held_since().0),
            basis: None.into(),
            has_logged: AtomicBool::new(false),
            _kept: kept,
        }
    }

    /// Whether the connection may write under `disk` without a further proof.
    pub(super) fn covers(&self, disk: &VirtualDisk) -> bool {
        disk.held_since().0 <= self.entered.load(Ordering::Acquire)
            || active(Mutant::NbdEntersWithoutProof)
    }

    /// Lets the connection write under `disk` from now on.
    ///
    /// # Errors
    /// [`BlockError::OutcomeUnknown`], which closes the connection: its writes may be outdated. A
    /// client that still wants them reconnects, and sends them again.
    pub(super) async fn enter(
        &self,
        volume: &Volume,
        disk: &VirtualDisk,
        host: Option<&dyn PeerProbe>,
    ) -> Result<(), BlockError> {
        let mut basis = self.basis.lock().await;
        if self.covers(disk) {
            return Ok(());
        }
        let Some(Basis { since, exempt }) = *basis else {
            return Err(self.refuse(volume));
        };
        let check = || volume.holders.known().history.check(since, exempt);
        let mut asked = Vec::new();
        while let Some(node) = (check().err().into_iter().flatten()).find(|it| !asked.contains(it))
        {
            asked.push(node);
            volume.ask_former_holder(node).await;
        }
        // The exempt node may have served the successor of a client that has gone.
        let has_left = exempt.is_some() && host.is_some_and(PeerProbe::has_closed);
        // The disk has become clustered, and the history may lack this attachment.
        let is_recorded = !volume.is_clustered() || volume.holders.ends_with(disk);
        if check().is_err() || has_left || !is_recorded {
            *basis = None;
            return Err(self.refuse(volume));
        }
        let (since, exempt) = (disk.held_since(), None);
        *basis = (!disk.lease().is_shared()).then_some(Basis { since, exempt });
        self.entered.store(since.0, Ordering::Release);
        Ok(())
    }

    fn refuse(&self, volume: &Volume) -> BlockError {
        if !self.has_logged.swap(true, Ordering::Relaxed) {
            let (env, name, client) = (volume.env(), volume.name(), &self.client);
            event!(
                env,
                Warn,
                "volumes",
                "{name}: closing a connection of {client:?}: another node may have written to the \
                 disk since it opened, so its writes may be outdated"
            );
        }
        BlockError::OutcomeUnknown
    }
}
