//! [`Controller`]: one association of a host with a subsystem, set up in the order that Linux uses.
//!
//! Invariant: the path's state and the namespace's size are read again only after an event or an ANA
//! error. A target that forgets an event therefore leaves them stale, as it would in Linux.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use hedgerow_env::{Env, Latch};
use tokio::sync::Notify;

use super::pdu::Codec;
use super::queue::{Queue, Transport};
use super::request::{ANY_CONTROLLER, Request};
use super::{Command, HostConfig, HostError, Namespace, ana, require};

const DISCOVERY_NQN: &str = "nqn.2014-08.org.nvmexpress.discovery";
/// The sizes of queues in Linux.
const ADMIN_ENTRIES: u16 = 32;
const IO_ENTRIES: u16 = 128;
/// Between two reads of the controller's status.
const STATUS_PAUSE: Duration = Duration::from_millis(100);
/// Before a namespace is identified again after a transient error.
const SCAN_PAUSE: Duration = Duration::from_secs(1);

const CAPABILITIES: u32 = 0x00;
const CONFIGURATION: u32 = 0x14;
const STATUS: u32 = 0x1c;
/// CC.EN, with entries of 64 and 16 bytes.
const ENABLE: u32 = 1 | (6 << 16) | (4 << 20);
const SHUT_DOWN: u32 = 1 << 14;
/// A mask for CSTS, and the value to wait for.
const READY: (u64, u64) = (1, 1);
const SHUTDOWN_COMPLETE: (u64, u64) = (3 << 2, 2 << 2);

const NUMBER_OF_QUEUES: u32 = 0x07;
const EVENT_CONFIGURATION: u32 = 0x0b;
/// The notices for a changed namespace and a changed path.
const NOTICES: u32 = (1 << 8) | (1 << 11);
const CHANGED_NAMESPACES_LOG: u8 = 0x04;
const ANA_LOG: u8 = 0x0c;
const DISCOVERY_LOG: u8 = 0x70;
/// The host's own limit of a transfer, as a power of two of the smallest page, 4 KiB.
const TRANSFER_SHIFT_MAX: u8 = 8;
const DISCOVERY_ENTRY_BYTES: usize = 1024;
/// Entries of the discovery log that one request reads. Each request costs a round trip.
const DISCOVERY_PAGE_ENTRIES: usize = 32;
/// The statuses that say that a path has another ANA state.
const ANA_ERRORS: std::ops::RangeInclusive<u16> = 0x301..=0x303;

/// A connected controller. Dropping it abandons it.
pub struct Controller {
    transport: Transport,
    admin: Arc<Admin>,
    queues: Vec<Queue>,
    turn: AtomicUsize,
}

/// What Identify Controller has reported.
struct Identity {
    /// The data that the host may put into an I/O capsule.
    capsule_bytes: usize,
    transfer_bytes_max: usize,
    /// Those of [`NOTICES`] that the controller can send.
    notices: u32,
    /// `None` if the controller does not report ANA.
    ana_log_bytes: Option<usize>,
}

/// The admin queue, and what it has told.
struct Admin {
    queue: Queue,
    identity: Identity,
    namespace_id: u32,
    is_strict: bool,
    namespace: Mutex<Namespace>,
    changed: Notify,
    path_is_stale: Notify,
    size_is_stale: Notify,
}

impl Controller {
    /// Connects to the subsystem at `address`. May take for ever: use a deadline.
    ///
    /// # Errors
    /// No connection, or the target refused a step.
    pub async fn connect(env: &Env, address: &str, config: &HostConfig) -> Result<Self, HostError> {
        let (transport, queue, id) = enable(env, address, config).await?;
        let identity = queue.call(Request::identify_controller()).await?.data;
        let admin = Arc::new(Admin {
            queue,
            identity: check_identity(&identity, id, config)?,
            namespace_id: config.namespace,
            is_strict: config.is_strict,
            namespace: Mutex::default(),
            changed: Notify::new(),
            path_is_stale: Notify::new(),
            size_is_stale: Notify::new(),
        });
        admin.read_path().await?;
        let queues = open_io_queues(&transport, &admin.queue, id, config).await?;
        if admin.identity.notices != 0 {
            let notices = Request::set_feature(EVENT_CONFIGURATION, admin.identity.notices);
            admin.queue.call(notices).await?;
            transport.spawn("nvme-host-events", Arc::clone(&admin).watch_events());
        }
        transport.spawn("nvme-host-path", Arc::clone(&admin).watch_path());
        admin.read_size().await?;
        transport.spawn("nvme-host-size", Arc::clone(&admin).watch_size(env.clone()));
        Ok(Self {
            transport,
            admin,
            queues,
            turn: AtomicUsize::new(0),
        })
    }

    /// The most bytes that one Read or Write may move: the target's MDTS, and at most 1 MiB.
    #[must_use]
    pub fn transfer_bytes_max(&self) -> usize {
        self.admin.identity.transfer_bytes_max
    }

    /// What the controller last reported.
    #[must_use]
    pub fn namespace(&self) -> Namespace {
        *self.admin.namespace()
    }

    /// Waits until the namespace differs from `seen`.
    ///
    /// # Errors
    /// The controller has ended.
    pub async fn changed(&self, seen: Namespace) -> Result<Namespace, HostError> {
        let differs = async {
            loop {
                let changed = self.admin.changed.notified();
                match self.namespace() {
                    same if same == seen => changed.await,
                    other => return other,
                }
            }
        };
        self.transport.closed.unless_set(differs).await
    }

    /// Performs `command` on the next I/O queue, and returns what it has read. Dropping the future
    /// leaves the command running.
    ///
    /// # Errors
    /// The target's status, or why the controller has ended.
    pub async fn perform(&self, command: Command) -> Result<Bytes, HostError> {
        let queue = &self.queues[self.turn.fetch_add(1, Ordering::Relaxed) % self.queues.len()];
        let (admin, block_bytes) = (&self.admin, self.namespace().block_bytes);
        let request = Request::io(command, admin.namespace_id, block_bytes);
        let answer = queue.submit(request, admin.identity.capsule_bytes).await;
        if matches!(&answer, Err(HostError::Status { code, .. }) if ANA_ERRORS.contains(code)) {
            admin.set_path(None);
            admin.path_is_stale.notify_one();
        }
        answer.map(|completion| completion.data)
    }

    /// Tells the target that the host leaves, and closes the connections. May take for ever.
    ///
    /// # Errors
    /// The target has not confirmed it.
    pub async fn shut_down(&self) -> Result<(), HostError> {
        let (env, admin) = (&self.transport.env, &self.admin.queue);
        let result = configure(env, admin, ENABLE | SHUT_DOWN, SHUTDOWN_COMPLETE).await;
        self.abandon();
        result
    }

    /// Closes the connections without aborting a command or waiting for the target, as a host does
    /// after a time-out. What was sent may still arrive and take effect.
    pub fn abandon(&self) {
        self.transport.closed.set(HostError::Closed);
    }
}

impl Admin {
    fn namespace(&self) -> MutexGuard<'_, Namespace> {
        self.namespace.lock().expect("no panic under this lock")
    }

    fn update(&self, change: impl FnOnce(&mut Namespace)) {
        change(&mut self.namespace());
        self.changed.notify_waiters();
    }

    fn set_path(&self, state: Option<u8>) {
        self.update(|namespace| {
            namespace.is_optimized = state == Some(ana::OPTIMIZED);
            namespace.is_accessible = matches!(state, Some(ana::OPTIMIZED | ana::NON_OPTIMIZED));
        });
    }

    async fn read_path(&self) -> Result<(), HostError> {
        let Some(bytes) = self.identity.ana_log_bytes else {
            self.set_path(Some(ana::OPTIMIZED));
            return Ok(());
        };
        let request = Request::get_log(ANA_LOG, 0, bytes);
        let log = self.queue.call(request).await?.data;
        let is_expected = log[8..10] == [1, 0] || !self.is_strict;
        require(is_expected, "the ANA log has not one group")?;
        self.set_path(ana::state(&log, self.namespace_id));
        Ok(())
    }

    async fn read_size(&self) -> Result<(), HostError> {
        let request = Request::identify_namespace(self.namespace_id);
        let identity = self.queue.call(request).await?.data;
        // FLBAS has the low four bits of the format's index, and the high two in bits 5 and 6.
        let format = 128 + 4 * usize::from((identity[26] & 0xf) | ((identity[26] >> 1) & 0x30));
        let is_plain = identity[format..format + 2] == [0, 0];
        require(is_plain, "this host cannot use a format with metadata")?;
        let block_bytes = 1_u32.checked_shl(identity[format + 2].into());
        let block_bytes = block_bytes.ok_or(HostError::Protocol("LBADS is too large".into()))?;
        let block_count = (&identity[..]).get_u64_le();
        self.update(|it| (it.block_count, it.block_bytes) = (block_count, block_bytes));
        Ok(())
    }

    async fn watch_events(self: Arc<Self>) -> Result<(), HostError> {
        const NOTICE: u8 = 2;
        loop {
            let result = self.queue.call(Request::event()).await?.result;
            match result.to_le_bytes() {
                [NOTICE, 0, CHANGED_NAMESPACES_LOG, ..] => self.size_is_stale.notify_one(),
                [NOTICE, 3, ANA_LOG, ..] => self.path_is_stale.notify_one(),
                _ if !self.is_strict => {}
                _ => return Err(HostError::Protocol(format!("unknown event {result:#x}"))),
            }
        }
    }

    async fn watch_path(self: Arc<Self>) -> Result<(), HostError> {
        loop {
            self.path_is_stale.notified().await;
            self.read_path().await?;
        }
    }

    async fn watch_size(self: Arc<Self>, env: Env) -> Result<(), HostError> {
        loop {
            self.size_is_stale.notified().await;
            let request = Request::get_log(CHANGED_NAMESPACES_LOG, 0, 4096);
            self.queue.call(request).await?;
            while let Err(error) = self.read_size().await {
                let HostError::Status {
                    do_not_retry: false,
                    ..
                } = error
                else {
                    return Err(error);
                };
                env.sleep(SCAN_PAUSE).await;
            }
        }
    }
}

/// The subsystem NQN of each entry in the discovery log at `address`. May take for ever.
///
/// # Errors
/// No connection, or the target refused a step.
pub async fn discover(env: &Env, address: &str, host_nqn: &str) -> Result<Vec<String>, HostError> {
    let config = HostConfig::new(host_nqn, DISCOVERY_NQN);
    let (_transport, admin, _) = enable(env, address, &config).await?;
    let read = |first: usize, count: usize| {
        let (offset, bytes) = (first * DISCOVERY_ENTRY_BYTES, count * DISCOVERY_ENTRY_BYTES);
        admin.call(Request::get_log(DISCOVERY_LOG, offset, bytes))
    };
    // The header is as long as an entry.
    let end = 1 + dword(&read(0, 1).await?.data, 8) as usize;
    let mut names = Vec::new();
    for first in (1..end).step_by(DISCOVERY_PAGE_ENTRIES) {
        let page = read(first, DISCOVERY_PAGE_ENTRIES.min(end - first)).await?;
        let (entries, _) = page.data.as_chunks::<DISCOVERY_ENTRY_BYTES>();
        names.extend(entries.iter().map(|entry| name_at(entry, 256)));
    }
    Ok(names)
}

/// Connects the admin queue, starts its keep-alives and enables the controller, whose id it returns.
async fn enable(
    env: &Env,
    address: &str,
    config: &HostConfig,
) -> Result<(Transport, Queue, u16), HostError> {
    let transport = Transport {
        env: env.clone(),
        address: address.to_owned(),
        codec: Codec {
            has_digests: config.digests,
        },
        is_strict: config.is_strict,
        closed: Latch::new(),
    };
    let admin = transport.open(0, ADMIN_ENTRIES).await?;
    let connect = Request::connect(config, ANY_CONTROLLER, 0, ADMIN_ENTRIES);
    let id = low_word(admin.call(connect).await?.result);
    if !config.keep_alive.is_zero() {
        let keeping = keep_alive(env.clone(), admin.clone(), config.keep_alive);
        transport.spawn("nvme-host-keep-alive", keeping);
    }
    configure(env, &admin, ENABLE, READY).await?;
    Ok((transport, admin, id))
}

async fn keep_alive(env: Env, admin: Queue, timeout: Duration) -> Result<(), HostError> {
    loop {
        env.sleep(timeout / 2).await;
        let answer = env.timeout(timeout, admin.call(Request::keep_alive()));
        answer.await.map_err(|_| HostError::KeepAliveTimeout)??;
    }
}

/// Sets CC, and waits until CSTS shows the effect.
async fn configure(
    env: &Env,
    admin: &Queue,
    value: u32,
    (mask, wanted): (u64, u64),
) -> Result<(), HostError> {
    admin
        .call(Request::set_property(CONFIGURATION, value))
        .await?;
    while admin
        .call(Request::get_property(STATUS, false))
        .await?
        .result
        & mask
        != wanted
    {
        env.sleep(STATUS_PAUSE).await;
    }
    Ok(())
}

/// Checks what Linux demands of a controller, or of a multipath one if the host is strict.
fn check_identity(identity: &[u8], id: u16, config: &HostConfig) -> Result<Identity, HostError> {
    let is_own = identity[78..80] == id.to_le_bytes();
    require(is_own, "CNTLID differs from that of Connect")?;
    let is_named = name_at(identity, 768) == config.subsystem_nqn;
    require(is_named, "SUBNQN differs from that of Connect")?;
    let notices = dword(identity, 92) & NOTICES;
    if config.is_strict {
        require(identity[76] & 0b1010 == 0b1010, "CMIC lacks multipath")?;
        require(notices == NOTICES, "OAES lacks a notice")?;
    }
    require(identity[320..322] != [0, 0], "KAS is zero")?;
    require(identity[514..516] != [0, 0], "MAXCMD is zero")?;
    require(dword(identity, 536) & 3 != 0, "SGLs are not supported")?;
    let capsule_units = dword(identity, 1792) as usize;
    require(capsule_units >= 4, "IOCCSZ is less than a command")?;
    // The host puts data directly behind the command, so ICDOFF must be 0.
    let fills_capsules = config.in_capsule_data && identity[1800..1802] == [0, 0];
    // An MDTS of 0 means no limit.
    let transfer_bytes_max = match identity[77] {
        0 => 4096_usize << TRANSFER_SHIFT_MAX,
        shift => 4096_usize << shift.min(TRANSFER_SHIFT_MAX),
    };
    // MNAN, or else NN.
    let namespaces = match dword(identity, 540) {
        0 => dword(identity, 516),
        allowed => allowed,
    };
    let ana_log_bytes = ana::log_bytes(dword(identity, 348), namespaces).min(transfer_bytes_max);
    Ok(Identity {
        capsule_bytes: usize::from(fills_capsules) * (capsule_units - 4) * 16,
        transfer_bytes_max,
        notices,
        ana_log_bytes: (identity[76] & 0b1000 != 0).then_some(ana_log_bytes),
    })
}

async fn open_io_queues(
    transport: &Transport,
    admin: &Queue,
    id: u16,
    config: &HostConfig,
) -> Result<Vec<Queue>, HostError> {
    // These counts are all one less than what they stand for.
    let capabilities = admin
        .call(Request::get_property(CAPABILITIES, true))
        .await?;
    let entries = low_word(capabilities.result).min(IO_ENTRIES - 1) + 1;
    require(entries > 1, "MQES is zero")?;
    let wanted = config.io_queues.saturating_sub(1);
    let request = Request::set_feature(NUMBER_OF_QUEUES, u32::from(wanted) * 0x1_0001);
    let granted = admin.call(request).await?.result;
    let mut queues = Vec::new();
    for number in 1..=wanted.min(low_word(granted)).min(low_word(granted >> 16)) + 1 {
        let queue = transport.open(number, entries).await?;
        let connect = Request::connect(config, id, number, entries);
        queue.call(connect).await?;
        queues.push(queue);
    }
    Ok(queues)
}

fn low_word(value: u64) -> u16 {
    u16::try_from(value & 0xffff).expect("masked")
}

fn dword(bytes: &[u8], at: usize) -> u32 {
    (&bytes[at..]).get_u32_le()
}

fn name_at(bytes: &[u8], at: usize) -> String {
    let name = bytes[at..at + 256].split(|byte| *byte == 0).next();
    String::from_utf8_lossy(name.unwrap_or_default()).into_owned()
}
