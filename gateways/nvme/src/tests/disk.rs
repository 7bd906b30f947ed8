//! A disk in memory behind a [`Catalog`], which tests can slow down, fail, mask and move.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use hedgerow_env::{BoxFuture, Env, Latch};
use hedgerow_ports::{
    BlockDevice, BlockError, BlockSession, Claim, ClaimState, Geometry, OpenError, OperationTag,
    Peer,
};

use crate::{Catalog, Listing, Opened, Refusal, Subsystem};

pub(super) const IDENTITY: [u8; 16] = *b"0123456789abcdef";
pub(super) const BLOCKS: u64 = 8192;
pub(super) const PORT: u16 = 3;

pub(super) struct Disk {
    env: Env,
    state: Mutex<State>,
    pub(super) reverted: Latch<()>,
}

pub(super) struct State {
    pub(super) geometry: Geometry,
    pub(super) bytes: Vec<u8>,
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
    /// What the next requests return instead of happening.
    pub(super) errors: VecDeque<BlockError>,
    /// How long a write that starts now takes. Cancelling does not stop it.
    pub(super) write_time: Duration,
    /// Writes wait in a QoS queue until they are cancelled.
    pub(super) is_throttled: bool,
    cancelled: BTreeSet<OperationTag>,
    pub(super) sessions: usize,
    pub(super) lost_hosts: usize,
    pub(super) resignations: usize,
    /// A controller is reported to wait behind another machine with its host NQN.
    pub(super) has_namesake: bool,
}

impl Disk {
    pub(super) fn new(env: &Env) -> Arc<Self> {
        let state = State {
            geometry: Geometry::new(512, BLOCKS),
            bytes: vec![0; at(BLOCKS * 512)],
            refusal: None,
            secrets: None,
            is_allowed: true,
            is_list_fresh: true,
            used_bytes: None,
            is_deleted: false,
            is_standby: false,
            claim: ClaimState::Held,
            listings: Vec::new(),
            errors: VecDeque::new(),
            write_time: Duration::ZERO,
            is_throttled: false,
            cancelled: BTreeSet::new(),
            sessions: 0,
            lost_hosts: 0,
            resignations: 0,
            has_namesake: false,
        };
        Arc::new(Self {
            env: env.clone(),
            state: Mutex::new(state),
            reverted: Latch::new(),
        })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// The first byte of a block.
    pub(super) fn byte_of(&self, block: u64) -> u8 {
        self.state().bytes[at(block * 512)]
    }
}

fn at(offset: u64) -> usize {
    offset.try_into().unwrap()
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
            self.0.state().sessions += 1;
            let reverted = self.0.reverted.clone();
            let session = BlockSession {
                device: Arc::new(Device(Arc::clone(&self.0), true)),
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
        self.0.state().geometry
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
        Arc::new(Device(Arc::clone(&self.0), false))
    }

    fn state(&self) -> ClaimState {
        self.0.state().claim
    }

    fn resign(&self) {
        self.0.state().resignations += 1;
    }
}

/// The flag says whether it is that of a session.
struct Device(Arc<Disk>, bool);

type Call<T> = BoxFuture<'static, Result<T, BlockError>>;

impl Drop for Device {
    fn drop(&mut self) {
        self.0.state().sessions -= usize::from(self.1);
    }
}

impl BlockDevice for Device {
    fn client_lost(&self) {
        self.0.state().lost_hosts += 1;
    }

    fn geometry(&self) -> Geometry {
        self.0.state().geometry
    }

    fn is_throttled(&self) -> bool {
        self.0.state().is_throttled
    }

    fn read(&self, first_byte: u64, length_bytes: u32) -> Call<Bytes> {
        let mut state = self.0.state();
        let data = &state.bytes[at(first_byte)..at(first_byte + u64::from(length_bytes))];
        let data = Bytes::copy_from_slice(data);
        std::future::ready(state.errors.pop_front().map_or(Ok(data), Err)).boxed()
    }

    fn write(&self, first_byte: u64, data: Bytes, tag: OperationTag) -> Call<()> {
        assert!(!data.is_empty() && (at(first_byte) | data.len()).is_multiple_of(512));
        let disk = Arc::clone(&self.0);
        let mut state = self.0.state();
        let (error, time) = (state.errors.pop_front(), state.write_time);
        Box::pin(async move {
            error.map_or(Ok(()), Err)?;
            while disk.state().is_throttled {
                if disk.state().cancelled.remove(&tag) {
                    return Err(BlockError::Cancelled);
                }
                disk.env.sleep(Duration::from_millis(100)).await;
            }
            disk.env.sleep(time).await;
            disk.state().bytes[at(first_byte)..][..data.len()].copy_from_slice(&data);
            Ok(())
        })
    }

    fn write_zeroes(&self, first_byte: u64, length: u64, _: bool, tag: OperationTag) -> Call<()> {
        self.write(first_byte, vec![0; at(length)].into(), tag)
    }

    fn flush(&self) -> Call<()> {
        std::future::ready(Ok(())).boxed()
    }

    fn cancel(&self, tag: OperationTag) -> BoxFuture<'static, ()> {
        self.0.state().cancelled.insert(tag);
        std::future::ready(()).boxed()
    }
}
