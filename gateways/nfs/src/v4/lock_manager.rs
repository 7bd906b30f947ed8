//! What the lock manager of NFSv3 does with the state of a share, and the check of its hosts.
//!
//! Invariant: a lock has no lease. It ends when it is unlocked, when its host has restarted or wants it
//! through a new mount, or when the operator has taken the host's access away.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use hedgerow_env::event;
use hedgerow_namespace::files::{FileError, FileSystem, FormerGateway};

use super::Server;
use super::attached::Attached;
use super::ranges::ByteLock;
use super::state::{Denied, NlmHost, NlmLock, NlmOwner};
use super::wire::Status;
use crate::nlm::monitor;
use crate::rpc::Peer;

/// Status monitors that are asked at the same time.
const ASKED_AT_ONCE: usize = 16;

/// Why a lock is not granted.
#[derive(Debug)]
pub(crate) enum NlmRefusal {
    /// This lock of this process, or with 0 of NFSv4, is in the way.
    Denied {
        lock: ByteLock,
        process: u32,
    },
    /// A conflicting lock may yet be reclaimed.
    Grace,
    /// The share has too many.
    Full,
    /// Try again; it may have taken effect.
    Unavailable,
    Failed,
}

impl From<Status> for NlmRefusal {
    fn from(status: Status) -> Self {
        match status {
            Status::GRACE => Self::Grace,
            Status::NOSPC => Self::Full,
            Status::DELAY => Self::Unavailable,
            _ => Self::Failed,
        }
    }
}

fn refuse(denied: Option<Denied>) -> Result<(), NlmRefusal> {
    denied.map_or(Ok(()), |Denied { lock, process, .. }| {
        Err(NlmRefusal::Denied { lock, process })
    })
}

impl Server {
    pub(crate) async fn nlm_test(
        &self,
        files: FileSystem,
        lock: NlmLock<'_>,
    ) -> Result<(), NlmRefusal> {
        let share = self.attach(files).await?;
        self.follow_host(&share, lock, false).await;
        refuse((self.grant(&share, |state| state.nlm_test(lock, self.env.now()))).await?)
    }

    pub(crate) async fn nlm_lock(
        &self,
        files: FileSystem,
        lock: NlmLock<'_>,
        host: NlmHost,
    ) -> Result<(), NlmRefusal> {
        let share = self.attach(files).await?;
        self.follow_host(&share, lock, true).await;
        refuse((self.grant(&share, |state| state.nlm_lock(lock, host, self.env.now()))).await?)?;
        // The lock may stand in memory, so the client must ask until it knows.
        share.save().await.map_err(|_| NlmRefusal::Unavailable)
    }

    pub(crate) async fn nlm_unlock(
        &self,
        files: FileSystem,
        lock: NlmLock<'_>,
    ) -> Result<(), NlmRefusal> {
        let share = self.attach(files).await?;
        // A holder whose lease has lapsed would not know a lock that its successor has granted.
        (share.files.attributes(share.files.root()).await).map_err(Status::from)?;
        self.follow_host(&share, lock, false).await;
        self.grant(&share, |state| state.nlm_unlock(lock)).await?;
        share.save().await.map_err(|_| NlmRefusal::Unavailable)
    }

    /// `peer` has mounted the share. Marks its locks at the gateways that do not serve it any more.
    pub(crate) async fn nlm_mounted(
        &self,
        files: FileSystem,
        peer: &Peer,
    ) -> Result<(), FileError> {
        let unavailable = |_| FileError::Unavailable("the share's locks cannot be read".into());
        let (share, address) = (self.attach(files).await.map_err(unavailable)?, peer.address);
        let gateways = share.change(|state| state.nlm_gateways_of(address));
        for former in gateways.into_iter().filter(|it| *it != peer.gateway) {
            let fate = self.shares.former_gateway(former, peer.gateway, address);
            if fate.await == FormerGateway::Left {
                share.change(|state| state.nlm_mark(address, former, true));
            }
        }
        Ok(())
    }

    /// Deals with the locks that the caller's host has in the file through gateways that it has left.
    /// Only a call that `takes` the lock releases any.
    async fn follow_host(
        &self,
        share: &Attached,
        lock @ (file, owner, _): NlmLock<'_>,
        takes: bool,
    ) {
        // The mount through this gateway is in use after all.
        share.change(|state| state.nlm_mark(owner.address, owner.gateway, false));
        for former in share.change(|state| state.nlm_other_gateways(lock)) {
            let fate = (self.shares).former_gateway(former, owner.gateway, owner.address);
            match fate.await {
                FormerGateway::Replaced => share.change(|state| state.nlm_inherit(owner, former)),
                FormerGateway::Left
                    if takes && share.change(|state| state.nlm_release_left(lock, former)) =>
                {
                    let (id, address) = (file.share, owner.address);
                    let text = "released a lock of an earlier mount through another node";
                    event!(self.env, Info, "nfs", "{id}: {address}: {text}");
                }
                _ => {}
            }
        }
    }

    /// Whether the owner holds a part of the range, and whether it holds the whole lock.
    pub(crate) async fn nlm_held(
        &self,
        files: FileSystem,
        lock: NlmLock<'_>,
    ) -> Result<(bool, bool), FileError> {
        let share = self.attach(files).await.map_err(|_| FileError::Unknown)?;
        Ok(share.change(|state| state.nlm_held(lock)))
    }

    /// Releases the locks of hosts that have restarted or lost their access. It asks the monitors of
    /// those whose locks are in somebody's way, or of all.
    pub(super) async fn check_hosts(self: Arc<Self>, share: Arc<Attached>, asks_all: bool) {
        let (id, env) = (share.files.root().share, &self.env);
        let Ok(_alone) = share.monitoring.try_lock() else {
            return;
        };
        let asked = Vec::from_iter(share.change(|state| state.nlm_monitored(asks_all)));
        let mut states = BTreeMap::new();
        for some in asked.chunks(ASKED_AT_ONCE) {
            let asking = some.iter().map(|host| monitor::state_of(env, *host));
            states.extend(some.iter().copied().zip(join_all(asking).await));
        }
        // A node that is about to release a share knows none of its exports.
        let exported = (self.shares.share(id).await.ok()).filter(|it| !it.exports.is_empty());
        let is_void = |owner: &NlmOwner, host: NlmHost| {
            let state = states.get(&owner.address).copied().flatten();
            let is_fenced = exported.as_ref().is_some_and(|share| {
                let export = share.export_for(owner.address);
                export.is_none_or(|export| export.is_read_only && host.could_write)
            });
            is_fenced || (host.is_monitored && state.is_some_and(|state| state > host.state))
        };
        for address in share.change(|state| state.nlm_release(is_void)) {
            let why = "it has restarted, or its export has changed";
            event!(
                env,
                Info,
                "nfs",
                "{id}: released the locks of {address}: {why}"
            );
        }
    }
}
