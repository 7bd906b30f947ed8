//! [`Catalog`]: what the gateway needs from its node, and the names of subsystems.
//!
//! Invariant: a subsystem's name contains its disk's identity, so a host never reaches a new disk
//! that has taken an old one's name.

use std::sync::Arc;

use hedgerow_env::BoxFuture;
use hedgerow_ports::{BlockError, BlockSession, Claim, Geometry, OpenError, Peer};
use thiserror::Error;

use crate::auth::Secrets;

/// What the name of every subsystem begins with.
const NQN_PREFIX: &str = "nqn.2026-11.io.hedgerow:";
/// The well-known name of the discovery subsystem.
pub const DISCOVERY_NQN: &str = "nqn.2014-08.org.nvmexpress.discovery";

/// The NVMe qualified name of the subsystem that serves a disk.
#[must_use]
pub fn subsystem_nqn(disk: &str, identity: [u8; 16]) -> String {
    format!("{NQN_PREFIX}{disk}:{:032x}", u128::from_be_bytes(identity))
}

/// The disk's name and identity in a result of [`subsystem_nqn`].
pub(crate) fn parse_nqn(nqn: &str) -> Option<(&str, [u8; 16])> {
    let (disk, digits) = nqn.strip_prefix(NQN_PREFIX)?.rsplit_once(':')?;
    let identity = u128::from_str_radix(digits, 16).ok()?.to_be_bytes();
    (subsystem_nqn(disk, identity) == nqn).then_some((disk, identity))
}

/// A disk that a host has opened, and the session that keeps the disk attached.
pub type Opened = (Arc<dyn Subsystem>, BlockSession);

/// The disks that a gateway serves. `host` has the host's NQN as its name.
pub trait Catalog: Send + Sync {
    /// Opens a session of `host` on the disk that has this name and identity.
    ///
    /// # Errors
    /// [`Refusal`].
    fn open<'a>(
        &'a self,
        disk: &'a str,
        identity: [u8; 16],
        host: &'a Peer,
    ) -> BoxFuture<'a, Result<Opened, Refusal>>;

    /// What `host` must prove for a disk whose [`Catalog::open`] needs authentication, and the number
    /// of this node's port. It opens no session.
    ///
    /// # Errors
    /// [`Refusal::NeedsAuthentication`] if the disk has only the login of another protocol.
    fn secrets<'a>(
        &'a self,
        _disk: &'a str,
        _identity: [u8; 16],
        _host: &'a Peer,
    ) -> BoxFuture<'a, Result<(Secrets, u16), Refusal>> {
        Box::pin(std::future::ready(Err(Refusal::NeedsAuthentication)))
    }

    /// As [`Catalog::open`], for a host that has proved these secrets.
    ///
    /// # Errors
    /// [`Refusal::NeedsAuthentication`] if they are no longer the disk's.
    fn open_proven<'a>(
        &'a self,
        _disk: &'a str,
        _identity: [u8; 16],
        _host: &'a Peer,
        _proven: &'a Secrets,
    ) -> BoxFuture<'a, Result<Opened, Refusal>> {
        Box::pin(std::future::ready(Err(Refusal::NeedsAuthentication)))
    }

    /// The subsystems that `host` may open.
    ///
    /// # Errors
    /// [`OpenError::Unavailable`] until the list of disks is known.
    fn discover<'a>(&'a self, host: &'a Peer) -> BoxFuture<'a, Result<Vec<Listing>, OpenError>>;

    /// As [`Catalog::discover`], but from the last list of disks, so it asks no other node.
    /// With `None`, hosts get no event when their discovery log changes.
    fn last_listings(&self, _host: &Peer) -> Option<Vec<Listing>> {
        None
    }
}

/// One disk as one host sees it. The methods that return no future are cheap, and do not block.
pub trait Subsystem: Send + Sync {
    /// The number of this node's port: from 1, and unique in the cluster.
    fn port(&self) -> u16;

    /// The disk's shape in the last list of disks.
    fn geometry(&self) -> Geometry;

    /// Fetches a list of disks that is newer than this call. False if there is none in time.
    fn refresh(&self) -> BoxFuture<'_, bool>;

    /// Measures the bytes that the disk has allocated. `None` if they are not known in time.
    fn used_bytes(&self) -> BoxFuture<'_, Option<u64>> {
        Box::pin(std::future::ready(None))
    }

    /// Resolves when the next list of disks has been requested, with or without an answer.
    fn listed(&self) -> BoxFuture<'_, ()>;

    /// Whether the host may still use the disk at this node.
    fn is_allowed(&self) -> bool;

    /// Whether the disk has other secrets than those that the host has proved, if any.
    fn has_new_secrets(&self) -> bool {
        false
    }

    /// Whether the disk was last known to be in use at another node.
    fn is_standby(&self) -> bool;

    /// Whether another node that is not down offers the disk too.
    fn has_other_paths(&self) -> bool;

    /// The host's controller waits behind that of `namesake`, which seems to be another machine
    /// with the same host NQN. It is called every second while that lasts, and then with `None`.
    fn note_namesake(&self, _namesake: Option<&Peer>) {}

    /// Takes the disk, unless a live node uses it. It may wait for the lease of a dead one.
    fn claim(&self) -> BoxFuture<'static, Result<Arc<dyn Claim>, BlockError>>;
}

/// A subsystem in the discovery log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listing {
    /// Its name.
    pub nqn: String,
    /// The number and the `host:port` of each port that offers it.
    pub ports: Vec<(u16, String)>,
}

impl Listing {
    /// The subsystem `nqn` at these `ports`.
    #[must_use]
    pub fn new(nqn: String, ports: Vec<(u16, String)>) -> Self {
        Self { nqn, ports }
    }
}

/// Why a host gets no controller.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Refusal {
    /// As for any gateway.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The host gets the answer for a disk that does not exist; only the log differs.
    #[error("the disk's access rules do not allow this host NQN and address")]
    Masked,
    /// Prove the disk's NVMe secret, or give it one.
    #[error("the disk demands a login, and has no NVMe secret or has just got a new one")]
    NeedsAuthentication,
    /// Use iSCSI. The text names the kind of disk.
    #[error("NVMe/TCP does not serve {0}")]
    Unsupported(&'static str),
    /// Retry when another controller of the disk has closed.
    #[error("this node has no free controller id for the disk")]
    NoControllerId,
    /// Use another node, or raise this node's `memory`.
    #[error("the node's `memory` allows no more connections")]
    NoConnections,
}
