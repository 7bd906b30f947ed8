//! [`Nfs3`]: reads and writes by NFSv3, and locks by NLM, retried as on a hard mount.
//!
//! Invariants: a write is not sent again unless it was answered, since the first copy could land
//! after the unlock; every lock has an `svid` of its own, so a delayed unlock releases no later lock.
//! Does not: run a status monitor, so it reclaims no lock after a server's restart.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use hedgerow_nfs::client::{CallError, Procedure, Transport};
use hedgerow_nfs::xdr::{Decoder, Encoder, XdrError};

use super::failed::{DELAY, Failed, STALE};
use super::record::{FILE_SYNC, RECORD_BYTES, Record, check_read, check_written};
use super::server::{NFS3, NLM, Server};
use super::{Files, RETRY_PAUSE};

const NLM_LOCK: u32 = 2;
const NLM_UNLOCK: u32 = 4;
const GRANTED: u32 = 0;
const DENIED: u32 = 1;
const GRACE_PERIOD: u32 = 4;
const STALE_HANDLE: u32 = 7;
/// The limit of a `netobj`.
const COOKIE_BYTES_MAX: usize = 1024;

/// The sizes of `fattr3` and `wcc_attr`.
const ATTRIBUTES_BYTES: usize = 84;
const ATTRIBUTES_BEFORE_BYTES: usize = 24;

/// A host has long since released an older one, and any delayed request for it has arrived.
const STALE_LOCKS_MAX: usize = 8;

/// The locks, each with its owner, that a host may have and no longer uses; newest first.
///
/// NLM has no lease, and an abandoned LOCK may run after its UNLOCK. The host therefore releases
/// these in turn, one before each new lock.
#[derive(Clone, Default)]
pub(super) struct StaleLocks(Arc<Mutex<VecDeque<(Record, i64)>>>);

impl StaleLocks {
    fn all(&self) -> MutexGuard<'_, VecDeque<(Record, i64)>> {
        self.0.lock().expect("no panic under this lock")
    }
}

pub(super) struct Nfs3 {
    pub(super) server: Server,
    transport: Transport,
    /// The connection to a foreign server's NLM, which may have a port of its own.
    lock_manager: Option<Transport>,
    files: Files,
    host: String,
    stale_locks: StaleLocks,
    /// A lock call for the present owner had to be repeated, so an earlier copy may still run.
    has_repeated: bool,
    /// A foreign server's write verifier from before the lock; `None` once the connection broke.
    verifier: Option<[u8; 8]>,
}

impl Nfs3 {
    pub(super) fn new(
        server: &Server,
        files: Files,
        host: String,
        stale_locks: StaleLocks,
    ) -> Self {
        Self {
            server: server.clone(),
            transport: server.transport(),
            lock_manager: None,
            files,
            host,
            stale_locks,
            has_repeated: false,
            verifier: None,
        }
    }

    /// Returns what follows the status OK. It calls again only while the server asks for a delay.
    pub(super) async fn call(
        &mut self,
        procedure: Procedure,
        arguments: Encoder,
    ) -> Result<Decoder, Failed> {
        loop {
            let procedure = (NFS3.0, NFS3.1, procedure as u32);
            let results = self.transport.call(procedure, arguments.clone()).await;
            match succeeded(results.inspect_err(|_| self.verifier = None)?) {
                Err(Failed::Status(DELAY)) => self.server.env.sleep(RETRY_PAUSE).await,
                result => return result,
            }
        }
    }

    /// Calls READ or COMMIT for `record` until it is answered.
    async fn call_on(&mut self, procedure: Procedure, record: Record) -> Result<Decoder, Failed> {
        loop {
            let range = self.range(record);
            match self.call(procedure, range).await {
                Err(Failed::NoReply(_)) => self.server.env.sleep(RETRY_PAUSE).await,
                result => return result,
            }
        }
    }

    /// The first arguments of READ, WRITE and COMMIT.
    fn range(&self, record: Record) -> Encoder {
        let mut arguments = Encoder::new();
        arguments.opaque(&self.files[record.file]);
        arguments.u64(record.offset).u32(RECORD_BYTES);
        arguments
    }

    pub(super) async fn read(&mut self, record: Record) -> Result<Bytes, Failed> {
        let mut result = self.call_on(Procedure::Read, record).await?;
        let has_attributes = result
            .optional(Decoder::fixed::<ATTRIBUTES_BYTES>)?
            .is_some();
        let (count, is_end) = (result.u32()?, result.bool()?);
        let bytes = result.opaque(RECORD_BYTES as usize)?;
        // The protocol lets a server omit the attributes. Hedgerow never does.
        if bytes.len() != count as usize || !(has_attributes || self.server.is_foreign) {
            return Err(XdrError::Undefined.into());
        }
        check_end(&result)?;
        check_read(bytes, is_end, self.server.is_foreign)
    }

    pub(super) async fn write(&mut self, record: Record, contents: &[u8]) -> Result<(), Failed> {
        let mut arguments = self.range(record);
        arguments.u32(FILE_SYNC).opaque(contents);
        let mut result = self.call(Procedure::Write, arguments).await?;
        skip_attributes(&mut result)?;
        let (count, stability, _verifier) = (result.u32()?, result.u32()?, result.fixed::<8>()?);
        check_end(&result)?;
        check_written(count, stability, self.server.is_foreign)
    }

    /// It changes whenever the server restarts (RFC 1813 3.3.7).
    async fn write_verifier(&mut self, record: Record) -> Result<[u8; 8], Failed> {
        let mut result = self.call_on(Procedure::Commit, record).await?;
        skip_attributes(&mut result)?;
        Ok(result.fixed()?)
    }

    /// Fails if the server may have restarted since the lock was granted. The lock is then stale.
    pub(super) async fn confirm_lock(&mut self, record: Record) -> Result<(), Failed> {
        let present = self.write_verifier(record).await?;
        match self.verifier == Some(present) {
            true => Ok(()),
            false => Err(Failed::Denied(
                "the lock may have ended with a restart of the server",
            )),
        }
    }

    pub(super) async fn lock(
        &mut self,
        record: Record,
        owner: i64,
        is_exclusive: bool,
    ) -> Result<(), Failed> {
        let stale = self.stale_locks.all().front().copied();
        if let Some((record, owner)) = stale {
            if self.call_nlm(record, owner, None).await? == GRACE_PERIOD {
                return Err(Failed::Grace);
            }
            self.stale_locks.all().rotate_left(1);
        }
        if self.server.is_foreign {
            self.verifier = Some(self.write_verifier(record).await?);
        }
        // It stays listed if this client is dropped.
        self.stale_locks.all().truncate(STALE_LOCKS_MAX - 1);
        self.stale_locks.all().push_front((record, owner));
        self.has_repeated = false;
        match self.call_nlm(record, owner, Some(is_exclusive)).await? {
            GRANTED => Ok(()),
            DENIED => {
                self.forget(owner);
                Err(Failed::Denied("another owner holds the lock"))
            }
            GRACE_PERIOD => Err(Failed::Grace),
            status => Err(nlm_failure(status)),
        }
    }

    pub(super) async fn unlock(&mut self, record: Record, owner: i64) -> Result<(), Failed> {
        loop {
            match self.call_nlm(record, owner, None).await? {
                GRANTED => {
                    self.forget(owner);
                    return Ok(());
                }
                GRACE_PERIOD => self.has_repeated = true,
                status => return Err(nlm_failure(status)),
            }
            self.server.env.sleep(RETRY_PAUSE).await;
        }
    }

    /// Asks once for the release of each. A server in its grace period has lost them anyway.
    pub(super) async fn release_stale_locks(&mut self) {
        let stale = std::mem::take(&mut *self.stale_locks.all());
        for (record, owner) in stale {
            drop(self.call_nlm(record, owner, None).await);
        }
    }

    fn forget(&self, owner: i64) {
        if !self.has_repeated {
            self.stale_locks.all().retain(|stale| stale.1 != owner);
        }
    }

    /// A LOCK that does not block, exclusive or not, or with `None` an UNLOCK. Returns the status.
    async fn call_nlm(
        &mut self,
        record: Record,
        owner: i64,
        is_exclusive: Option<bool>,
    ) -> Result<u32, Failed> {
        let svid = u32::try_from(owner).map_err(|error| Failed::Other(error.to_string()))?;
        let (cookie, blocks, reclaims, boots) = (svid.to_be_bytes(), false, false, 1);
        let mut arguments = Encoder::new();
        arguments.opaque(&cookie);
        if let Some(is_exclusive) = is_exclusive {
            arguments.bool(blocks).bool(is_exclusive);
        }
        arguments.opaque(self.host.as_bytes());
        arguments.opaque(&self.files[record.file]);
        let handle_of_owner = format!("{svid}@{}", self.host);
        arguments.opaque(handle_of_owner.as_bytes()).u32(svid);
        arguments.u64(record.offset).u64(RECORD_BYTES.into());
        if is_exclusive.is_some() {
            arguments.bool(reclaims).u32(boots);
        }
        let procedure = (NLM.0, NLM.1, is_exclusive.map_or(NLM_UNLOCK, |_| NLM_LOCK));
        loop {
            if self.server.is_foreign && self.lock_manager.is_none() {
                self.lock_manager = self.server.locate(NLM).await.ok();
            }
            let transport = match self.server.is_foreign {
                true => self.lock_manager.as_mut(),
                false => Some(&mut self.transport),
            };
            if let Some(transport) = transport {
                match transport.call(procedure, arguments.clone()).await {
                    Ok(mut results) => {
                        let _cookie = results.opaque(COOKIE_BYTES_MAX)?;
                        return Ok(results.u32()?);
                    }
                    Err(CallError::NoReply(_)) => self.lock_manager = None,
                    Err(error) => return Err(error.into()),
                }
                self.has_repeated = true;
            }
            self.server.env.sleep(RETRY_PAUSE).await;
        }
    }
}

fn nlm_failure(status: u32) -> Failed {
    match status {
        STALE_HANDLE => Failed::Status(STALE),
        _ => Failed::Other(format!("NLM status {status}")),
    }
}

/// What follows the status of NFSv3 or MOUNT, if that is OK.
pub(super) fn succeeded(mut results: Decoder) -> Result<Decoder, Failed> {
    match results.u32()? {
        0 => Ok(results),
        status => Err(Failed::Status(status)),
    }
}

/// Skips a `wcc_data`.
fn skip_attributes(result: &mut Decoder) -> Result<(), XdrError> {
    result.optional(Decoder::fixed::<ATTRIBUTES_BEFORE_BYTES>)?;
    result
        .optional(Decoder::fixed::<ATTRIBUTES_BYTES>)
        .map(drop)
}

fn check_end(result: &Decoder) -> Result<(), XdrError> {
    (result.remaining() == 0)
        .then_some(())
        .ok_or(XdrError::TooLong)
}
