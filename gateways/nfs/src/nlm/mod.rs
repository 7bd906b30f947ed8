//! The lock manager of NFSv3: NLM version 4 (X/Open XNFS, and RFC 1813 appendix II).
//!
//! Locks are stored in their share, so no client has to reclaim one. They are among the state of
//! NFSv4, and conflict with its locks.
//! Invariant: the calls of one lock owner for one file run in the order of their arrival.
//! Does not: call a client back, or serve the asynchronous procedures and DOS shares.

pub(crate) mod monitor;
mod remounts;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{Backoff, Env};
use hedgerow_namespace::files::{FileError, FileHandle, FileKind, FileSystem, Route, ShareService};

use self::monitor::Monitors;
use self::remounts::MOUNTED;
pub(crate) use self::remounts::Remounts;
use crate::dispatch::{Failure, SMALL_REPLY_BYTES};
use crate::exports::{Admitted, admit};
use crate::forward::{forward, route};
use crate::rpc::{Call, Peer, Rejection};
use crate::v4::{self, ByteLock, NlmHost, NlmOwner, NlmRefusal};
use crate::wait::{Wait, is_transient};
use crate::xdr::{Decoder, Encoder, XdrError};

const TEST: u32 = 1;
const LOCK: u32 = 2;
const CANCEL: u32 = 3;
const UNLOCK: u32 = 4;
const SHARE: u32 = 20;
const UNSHARE: u32 = 21;
const NM_LOCK: u32 = 22;
const FREE_ALL: u32 = 23;

/// `nlm4_stats`.
const GRANTED: u32 = 0;
const DENIED: u32 = 1;
const DENIED_NOLOCKS: u32 = 2;
const BLOCKED: u32 = 3;
const DENIED_GRACE_PERIOD: u32 = 4;
const ROFS: u32 = 6;
const STALE_FH: u32 = 7;
const FBIG: u32 = 8;
const FAILED: u32 = 9;

/// `MAXNETOBJ_SZ`.
const OBJECT_BYTES_MAX: usize = 1024;
/// How long a blocking lock is tried before the client is told to ask again: less than it waits
/// before it retransmits.
const BLOCK_TIME: Duration = Duration::from_secs(4);
const BLOCK_PAUSES: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));

type Turn = tokio::sync::Mutex<()>;

/// The arguments of TEST, LOCK, CANCEL and UNLOCK, after the cookie.
struct Request {
    procedure: u32,
    is_blocking: bool,
    /// `None` if it is no handle of this server.
    file: Option<FileHandle>,
    owner: NlmOwner,
    /// `None` if it goes beyond the largest offset.
    range: Option<ByteLock>,
    /// Of the client's status monitor.
    state: u32,
}

impl Request {
    fn decode(peer: &Peer, procedure: u32, input: &mut Decoder) -> Result<Self, XdrError> {
        let is_blocking = matches!(procedure, LOCK | CANCEL) && input.bool()?;
        let is_write = procedure != UNLOCK && input.bool()?;
        let name = Bytes::copy_from_slice(&input.opaque(NlmOwner::NAME_BYTES_MAX)?);
        let file = FileHandle::from_bytes(&input.opaque(OBJECT_BYTES_MAX)?);
        let (_handle, process) = (input.opaque(OBJECT_BYTES_MAX)?, input.u32()?);
        let (first, length) = (input.u64()?, input.u64()?);
        let last = match length {
            0 => Some(u64::MAX),
            _ => first.checked_add(length - 1),
        };
        let (_is_reclaim, state) = match procedure {
            LOCK => (input.bool()?, input.u32()?),
            _ => (false, 0),
        };
        Ok(Self {
            procedure,
            is_blocking,
            file,
            owner: NlmOwner {
                address: peer.address,
                name,
                gateway: peer.gateway,
                process,
            },
            range: last.map(|last| ByteLock {
                first,
                last,
                is_write,
            }),
            state,
        })
    }
}

pub(crate) struct Server {
    env: Env,
    shares: Arc<dyn ShareService>,
    state: Arc<v4::Server>,
    monitors: Monitors,
    pub(crate) remounts: Arc<Remounts>,
    turns: Mutex<BTreeMap<(FileHandle, NlmOwner), Weak<Turn>>>,
}

impl Server {
    pub(crate) fn new(env: &Env, shares: Arc<dyn ShareService>, state: Arc<v4::Server>) -> Self {
        Self {
            env: env.clone(),
            remounts: Remounts::new(env, Arc::clone(&shares), Arc::clone(&state)),
            shares,
            state,
            monitors: Monitors::default(),
            turns: Mutex::default(),
        }
    }

    pub(crate) async fn call(
        &self,
        peer: &Peer,
        call: &Call,
        output: &mut Encoder,
    ) -> Result<(), Failure> {
        let procedure = call.procedure;
        if let Some(files) = peer.held.as_ref().filter(|_| procedure == MOUNTED) {
            let noted = self.remounts.tell_holder(peer, files.root().share).await;
            return noted.map_err(|_| Failure::Disconnect);
        }
        let fixed_status = match procedure {
            0 | FREE_ALL => return Ok(()),
            TEST | LOCK | CANCEL | UNLOCK => None,
            NM_LOCK | SHARE => Some(DENIED_NOLOCKS),
            UNSHARE => Some(GRANTED),
            _ => return Err(Rejection::ProcedureUnavailable.into()),
        };
        let input = &mut Decoder::new(call.arguments.clone());
        let cookie = input.opaque(OBJECT_BYTES_MAX)?;
        if !peer.is_forwarded() {
            output.opaque(&cookie);
        }
        if let Some(status) = fixed_status {
            output.u32(status);
        } else {
            let request = Request::decode(peer, procedure, input)?;
            output.fixed(&self.run(peer, call, &request).await?);
        }
        if matches!(procedure, SHARE | UNSHARE) {
            let sequence = 0;
            output.u32(sequence);
        }
        Ok(())
    }

    fn turn(&self, file: FileHandle, owner: &NlmOwner) -> Arc<Turn> {
        let mut turns = self.turns.lock().expect("no panic under this lock");
        turns.retain(|_, turn| turn.strong_count() > 0);
        let known = turns.entry((file, owner.clone())).or_default();
        let turn = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&turn);
        turn
    }

    /// The results after the cookie.
    async fn run(&self, peer: &Peer, call: &Call, request: &Request) -> Result<Bytes, Failure> {
        let (Some(file), Some(range)) = (request.file, request.range) else {
            return Ok(status(request.file.map_or(STALE_FH, |_| FBIG)));
        };
        let turn = self.turn(file, &request.owner);
        let _turn = turn.lock().await;
        self.remounts.reported(peer.address, file.share).await;
        let (mut pauses, give_up) = (BLOCK_PAUSES, self.env.now() + BLOCK_TIME);
        loop {
            let attempt = || self.attempt((peer, call), request, (file, range));
            let results = match Wait::new(&self.env, peer).retry(attempt).await {
                Ok(results) => results,
                Err(error) if is_transient(&error) => return Err(Failure::Disconnect),
                // The lock has gone with its share, or goes with the export.
                Err(_) if request.procedure == UNLOCK => status(GRANTED),
                Err(FileError::Stale) => status(STALE_FH),
                Err(FileError::ReadOnly) => status(ROFS),
                Err(FileError::NoSpace) => status(DENIED_NOLOCKS),
                Err(_) => status(FAILED),
            };
            let is = |number| results == status(number);
            let is_refused = request.is_blocking && request.procedure == LOCK && is(DENIED);
            if !(is_refused || is(BLOCKED) || is(DENIED_GRACE_PERIOD)) || peer.is_forwarded() {
                return Ok(results);
            }
            // Without a callback Linux asks again 30 s after BLOCKED, and 5 s after this.
            if self.env.now() >= give_up {
                return Ok(if is_refused {
                    status(DENIED_GRACE_PERIOD)
                } else {
                    results
                });
            }
            self.env.sleep(pauses.next_pause()).await;
        }
    }

    async fn attempt(
        &self,
        (peer, call): (&Peer, &Call),
        request: &Request,
        (file, range): (FileHandle, ByteLock),
    ) -> Result<Bytes, FileError> {
        let share = self.shares.share_of(file).await?;
        let admitted = admit(&share, peer, call.user.as_ref())?;
        let route = route(&*self.shares, peer, file.share).await?;
        // The client may have sent it to another node since, and then a newer call.
        if peer.is_closed.load(Relaxed) {
            return Err(FileError::Invalid("the connection has ended"));
        }
        match route {
            Route::Here(files) => self.execute(files, &admitted, request, (file, range)).await,
            Route::Away(holder) => {
                let (to, context) = ((&*self.shares, holder), Encoder::default());
                let answer = forward(to, (peer, call), SMALL_REPLY_BYTES, context).await?;
                Ok(answer.results().rest())
            }
        }
    }

    async fn execute(
        &self,
        files: FileSystem,
        admitted: &Admitted,
        request: &Request,
        (file, range): (FileHandle, ByteLock),
    ) -> Result<Bytes, FileError> {
        let lock = (file, &request.owner, range);
        let held = || self.state.nlm_held(files.clone(), lock);
        if request.procedure == CANCEL {
            // It has waited for the request. If that was granted, the client has to unlock.
            return Ok(status(if held().await?.1 { DENIED } else { GRANTED }));
        }
        let files = files.clone();
        let outcome = if request.procedure == UNLOCK {
            self.state.nlm_unlock(files, lock).await
        } else {
            check_access(&files, admitted, file).await?;
            if request.procedure == TEST {
                self.state.nlm_test(files, lock).await
            } else if range.is_write && admitted.is_read_only {
                return Err(FileError::ReadOnly);
            } else {
                let (address, state) = (request.owner.address, request.state);
                let host = NlmHost {
                    state,
                    is_monitored: self.monitors.confirms(&self.env, address, state).await,
                    could_write: !admitted.is_read_only,
                    has_remounted: false,
                };
                self.state.nlm_lock(files, lock, host).await
            }
        };
        Ok(match outcome {
            Ok(()) => status(GRANTED),
            Err(NlmRefusal::Denied { lock, process }) if request.procedure == TEST => {
                let mut output = Encoder::new();
                output.u32(DENIED).bool(lock.is_write).u32(process);
                let length = lock.last.checked_add(1).map_or(0, |end| end - lock.first);
                output.opaque(b"").u64(lock.first).u64(length);
                output.into_bytes()
            }
            // Linux unlocks the whole range when a signal ends any other wait.
            Err(NlmRefusal::Denied { .. }) if request.is_blocking && held().await?.0 => {
                status(BLOCKED)
            }
            Err(NlmRefusal::Denied { .. }) => status(DENIED),
            Err(NlmRefusal::Grace) => status(DENIED_GRACE_PERIOD),
            Err(NlmRefusal::Full) => status(DENIED_NOLOCKS),
            Err(NlmRefusal::Failed) => status(FAILED),
            Err(NlmRefusal::Unavailable) => return Err(FileError::Unknown),
        })
    }
}

fn status(number: u32) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

/// Whoever could have the file open may lock it. This also confirms the holder's lease.
async fn check_access(
    files: &FileSystem,
    admitted: &Admitted,
    file: FileHandle,
) -> Result<(), FileError> {
    let may = files.access(&admitted.caller, file).await?;
    if may.attributes.kind != FileKind::Regular {
        return Err(FileError::WrongKind(may.attributes.kind));
    }
    let is_allowed = may.read || may.write || may.attributes.uid == admitted.caller.uid;
    is_allowed.then_some(()).ok_or(FileError::AccessDenied)
}
