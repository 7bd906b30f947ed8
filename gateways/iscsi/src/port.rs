//! The catalog through which the target finds its logical units, and the rules for target names.
//!
//! The block port itself is in `hedgerow-ports`, and re-exported here.
//! Does not: know of containers, generations or replicas.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
pub use hedgerow_ports::{BlockDevice, BlockError, Geometry, OpenError, OperationTag, Peer};
use thiserror::Error;

/// The longest iSCSI name, in bytes (RFC 7143 4.2.7.1: 223).
pub const NAME_BYTES_MAX: usize = 223;

/// The authority part of every target name that this product makes.
pub const TARGET_NAME_PREFIX: &str = "iqn.2026-11.io.hedgerow:";

/// One logical unit of a target.
#[derive(Clone)]
pub struct LogicalUnit {
    /// Where its blocks are.
    pub device: Arc<dyn BlockDevice>,
    /// 128 bits which name the disk for ever and everywhere (NAA and EUI designators, serial
    /// number): the same disk through two portals shows the same identity.
    pub identity: [u8; 16],
    /// The disk's name, for the T10 vendor designator.
    pub name: String,
}

impl fmt::Debug for LogicalUnit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("LogicalUnit")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// A CHAP user and secret.
#[derive(Clone, PartialEq, Eq)]
pub struct ChapAccount {
    /// CHAP_N.
    pub user: String,
    /// The shared secret (RFC 7143 12.1.3 asks for 96 bits or more).
    pub secret: Vec<u8>,
}

impl ChapAccount {
    /// The account of `user` while its secret cannot be had. Logins to its target are told to
    /// retry, and the sessions of that user stay.
    #[must_use]
    pub fn unavailable(user: String) -> Self {
        let secret = Vec::new();
        Self { user, secret }
    }

    pub(crate) fn is_unavailable(&self) -> bool {
        self.secret.is_empty()
    }
}

impl fmt::Debug for ChapAccount {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("ChapAccount")
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

/// The CHAP credentials that guard a target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChapCredentials {
    /// What the initiator must prove.
    pub initiator: ChapAccount,
    /// What the target proves when the initiator asks (mutual CHAP).
    pub target: Option<ChapAccount>,
}

/// A target as the catalog knows it now.
#[derive(Debug, Clone)]
pub struct TargetDescription {
    /// The iSCSI name, usually made by [`target_name`].
    pub name: String,
    /// Logical units by number; LUN 0 should exist.
    pub units: BTreeMap<u16, LogicalUnit>,
    /// Without credentials anybody may log in.
    pub chap: Option<ChapCredentials>,
    /// This portal's addresses (`host:port`) for SendTargets; when empty, the address that the
    /// initiator connected to. Those of other portals come from [`BlockDevice::paths`].
    pub portals: Vec<String>,
}

impl TargetDescription {
    /// Whether it asks for CHAP with a secret that cannot be had now.
    pub(crate) fn lacks_secret(&self) -> bool {
        self.chap.as_ref().is_some_and(|chap| {
            let mut accounts = std::iter::once(&chap.initiator).chain(&chap.target);
            accounts.any(ChapAccount::is_unavailable)
        })
    }

    /// The target's ports, which are those of its first unit.
    pub(crate) fn paths(&self) -> Option<Arc<hedgerow_ports::Paths>> {
        self.units.values().next()?.device.paths()
    }
}

/// Lists the targets of this portal; disks come and go while it runs.
pub trait TargetCatalog: Send + Sync {
    /// The names that discovery shows, in order.
    fn target_names(&self) -> Vec<String>;

    /// The target of that name, if it is exported here now.
    fn find(&self, name: &str) -> Option<TargetDescription>;

    /// Whether the two methods above answer from a copy that may be stale. Every login then waits
    /// for [`TargetCatalog::refresh`].
    fn is_cached(&self) -> bool {
        false
    }

    /// Brings the copy up to date for a login to `target` (in lower case), or for discovery.
    ///
    /// # Errors
    /// It is not known whether the target exists: the initiator is told to retry.
    fn refresh<'a>(&'a self, _target: Option<&'a str>) -> BoxFuture<'a, Result<(), OpenError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// [`TargetCatalog::refresh`] for a login of `peer`, to whom a masked target is unknown.
    ///
    /// # Errors
    /// As [`TargetCatalog::refresh`].
    fn refresh_for<'a>(
        &'a self,
        target: Option<&'a str>,
        _peer: &'a Peer,
    ) -> BoxFuture<'a, Result<(), OpenError>> {
        self.refresh(target)
    }

    /// LUN masking: whether `peer` may discover the target `name` and have a session on it.
    fn is_visible(&self, _name: &str, _peer: &Peer) -> bool {
        true
    }

    /// Decides whether an authenticated `initiator` (its name in lower case) may open a session.
    ///
    /// # Errors
    /// [`OpenError`]: the login is refused.
    fn admit(&self, _target: &TargetDescription, _initiator: &str) -> Result<Admission, OpenError> {
        Ok(Admission::default())
    }
}

/// A catalog's permission for one session, which the target keeps until the session has ended.
#[derive(Default)]
pub struct Admission {
    _guard: Option<Box<dyn Send + Sync>>,
    device: Option<Arc<dyn BlockDevice>>,
    /// In a mutex only because a future is not `Sync`.
    withdrawn: Option<std::sync::Mutex<BoxFuture<'static, ()>>>,
}

impl Admission {
    /// A permission that drops `guard` when the session ends.
    #[must_use]
    pub fn holding(guard: impl Send + Sync + 'static) -> Self {
        Self {
            _guard: Some(Box::new(guard)),
            ..Self::default()
        }
    }

    /// A permission that drops `device` when the session ends, and tells it if the initiator
    /// [was lost](BlockDevice::client_lost).
    #[must_use]
    pub fn of_device(device: Arc<dyn BlockDevice>) -> Self {
        Self {
            device: Some(device),
            ..Self::default()
        }
    }

    /// As [`Admission::of_device`]. The target also ends the session when that is withdrawn.
    #[must_use]
    pub fn of_session(session: hedgerow_ports::BlockSession) -> Self {
        Self {
            withdrawn: Some(session.withdrawn.into()),
            ..Self::of_device(session.device)
        }
    }

    /// True once, when the permission has been withdrawn. Until then `waker` is woken at that.
    pub(crate) fn poll_withdrawn(&mut self, waker: &std::task::Waker) -> bool {
        let mut context = std::task::Context::from_waker(waker);
        let is_ready = |future: &mut std::sync::Mutex<BoxFuture<'static, ()>>| {
            let future = future.get_mut().expect("it is never locked");
            future.as_mut().poll(&mut context).is_ready()
        };
        self.withdrawn.take_if(is_ready).is_some()
    }

    pub(crate) fn initiator_lost(&self) {
        if let Some(device) = &self.device {
            device.client_lost();
        }
    }
}

impl fmt::Debug for Admission {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Admission")
    }
}

/// The target name of a disk: `iqn.2026-11.io.hedgerow:<disk name>`.
///
/// # Errors
/// The disk's name holds a character that an iSCSI name may not have, or is empty or too long.
pub fn target_name(disk_name: &str) -> Result<String, NameError> {
    let name = format!("{TARGET_NAME_PREFIX}{disk_name}");
    if disk_name.is_empty() {
        return Err(NameError::Empty);
    }
    if name.len() > NAME_BYTES_MAX {
        return Err(NameError::TooLong { bytes: name.len() });
    }
    match disk_name.chars().find(|c| !is_name_character(*c)) {
        Some(character) => Err(NameError::Character { character }),
        None => Ok(name),
    }
}

/// RFC 3722: lower-case letters, digits, dash, dot and colon.
fn is_name_character(character: char) -> bool {
    character.is_ascii_lowercase()
        || character.is_ascii_digit()
        || matches!(character, '-' | '.' | ':')
}

/// Why a disk's name cannot be part of an iSCSI name.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum NameError {
    /// There is no name.
    #[error("a disk that is exported over iSCSI needs a name")]
    Empty,
    /// Over [`NAME_BYTES_MAX`].
    #[error("the iSCSI name would have {bytes} bytes, more than {NAME_BYTES_MAX}")]
    TooLong {
        /// The length it would have.
        bytes: usize,
    },
    /// Not one of a-z, 0-9, dash, dot, colon.
    #[error("{character:?} may not stand in an iSCSI name (a-z, 0-9, '-', '.', ':')")]
    Character {
        /// The first offender.
        character: char,
    },
}
