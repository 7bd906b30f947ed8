//! [`Nfs3`]: reads and writes by NFSv3, and locks by NLM, retried as on a hard mount.
//!
//! Invariants: a write is not sent again unless it was answered, since the first copy could land
//! after the unlock; every lock has an `svid` of its own, so a delayed unlock releases no later lock.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use hedgerow_env::Env;
use hedgerow_namespace::files::Stability;
use hedgerow_nfs::client::{CallError, Client, ClientError, Status};
use hedgerow_nfs::rpc::program;
use hedgerow_nfs::xdr::{Encoder, XdrError};

use super::record::{RECORD_BYTES, Record};
use super::{Failed, RETRY_PAUSE};

const NLM_LOCK: u32 = 2;
const NLM_UNLOCK: u32 = 4;
const GRANTED: u32 = 0;
const DENIED: u32 = 1;
const GRACE_PERIOD: u32 = 4;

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
    env: Env,
    client: Client,
    host: String,
    stale_locks: StaleLocks,
    /// A lock call for the present owner had to be repeated, so an earlier copy may still run.
    has_repeated: bool,
}

impl Nfs3 {
    pub(super) fn new(
        env: &Env,
        (address, first_xid): (&str, u32),
        host: String,
        stale_locks: StaleLocks,
    ) -> Self {
        Self {
            env: env.clone(),
            client: Client::new(env, address, first_xid),
            host,
            stale_locks,
            has_repeated: false,
        }
    }

    pub(super) async fn read(&mut self, record: Record) -> Result<Bytes, Failed> {
        loop {
            let reading = self.client.read(record.file, record.offset, RECORD_BYTES);
            match reading.await {
                Err(
                    ClientError::Status(Status::Jukebox) | ClientError::Call(CallError::NoReply(_)),
                ) => self.env.sleep(RETRY_PAUSE).await,
                result => return Ok(result?.bytes),
            }
        }
    }

    pub(super) async fn write(&mut self, record: Record, contents: Bytes) -> Result<(), Failed> {
        loop {
            let (file, offset) = (record.file, record.offset);
            let writing = (self.client).write(file, offset, contents.clone(), Stability::Stable);
            match writing.await {
                Err(ClientError::Status(Status::Jukebox)) => self.env.sleep(RETRY_PAUSE).await,
                Err(error) => return Err(error.into()),
                Ok(done) if (done.count, done.stability) == (RECORD_BYTES, Stability::Stable) => {
                    return Ok(());
                }
                Ok(_) => return Err(XdrError::Undefined.into()),
            }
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
            self.call(record, owner, None).await?;
            self.stale_locks.all().rotate_left(1);
        }
        // It stays listed if this client is dropped.
        self.stale_locks.all().truncate(STALE_LOCKS_MAX - 1);
        self.stale_locks.all().push_front((record, owner));
        self.has_repeated = false;
        match self.call(record, owner, Some(is_exclusive)).await? {
            GRANTED => Ok(()),
            DENIED => {
                self.forget(owner);
                Err(Failed::Denied("another owner holds the lock"))
            }
            GRACE_PERIOD => Err(Failed::Denied("the share is in its grace period")),
            status => Err(Failed::Other(format!("NLM status {status}"))),
        }
    }

    pub(super) async fn unlock(&mut self, record: Record, owner: i64) -> Result<(), Failed> {
        match self.call(record, owner, None).await? {
            GRANTED => {
                self.forget(owner);
                Ok(())
            }
            status => Err(Failed::Other(format!("NLM status {status}"))),
        }
    }

    fn forget(&self, owner: i64) {
        if !self.has_repeated {
            self.stale_locks.all().retain(|stale| stale.1 != owner);
        }
    }

    /// A LOCK that does not block, exclusive or not, or with `None` an UNLOCK. Returns the status.
    async fn call(
        &mut self,
        record: Record,
        owner: i64,
        is_exclusive: Option<bool>,
    ) -> Result<u32, Failed> {
        let svid = u32::try_from(owner).map_err(|error| Failed::Other(error.to_string()))?;
        let (cookie, handle_of_owner, blocks, reclaims, boots) = (b"", b"", false, false, 1);
        let mut arguments = Encoder::new();
        arguments.opaque(cookie);
        if let Some(is_exclusive) = is_exclusive {
            arguments.bool(blocks).bool(is_exclusive);
        }
        arguments.opaque(self.host.as_bytes());
        arguments.opaque(&record.file.to_bytes());
        arguments.opaque(handle_of_owner).u32(svid);
        arguments.u64(record.offset).u64(RECORD_BYTES.into());
        if is_exclusive.is_some() {
            arguments.bool(reclaims).u32(boots);
        }
        let procedure = is_exclusive.map_or(NLM_UNLOCK, |_| NLM_LOCK);
        loop {
            let calling = (self.client.rpc).call((program::NLM, 4, procedure), arguments.clone());
            match calling.await {
                Ok(mut results) => match results.opaque(0).and_then(|_| results.u32())? {
                    GRACE_PERIOD if procedure == NLM_UNLOCK => {}
                    status => return Ok(status),
                },
                Err(CallError::NoReply(_)) => {}
                Err(error) => return Err(ClientError::Call(error).into()),
            }
            self.has_repeated = true;
            self.env.sleep(RETRY_PAUSE).await;
        }
    }
}
