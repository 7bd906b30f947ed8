//! [`Remounts`]: tells a share's holder of each new mount, so that a host which has left a dead node
//! is not blocked by the locks that it had there.
//!
//! Invariant: a host's lock calls wait until the holder has heard of its mount, or cannot be told.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use bytes::Bytes;
use hedgerow_env::{Env, VirtualDiskId};
use hedgerow_namespace::files::{FileError, Route, ShareService};

use super::Turn;
use crate::dispatch::SMALL_REPLY_BYTES;
use crate::forward::{forward, route};
use crate::rpc::{Call, Peer, program};
use crate::v4;
use crate::wait::Wait;
use crate::xdr::Encoder;

/// The procedure with which a gateway reports a mount. Clients cannot call it.
pub(super) const MOUNTED: u32 = 1000;

type Pending = BTreeMap<(IpAddr, VirtualDiskId), Weak<Turn>>;

pub(crate) struct Remounts {
    env: Env,
    shares: Arc<dyn ShareService>,
    state: Arc<v4::Server>,
    pending: Mutex<Pending>,
}

impl Remounts {
    pub(crate) fn new(
        env: &Env,
        shares: Arc<dyn ShareService>,
        state: Arc<v4::Server>,
    ) -> Arc<Self> {
        Arc::new(Self {
            env: env.clone(),
            shares,
            state,
            pending: Mutex::default(),
        })
    }

    fn pending(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().expect("no panic under this lock")
    }

    /// Reports in the background that `peer` has mounted `share`.
    pub(crate) fn report(self: &Arc<Self>, peer: &Peer, share: VirtualDiskId) {
        let (mut pending, key) = (self.pending(), (peer.address, share));
        pending.retain(|_, turn| turn.strong_count() > 0);
        if pending.contains_key(&key) {
            return;
        }
        let turn = Arc::<Turn>::default();
        pending.insert(key, Arc::downgrade(&turn));
        let turn = turn.try_lock_owned().expect("it is new");
        let (this, port) = (Arc::clone(self), peer.port);
        let peer = Peer {
            port,
            ..Peer::new(peer.address, peer.gateway)
        };
        self.env.spawn("nlm-mounted", async move {
            let telling = Wait::new(&this.env, &peer).retry(|| this.tell_holder(&peer, share));
            // After a failure the locks stay, until the host mounts once more.
            telling.await.ok();
            drop(turn);
        });
    }

    /// Waits for a report that is under way.
    pub(super) async fn reported(&self, address: IpAddr, share: VirtualDiskId) {
        let turn = self
            .pending()
            .get(&(address, share))
            .and_then(Weak::upgrade);
        if let Some(turn) = turn {
            drop(turn.lock().await);
        }
    }

    pub(super) async fn tell_holder(
        &self,
        peer: &Peer,
        share: VirtualDiskId,
    ) -> Result<(), FileError> {
        let holder = match route(&*self.shares, peer, share).await? {
            Route::Here(files) => return self.state.nlm_mounted(files, peer).await,
            Route::Away(holder) => holder,
        };
        let call = Call {
            xid: 0,
            program: program::NLM,
            version: 4,
            procedure: MOUNTED,
            user: None,
            header_bytes: 0,
            arguments: Bytes::new(),
        };
        let (to, context) = ((&*self.shares, holder), Encoder::default());
        match forward(to, (peer, &call), SMALL_REPLY_BYTES, context).await {
            // An unknown outcome is not retried, since the host's lock requests wait for this report.
            Ok(_) | Err(FileError::Unknown) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
