//! Clients of the workload `block` for any iSCSI, NVMe/TCP or NBD device, given by its URL.
//!
//! Invariant: of another vendor's device they ask only what its protocol promises. They zero by
//! writing zeros, flush after each write, and never overlap a write with another request.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Env};
use hedgerow_iscsi::initiator::{Command, CommandError, InitiatorConfig, InitiatorSession};
use hedgerow_iscsi::port::{ChapAccount, ChapCredentials};
use hedgerow_jepsen::history::Value;
use hedgerow_jepsen::run::workload::block::{BlockPlan, Request, Span, answer, content};
use hedgerow_jepsen::run::{Client, Completion, Operation};
use hedgerow_nbd::client::{self as nbd, Answer};

use crate::DeviceUrl;
use crate::device_url::Protocol;
use crate::iscsi::{PATIENCE, Portals, command, ending};
use crate::nvme::{HOST_NQN_STEM, NvmeHosts, NvmeSession};

/// The name under which all clients log in to another vendor's target, for its access list.
pub const INITIATOR_NAME: &str = "iqn.2026-11.io.hedgerow.jepsen:client";
/// For a login, or a request, before the test begins.
const SET_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// Between two looks at whether an overlapping request has ended.
const OVERLAP_POLL: Duration = Duration::from_millis(1);
/// NBD addresses bytes, and every server takes requests that are aligned to this.
const NBD_BLOCK_BYTES: u32 = 4096;
/// The sense key ILLEGAL REQUEST, and NBD's EINVAL and ENOTSUP.
const ILLEGAL_REQUEST: u8 = 0x5;
const UNSUPPORTED: [u32; 2] = [22, 95];
/// The most clients that `jepsen run` takes.
const CLIENTS_MAX: u32 = 256;
/// Of one request that zeroes.
const ZEROS_BYTES_MAX: u32 = 256 << 10;

/// How a device is reached.
pub struct DeviceAccess {
    /// Its URLs, of which there is at least one.
    pub paths: Vec<DeviceUrl>,
    /// The user and secret of CHAP.
    pub chap: Option<(String, String)>,
    /// It is a disk of Hedgerow, which promises more than the protocols do.
    pub is_hedgerow: bool,
}

/// A device, and what its clients share.
pub struct Device {
    env: Env,
    access: DeviceAccess,
    hosts: NvmeHosts,
    portals: Arc<Portals>,
    /// The size of its logical blocks.
    pub sector_bytes: u32,
    /// Its size.
    pub size_bytes: u64,
    flushes: bool,
    /// The requests under way, and whether each writes.
    busy: Mutex<Vec<(Span, bool)>>,
}

enum Session {
    Iscsi(InitiatorSession),
    Nvme(Box<NvmeSession>),
    Nbd(Box<nbd::Client>),
}

impl Session {
    /// Whether a request may be sent, as far as the client knows.
    fn is_usable(&self) -> bool {
        !matches!(self, Self::Nvme(session) if !session.is_usable())
    }

    /// Returns whether the device has the command.
    async fn flush(&mut self) -> Result<bool, String> {
        match self {
            Self::Iscsi(session) => match session.perform(Command::Flush).await {
                Err(CommandError::Sense { key, .. }) if key == ILLEGAL_REQUEST => Ok(false),
                flushed => flushed.map(|_| true).map_err(|error| error.to_string()),
            },
            Self::Nvme(session) => session.flush().await.map(|()| true),
            Self::Nbd(client) => match client.perform(nbd::Command::Flush).await {
                Ok(Answer::Failed(errno)) if UNSUPPORTED.contains(&errno.0) => Ok(false),
                flushed => nbd_result(flushed).map(|_| true),
            },
        }
    }
}

fn nbd_result(result: Result<Answer, nbd::ClientError>) -> Result<Bytes, String> {
    match result.map_err(|error| error.to_string())? {
        Answer::Data(bytes) => Ok(bytes),
        Answer::Failed(errno) => {
            let number = i32::try_from(errno.0).unwrap_or(i32::MAX);
            Err(std::io::Error::from_raw_os_error(number).to_string())
        }
        Answer::Done | Answer::Extents(_) => Ok(Bytes::new()),
    }
}

impl Device {
    /// Logs in at the first path that works, and learns the device's size. Writes nothing.
    ///
    /// # Errors
    /// Why the last path does not work.
    pub async fn open(env: &Env, access: DeviceAccess) -> Result<Self, String> {
        Self::open_as(env, access, NvmeHosts::new(HOST_NQN_STEM, CLIENTS_MAX)).await
    }

    /// As [`Device::open`], with the names that clients have over NVMe/TCP.
    ///
    /// # Errors
    /// Why the last path does not work.
    pub async fn open_as(
        env: &Env,
        access: DeviceAccess,
        hosts: NvmeHosts,
    ) -> Result<Self, String> {
        let addresses = access.paths.iter().map(|path| path.address.clone());
        let mut device = Self {
            env: env.clone(),
            portals: Portals::new(addresses.collect()),
            access,
            hosts,
            sector_bytes: 0,
            size_bytes: 0,
            flushes: false,
            busy: Mutex::default(),
        };
        let mut failure = "the device has no URL".to_owned();
        for at in 0..device.access.paths.len() {
            let error = match env.timeout(SET_UP_TIMEOUT, device.probe(at)).await {
                Ok(Ok(())) => return Ok(device),
                Ok(Err(error)) => error,
                Err(_) => format!("no answer within {} s", SET_UP_TIMEOUT.as_secs()),
            };
            failure = format!("{}: {error}", device.access.paths[at]);
            device.portals.failed(at, PATIENCE);
        }
        Err(failure)
    }

    async fn probe(&mut self, at: usize) -> Result<(), String> {
        let (mut session, sizes) = self.connect(at, 0).await?;
        (self.sector_bytes, self.size_bytes) = sizes;
        self.flushes = !self.access.is_hedgerow && session.flush().await?;
        Ok(())
    }

    /// A session, and the sizes of a logical block and of the device.
    async fn connect(&self, at: usize, process: u64) -> Result<(Session, (u32, u64)), String> {
        let path = &self.access.paths[at];
        let (env, is_hedgerow) = (&self.env, self.access.is_hedgerow);
        let unit = match path.protocol {
            Protocol::Iscsi { unit } => unit,
            Protocol::Nvme { namespace } => {
                let path = (path, namespace);
                let session = NvmeSession::connect(env, path, &self.hosts, is_hedgerow, process);
                let session = Box::pin(session).await?;
                let sizes = (session.sector_bytes, session.size_bytes);
                return Ok((Session::Nvme(Box::new(session)), sizes));
            }
            Protocol::Nbd => {
                let client = nbd::Client::connect(env, &path.address, &path.name, false).await;
                let client = client.map_err(|error| error.to_string())?;
                let sizes = (NBD_BLOCK_BYTES, client.size_bytes());
                return Ok((Session::Nbd(Box::new(client)), sizes));
            }
        };
        let name = match is_hedgerow {
            true => format!("{INITIATOR_NAME}-{process}"),
            false => INITIATOR_NAME.to_owned(),
        };
        let mut config = InitiatorConfig::new(&name, &path.name);
        config.unit = unit;
        config.isid[2..].copy_from_slice(&process.to_be_bytes()[4..]);
        config.chap = self.access.chap.clone().map(|(user, secret)| {
            let secret = secret.into_bytes();
            ChapCredentials {
                initiator: ChapAccount { user, secret },
                target: None,
            }
        });
        let session = InitiatorSession::connect(&self.env, &path.address, config).await;
        let session = session.map_err(|error| explained(&error.to_string()))?;
        let geometry = session.geometry().await;
        let geometry =
            geometry.map_err(|error| format!("LUN {unit} is no usable disk: {error}"))?;
        let sector = geometry.block_size_bytes;
        let sizes = (sector, geometry.block_count.saturating_mul(sector.into()));
        Ok((Session::Iscsi(session), sizes))
    }

    /// Zeroes the blocks that `plan` uses, as the model expects them.
    ///
    /// # Errors
    /// The first write that failed.
    pub async fn clear(self: &Arc<Self>, plan: &BlockPlan) -> Result<(), String> {
        let mut client = self.client(plan, 0);
        let most = u64::from(ZEROS_BYTES_MAX / plan.block_size);
        for mut rest in plan.hot.iter().copied().chain([plan.image]) {
            while rest.count > 0 {
                let count = rest.count.min(most);
                let zeroing = client.request(Request::Zero(Span { count, ..rest }));
                match self.env.timeout(SET_UP_TIMEOUT, zeroing).await {
                    Ok(Completion::Ok(_)) => {}
                    Ok(Completion::Fail(why) | Completion::Unknown(why)) => return Err(why),
                    Err(_) => return Err("no answer".to_owned()),
                }
                (rest.first, rest.count) = (rest.first + count, rest.count - count);
            }
        }
        Ok(())
    }

    /// A new client for `process`. The plan's blocks must be whole logical blocks.
    #[must_use]
    pub fn client(self: &Arc<Self>, plan: &BlockPlan, process: u64) -> DeviceClient {
        let paths = self.access.paths.len() as u64;
        let own = plan.stray(process).map(|stray| stray % paths);
        DeviceClient {
            device: Arc::clone(self),
            block_size: plan.block_size,
            process,
            own_path: own.and_then(|own| usize::try_from(own).ok()),
            session: None,
            waiting_at: None,
            claim: None,
        }
    }

    fn busy(&self) -> MutexGuard<'_, Vec<(Span, bool)>> {
        self.busy.lock().expect("no panic under this lock")
    }

    fn try_claim(&self, (span, writes): (Span, bool)) -> bool {
        let conflicts = |&(other, other_writes): &(Span, bool)| {
            let overlaps =
                span.first < other.first + other.count && other.first < span.first + span.count;
            overlaps && (writes || other_writes)
        };
        let mut busy = self.busy();
        let is_free = !busy.iter().any(conflicts);
        busy.extend(is_free.then_some((span, writes)));
        is_free
    }
}

/// Adds the meaning of a login's status (RFC 7143 11.13.5).
fn explained(error: &str) -> String {
    let advice = match error.rsplit(' ').next() {
        Some("0x0201") => ": check LIBISCSI_CHAP_USERNAME and LIBISCSI_CHAP_PASSWORD".to_owned(),
        Some("0x0202" | "0x0203") => format!(": no such target, or {INITIATOR_NAME} is not let in"),
        _ => String::new(),
    };
    format!("{error}{advice}")
}

/// One client of a [`Device`].
pub struct DeviceClient {
    device: Arc<Device>,
    block_size: u32,
    process: u64,
    own_path: Option<usize>,
    session: Option<(usize, Session)>,
    /// The path of the call under way: a client that is dropped then has failed there.
    waiting_at: Option<usize>,
    /// Its entry among the device's requests under way.
    claim: Option<(Span, bool)>,
}

impl Drop for DeviceClient {
    fn drop(&mut self) {
        self.release();
        if let Some(at) = self.waiting_at {
            self.device.portals.failed(at, 1);
        }
    }
}

impl DeviceClient {
    fn release(&mut self) {
        let (claim, mut busy) = (self.claim.take(), self.device.busy());
        if let Some(at) = busy.iter().position(|other| Some(*other) == claim) {
            busy.swap_remove(at);
        }
    }

    async fn request(&mut self, request: Request) -> Completion {
        let device = Arc::clone(&self.device);
        let at = self.own_path.unwrap_or_else(|| device.portals.chosen());
        self.waiting_at = Some(at);
        let kept = self.session.take();
        let mut session = match kept.filter(|(path, open)| *path == at && open.is_usable()) {
            Some((_, session)) => session,
            None => match device.connect(at, self.process).await {
                Ok((session, _)) => session,
                Err(error) => {
                    self.waiting_at = None;
                    device.portals.failed(at, PATIENCE);
                    return Completion::Fail(format!("no session: {error}"));
                }
            },
        };
        let (Request::Read(span) | Request::Write(span, _) | Request::Zero(span)) = request;
        let claim = (span, request != Request::Read(span));
        while !device.access.is_hedgerow && self.claim.is_none() {
            match device.try_claim(claim) {
                true => self.claim = Some(claim),
                false => device.env.sleep(OVERLAP_POLL).await,
            }
        }
        let mut completion = self.transfer(&mut session, request, span).await;
        if matches!(completion, Completion::Ok(_))
            && claim.1
            && device.flushes
            && let Err(error) = session.flush().await
        {
            completion = Completion::Unknown(format!("the flush: {error}"));
        }
        self.release();
        self.waiting_at = None;
        if matches!(completion, Completion::Ok(_)) {
            device.portals.succeeded(at);
            self.session = Some((at, session));
        } else {
            device.portals.failed(at, 1);
        }
        completion
    }

    async fn transfer(
        &mut self,
        session: &mut Session,
        request: Request,
        span: Span,
    ) -> Completion {
        let size = self.block_size;
        let length = u32::try_from(span.count).expect("a request has few blocks") * size;
        let offset = span.first * u64::from(size);
        let data = match request {
            Request::Read(_) => None,
            Request::Write(_, tag) => Some(content(span, tag, size)),
            Request::Zero(_) => Some(Bytes::from(vec![0; length as usize])),
        };
        let done = |bytes: Bytes| match request {
            Request::Read(_) => Completion::Ok(answer(span, &bytes, size)),
            Request::Write(..) | Request::Zero(_) => Completion::Ok(Value::Nil),
        };
        // Neither NVMe nor NBD promises that a write which failed has changed nothing.
        let failed = |why| match request {
            Request::Read(_) => Completion::Fail(why),
            Request::Write(..) | Request::Zero(_) => Completion::Unknown(why),
        };
        let is_hedgerow = self.device.access.is_hedgerow;
        let session = match session {
            Session::Iscsi(session) => session,
            Session::Nvme(session) => {
                let moved = session.transfer(request, (offset, length), data).await;
                return moved.map_or_else(failed, done);
            }
            Session::Nbd(client) => {
                let zeroes = is_hedgerow && matches!(request, Request::Zero(_));
                let asked = match data {
                    // Both ways of zeroing, in turn.
                    _ if zeroes && span.first.is_multiple_of(2) => {
                        nbd::Command::WriteZeroes(offset, length)
                    }
                    _ if zeroes => nbd::Command::Trim(offset, length),
                    Some(data) => nbd::Command::Write(offset, data),
                    None => nbd::Command::Read(offset, length),
                };
                return nbd_result(client.perform(asked).await).map_or_else(failed, done);
            }
        };
        let block_size_bytes = self.device.sector_bytes;
        let first_block = offset / u64::from(block_size_bytes);
        let block_count = length / block_size_bytes;
        let asked = match data {
            _ if is_hedgerow => command(request, size),
            Some(data) => Command::Write {
                first_block,
                block_count,
                data,
            },
            None => Command::Read {
                first_block,
                block_count,
                block_size_bytes,
            },
        };
        (session.perform(asked).await).map_or_else(|error| ending(request, &error), done)
    }
}

impl Client for DeviceClient {
    fn perform<'a>(&'a mut self, operation: &'a Operation) -> BoxFuture<'a, Completion> {
        Box::pin(async move {
            match Request::of(operation) {
                Some(request) => self.request(request).await,
                None => Completion::Fail("not an operation of a block device".to_owned()),
            }
        })
    }
}
