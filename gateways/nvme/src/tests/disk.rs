//! A disk in memory behind a [`Catalog`], which tests can slow down, fail, mask and move.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::FutureExt as _;
use hedgerow_env::{BoxFuture, Env, Latch};
use hedgerow_ports::memory::MemoryDisk;
use hedgerow_ports::{
    BlockDevice, BlockError, BlockSession, Claim, ClaimState, Geometry, OpenError, Peer,
};

use crate::{Catalog, Listing, Opened, Refusal, Subsystem};

pub(super) const IDENTITY: [u8; 16] = *b"0123456789abcdef";
pub(super) const BLOCKS: u64 = 8192;
pub(super) const PORT: u16 = 3;

pub(super) struct Disk {
    env: Env,
    pub(super) device: MemoryDisk,
    state: Mutex<State>,
    pub(super) reverted: Latch<()>,
}

pub(super) struct State {
    pub(super) refusal: Option<Refusal>,
    pub(super) secrets: Option<crate::Secrets>,
    pub(super) is_allowed: bool,
    pub(super) is_list_fresh: bool,
    pub(super) used_bytes: Option<u64>,
    /// Only a fresh list shows it.
    pub(super) is_deleted: bool,
    /// Another node uses the disk.
    pub(super) is_standby: bool,
    pub(super) claim: ClaimState,
    pub(super) listings: Vec<Listing>,
    pub(super) resignations: usize,
    /// A controller is reported to wait behind another machine with its host NQN.
    pub(super) has_namesake: bool,
}

impl Disk {
    pub(super) fn new(env: &Env) -> Arc<Self> {
        let state = State {
            refusal: None,
            secrets: None,
            is_allowed: true,
            is_list_fresh: true,
            used_bytes: None,
            is_deleted: false,
            is_standby: false,
            claim: ClaimState::Held,
            listings: Vec::new(),
            resignations: 0,
            has_namesake: false,
        };
        Arc::new(Self {
            env: env.clone(),
            device: MemoryDisk::strict(env, Geometry::new(512, BLOCKS)),
            state: Mutex::new(state),
            reverted: Latch::new(),
        })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// The first byte of a block.
    pub(super) fn byte_of(&self, block: u64) -> u8 {
        self.device.state().content.read(block * 512, 1)[0]
    }
}

/// The catalog, the subsystem and the claim of the disk.
pub(super) struct Disks(pub(super) Arc<Disk>);

impl Catalog for Disks {
    fn open<'a>(
        &'a self,
        disk: &'a str,
        identity: [u8; 16],
        host: &'a Peer,
    ) -> BoxFuture<'a, Result<Opened, Refusal>> {
        static UNUSED: std::sync::LazyLock<crate::Secrets> =
            std::sync::LazyLock::new(|| crate::auth::tests::secrets(0, None));
        match self.0.state().secrets {
            Some(_) => Box::pin(async { Err(Refusal::NeedsAuthentication) }),
            None => self.open_proven(disk, identity, host, &UNUSED),
        }
    }

    fn secrets<'a>(
        &'a self,
        _: &'a str,
        _: [u8; 16],
        _: &'a Peer,
    ) -> BoxFuture<'a, Result<(crate::Secrets, u16), Refusal>> {
        let secrets = self.0.state().secrets.clone();
        Box::pin(async { Ok((secrets.ok_or(Refusal::NeedsAuthentication)?, PORT)) })
    }

    fn open_proven<'a>(
        &'a self,
        disk: &'a str,
        identity: [u8; 16],
        _host: &'a Peer,
        _proven: &'a crate::Secrets,
    ) -> BoxFuture<'a, Result<Opened, Refusal>> {
        Box::pin(async move {
            self.0.state().refusal.clone().map_or(Ok(()), Err)?;
            if (disk, identity) != ("d", IDENTITY) || !self.is_allowed() {
                return Err(OpenError::NotFound.into());
            }
            let reverted = self.0.reverted.clone();
            let session = BlockSession {
                device: Arc::new(self.0.device.session()),
                withdrawn: async move { reverted.wait().await }.boxed(),
            };
            let subsystem: Arc<dyn Subsystem> = Arc::new(Self(Arc::clone(&self.0)));
            Ok((subsystem, session))
        })
    }

    fn discover<'a>(&'a self, _host: &'a Peer) -> BoxFuture<'a, Result<Vec<Listing>, OpenError>> {
        Box::pin(async { Ok(self.0.state().listings.clone()) })
    }

    fn last_listings(&self, _host: &Peer) -> Option<Vec<Listing>> {
        Some(self.0.state().listings.clone())
    }
}

impl Subsystem for Disks {
    fn port(&self) -> u16 {
        PORT
    }

    fn geometry(&self) -> Geometry {
        self.0.device.geometry()
    }

    fn refresh(&self) -> BoxFuture<'_, bool> {
        let mut state = self.0.state();
        state.is_allowed &= !state.is_deleted;
        std::future::ready(state.is_list_fresh).boxed()
    }

    fn used_bytes(&self) -> BoxFuture<'_, Option<u64>> {
        std::future::ready(self.0.state().used_bytes).boxed()
    }

    fn listed(&self) -> BoxFuture<'_, ()> {
        self.0.env.sleep(Duration::from_secs(1))
    }

    fn is_allowed(&self) -> bool {
        self.0.state().is_allowed
    }

    fn is_standby(&self) -> bool {
        self.0.state().is_standby
    }

    fn has_other_paths(&self) -> bool {
        true
    }

    fn note_namesake(&self, namesake: Option<&Peer>) {
        self.0.state().has_namesake = namesake.is_some();
    }

    fn claim(&self) -> BoxFuture<'static, Result<Arc<dyn Claim>, BlockError>> {
        let claim: Arc<dyn Claim> = Arc::new(Self(Arc::clone(&self.0)));
        let claimed = (!self.is_standby()).then_some(claim);
        std::future::ready(claimed.ok_or(BlockError::Unavailable)).boxed()
    }
}

impl Claim for Disks {
    fn device(&self) -> Arc<dyn BlockDevice> {
        Arc::new(self.0.device.handle())
    }

    fn state(&self) -> ClaimState {
        self.0.state().claim
    }

    fn resign(&self) {
        self.0.state().resignations += 1;
    }
}
