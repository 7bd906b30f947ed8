//! [`Link`]: requests to one peer, within its bandwidth limit and this node's memory.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::Env;
use hedgerow_mirror::{Pacer, RoundBalance};
use hedgerow_protocol::{
    MIRROR_READ_BYTES_MAX, MirrorId, MirrorPull, MirrorPulled, PeerRecord, PointDescription,
    PointId, encode,
};
use tokio::sync::Semaphore;

use super::MirrorDriver;
use super::replies::malformed_reply;
use crate::control::AdminError;

/// For the list of mirrors. On a busy link it queues behind a few seconds of data.
pub(crate) const POLL_TIMEOUT: Duration = Duration::from_secs(8);
/// For everything else. The first batches of a round take this long at 50 kbit/s.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(40);
/// Sending and receiving may each use this fraction of the node's memory.
const MEMORY_DIVISOR: u64 = 32;
/// More batches at once would only queue on the connection.
const BATCHES_MAX: usize = 32;

/// The batches that a node may have in memory. Each is there twice: plain and compressed.
pub(super) struct MirrorMemory {
    pub(super) sending: Semaphore,
    pub(super) receiving: Semaphore,
}

impl MirrorMemory {
    pub(super) fn new(env: &Env) -> Self {
        let fitting = env.tuning().memory_bytes / MEMORY_DIVISOR / (2 * MIRROR_READ_BYTES_MAX);
        let batches = usize::try_from(fitting).map_or(BATCHES_MAX, |it| it.clamp(2, BATCHES_MAX));
        Self {
            sending: Semaphore::new(batches),
            receiving: Semaphore::new(batches),
        }
    }
}

/// Shared by all rounds with one peer.
pub(super) struct Link {
    pub(super) driver: Arc<MirrorDriver>,
    state: Mutex<(Arc<PeerRecord>, Pacer)>,
    /// Of each mirror's last round that ran out of room, since listing its changes takes long.
    balances: Mutex<BTreeMap<MirrorId, (PointId, RoundBalance)>>,
}

impl Link {
    pub(super) fn new(driver: Arc<MirrorDriver>, peer: PeerRecord) -> Self {
        let state = Mutex::new((Arc::new(peer), Pacer::default()));
        Self {
            driver,
            state,
            balances: Mutex::default(),
        }
    }

    pub(super) fn balance(&self, mirror: MirrorId, point: PointId) -> Option<RoundBalance> {
        let balances = self.balances.lock().expect("no panic under this lock");
        (balances.get(&mirror).filter(|it| it.0 == point)).map(|it| it.1)
    }

    pub(super) fn note_balance(&self, mirror: MirrorId, point: PointId, balance: RoundBalance) {
        let mut balances = self.balances.lock().expect("no panic under this lock");
        balances.insert(mirror, (point, balance));
    }

    fn state(&self) -> MutexGuard<'_, (Arc<PeerRecord>, Pacer)> {
        self.state.lock().expect("no panic under this lock")
    }

    pub(super) fn peer(&self) -> Arc<PeerRecord> {
        Arc::clone(&self.state().0)
    }

    /// Running rounds follow the new addresses and limit at once.
    pub(super) fn update(&self, peer: PeerRecord) {
        self.state().0 = Arc::new(peer);
    }

    /// Waits for the link's turn, and returns the reply with its size.
    pub(super) async fn pull(
        &self,
        request: MirrorPull,
        expected_bytes: u64,
    ) -> Result<(MirrorPulled, u64), AdminError> {
        let (env, peer) = (&self.driver.env, self.peer());
        self.state().1.set_limit(peer.bandwidth_limit());
        let wait = self.state().1.charge(env.now(), expected_bytes);
        if !wait.is_zero() {
            env.sleep(wait).await;
        }
        let reply = Box::pin(self.driver.control.pull(&peer, request, TRANSFER_TIMEOUT)).await?;
        let bytes = match &reply {
            MirrorPulled::Packed(packed, _) => packed.len(),
            other => encode(other).len(),
        } as u64;
        self.state().1.settle(expected_bytes, bytes);
        Ok((reply, bytes))
    }

    pub(super) async fn describe(
        &self,
        mirror: MirrorId,
        point: PointId,
    ) -> Result<PointDescription, AdminError> {
        match self.pull(MirrorPull::Describe(mirror, point), 0).await?.0 {
            MirrorPulled::Point(description) if !description.members.is_empty() => Ok(description),
            _ => Err(malformed_reply()),
        }
    }
}
