//! [`Nfs4`]: an NFSv4.1 client with one slot and at most one lock, which it reclaims as Linux does.
//!
//! Invariants: a request is retransmitted in its slot until it is answered; reads and writes carry
//! the lock's stateid, so their success shows that the server still knows the lock.

use bytes::Bytes;
use hedgerow_env::Env;
use hedgerow_namespace::files::FileHandle;
use hedgerow_nfs::client::{CallError, ClientError, Transport};
use hedgerow_nfs::rpc::program;
use hedgerow_nfs::xdr::{Decoder, Encoder, XdrError};

use super::record::{RECORD_BYTES, Record};
use super::{Failed, RETRY_PAUSE};

const CLOSE: u32 = 4;
const LOCK: u32 = 12;
const LOCKU: u32 = 14;
const OPEN: u32 = 18;
const PUTFH: u32 = 22;
const READ: u32 = 25;
const WRITE: u32 = 38;
const EXCHANGE_ID: u32 = 42;
const CREATE_SESSION: u32 = 43;
const SEQUENCE: u32 = 53;
const RECLAIM_COMPLETE: u32 = 58;

const DELAY: u32 = 10_008;
const DENIED: u32 = 10_010;
const GRACE: u32 = 10_013;
const STALE_CLIENTID: u32 = 10_022;
const BADSESSION: u32 = 10_052;
const COMPLETE_ALREADY: u32 = 10_054;
/// `NFS4ERR_EXPIRED`, `BAD_STATEID`, `NO_GRACE`, `RECLAIM_BAD` and `RECLAIM_CONFLICT`.
const LOSSES: [u32; 5] = [10_011, 10_025, 10_033, 10_034, 10_035];

const FILE_SYNC: u32 = 2;
/// The result of SEQUENCE: a session id and five words.
const SEQUENCE_BYTES: usize = 36;

type Stateid = [u8; 16];

/// Why a compound has no result.
enum Stop {
    /// The server has forgotten the session. The last request may have been executed.
    Restarted,
    Status(u32),
    Failed(Failed),
}

impl From<XdrError> for Stop {
    fn from(error: XdrError) -> Self {
        Self::Failed(error.into())
    }
}

#[derive(Clone, Copy)]
struct Held {
    record: Record,
    is_exclusive: bool,
    open: Stateid,
    lock: Stateid,
}

pub(super) struct Nfs4 {
    env: Env,
    transport: Transport,
    host: String,
    /// A new one tells the server that the host has rebooted, which releases the host's locks.
    verifier: u64,
    /// With the sequence number of its slot.
    session: Option<([u8; 16], u32)>,
    held: Option<Held>,
}

impl Nfs4 {
    pub(super) fn new(env: &Env, address: &str, host: String, process: u64) -> Self {
        Self {
            env: env.clone(),
            transport: Transport::new(env, address, 1),
            host,
            verifier: process << 32,
            session: None,
            held: None,
        }
    }

    /// Opens the record's file and locks the record, without waiting for another holder.
    pub(super) async fn lock(&mut self, record: Record, is_exclusive: bool) -> Result<(), Failed> {
        loop {
            let locking = async {
                self.connect().await?;
                self.open_and_lock(record, is_exclusive, false).await
            };
            return match locking.await {
                Ok(()) => Ok(()),
                Err(Stop::Restarted) => continue,
                Err(Stop::Status(DENIED)) => Err(Failed::Denied("another owner holds the lock")),
                Err(Stop::Status(GRACE)) => Err(Failed::Denied("the share is in its grace period")),
                Err(stop) => Err(self.give_up(stop)),
            };
        }
    }

    /// Reads the locked record.
    pub(super) async fn read(&mut self) -> Result<Bytes, Failed> {
        let read = |held: &Held| {
            let mut read = operation(READ);
            read.fixed(&held.lock).u64(held.record.offset);
            read.u32(RECORD_BYTES);
            read
        };
        let mut result = self.under_lock(read).await?;
        let _is_end = result.bool()?;
        Ok(result.opaque(RECORD_BYTES as usize)?)
    }

    /// Writes the locked record durably.
    pub(super) async fn write(&mut self, contents: &[u8]) -> Result<(), Failed> {
        let write = |held: &Held| {
            let mut write = operation(WRITE);
            write.fixed(&held.lock).u64(held.record.offset);
            write.u32(FILE_SYNC).opaque(contents);
            write
        };
        let mut result = self.under_lock(write).await?;
        match (result.u32()?, result.u32()?) {
            (RECORD_BYTES, FILE_SYNC) => Ok(()),
            _ => Err(XdrError::Undefined.into()),
        }
    }

    /// Unlocks and closes. It succeeds only if the lock was still held when it was called.
    pub(super) async fn unlock(&mut self) -> Result<(), Failed> {
        // A LOCKU that meets a restart may have been executed, so it can neither confirm the lock
        // nor be followed by a reclaim.
        self.read().await?;
        let held = self.held.take().expect("the read was under the lock");
        let mut unlock = operation(LOCKU);
        unlock.u32(lock_type(held.is_exclusive)).u32(0);
        unlock.fixed(&held.lock).u64(held.record.offset);
        unlock.u64(RECORD_BYTES.into());
        let unlocking = async {
            self.sequenced(Some(held.record.file), unlock).await?;
            self.close(held.record.file, held.open).await
        };
        match unlocking.await {
            Ok(()) | Err(Stop::Restarted) => Ok(()),
            Err(stop) => Err(self.give_up(stop)),
        }
    }

    /// Runs an operation on the locked file, and reclaims the lock after each restart of the server.
    async fn under_lock(&mut self, encode: impl Fn(&Held) -> Encoder) -> Result<Decoder, Failed> {
        loop {
            let running = async {
                self.connect().await?;
                let unlocked = || Stop::Failed(Failed::Denied("the client has given the lock up"));
                let held = self.held.ok_or_else(unlocked)?;
                self.sequenced(Some(held.record.file), encode(&held)).await
            };
            match running.await {
                Ok(result) => return Ok(result),
                Err(Stop::Restarted) => {}
                Err(stop) => return Err(self.give_up(stop)),
            }
        }
    }

    /// Drops all state, as a reboot does.
    fn give_up(&mut self, stop: Stop) -> Failed {
        let (had_lock, _) = (self.held.take().is_some(), self.session.take());
        self.verifier += 1;
        match stop {
            Stop::Status(status) if had_lock && LOSSES.contains(&status) => {
                Failed::LockLost(status)
            }
            Stop::Status(status) => Failed::Other(format!("NFSv4 status {status}")),
            Stop::Restarted => Failed::Other("the server has restarted".to_owned()),
            Stop::Failed(failed) => failed,
        }
    }

    /// Without a session, creates one and reclaims the lock (RFC 8881 8.4.2.1).
    async fn connect(&mut self) -> Result<(), Stop> {
        if self.session.is_some() {
            return Ok(());
        }
        let mut exchange = operation(EXCHANGE_ID);
        exchange.u64(self.verifier).opaque(self.host.as_bytes());
        exchange.u32(0).u32(0).count(0);
        let id_and_sequence = self.compound(vec![exchange]).await?.fixed::<12>()?;
        let mut create = operation(CREATE_SESSION);
        create.fixed(&id_and_sequence).u32(0);
        for _channel in ["fore", "back"] {
            let (message_bytes, cached_bytes, operations, slots) = (4096, 2048, 8, 1);
            create.u32(0).u32(message_bytes).u32(message_bytes);
            create.u32(cached_bytes).u32(operations).u32(slots).count(0);
        }
        create.u32(0).count(0);
        self.session = Some((self.compound(vec![create]).await?.fixed()?, 0));
        if let Some(held) = self.held {
            let reclaiming = self.open_and_lock(held.record, held.is_exclusive, true);
            reclaiming.await?;
        }
        let mut complete = operation(RECLAIM_COMPLETE);
        complete.bool(false);
        match self.sequenced(None, complete).await {
            Ok(_) | Err(Stop::Status(COMPLETE_ALREADY)) => Ok(()),
            Err(stop) => Err(stop),
        }
    }

    async fn open_and_lock(
        &mut self,
        record: Record,
        is_exclusive: bool,
        is_reclaim: bool,
    ) -> Result<(), Stop> {
        let (read_and_write, deny_nothing, creates) = (3, 0, false);
        let (claim_previous, no_delegation, claim_handle) = (1, 0, 4);
        let mut request = operation(OPEN);
        request.u32(0).u32(read_and_write).u32(deny_nothing);
        request.u64(0).opaque(b"opener").bool(creates);
        match is_reclaim {
            true => request.u32(claim_previous).u32(no_delegation),
            false => request.u32(claim_handle),
        };
        let open = stateid(self.sequenced(Some(record.file), request).await?)?;
        let mut request = operation(LOCK);
        request.u32(lock_type(is_exclusive)).bool(is_reclaim);
        request.u64(record.offset).u64(RECORD_BYTES.into());
        request.bool(true).u32(0).fixed(&open);
        request.u32(0).u64(0).opaque(b"locker");
        let locked = self.sequenced(Some(record.file), request).await;
        if let Err(Stop::Status(DENIED | GRACE)) = locked {
            self.close(record.file, open).await?;
        }
        self.held = Some(Held {
            record,
            is_exclusive,
            open,
            lock: stateid(locked?)?,
        });
        Ok(())
    }

    async fn close(&mut self, file: FileHandle, open: Stateid) -> Result<(), Stop> {
        let mut close = operation(CLOSE);
        close.u32(0).fixed(&open);
        self.sequenced(Some(file), close).await.map(drop)
    }

    /// Sends `last` in the session, and again as a new request while the server asks for a delay.
    async fn sequenced(
        &mut self,
        file: Option<FileHandle>,
        last: Encoder,
    ) -> Result<Decoder, Stop> {
        loop {
            let (id, number) = self.session.as_mut().ok_or(Stop::Restarted)?;
            *number += 1;
            let mut all = vec![operation(SEQUENCE)];
            all[0].fixed(id).u32(*number).u32(0).u32(0).bool(true);
            if let Some(file) = file {
                all.push(operation(PUTFH));
                all[1].opaque(&file.to_bytes());
            }
            all.push(last.clone());
            match self.compound(all).await {
                Err(Stop::Status(DELAY)) => self.env.sleep(RETRY_PAUSE).await,
                result => return result,
            }
        }
    }

    /// Returns the last operation's result. Those before it must be SEQUENCE, or have none.
    async fn compound(&mut self, operations: Vec<Encoder>) -> Result<Decoder, Stop> {
        let mut arguments = Encoder::new();
        arguments.opaque(b"").u32(1).count(operations.len());
        for operation in operations {
            arguments.append(operation);
        }
        loop {
            let calling = self.transport.call((program::NFS, 4, 1), arguments.clone());
            match calling.await {
                Ok(mut results) => match skip_to_last(&mut results)? {
                    (0, _) => return Ok(results),
                    // The slot has not taken the request yet.
                    (DELAY, 1) => {}
                    (BADSESSION | STALE_CLIENTID, _) => {
                        self.session = None;
                        return Err(Stop::Restarted);
                    }
                    (status, _) => return Err(Stop::Status(status)),
                },
                Err(CallError::NoReply(_)) => {}
                Err(error) => return Err(Stop::Failed(ClientError::Call(error).into())),
            }
            self.env.sleep(RETRY_PAUSE).await;
        }
    }
}

fn operation(opcode: u32) -> Encoder {
    let mut output = Encoder::new();
    output.u32(opcode);
    output
}

/// `READ_LT` or `WRITE_LT`.
fn lock_type(is_exclusive: bool) -> u32 {
    1 + u32::from(is_exclusive)
}

/// The stateid that a result begins with. Its sequence number 0 means the latest (RFC 8881 8.2.2).
fn stateid(mut result: Decoder) -> Result<Stateid, XdrError> {
    let mut id: Stateid = result.fixed()?;
    id[..4].fill(0);
    Ok(id)
}

/// Reads a reply up to its last result. Returns the status, and how many operations were run.
fn skip_to_last(results: &mut Decoder) -> Result<(u32, u32), XdrError> {
    let (status, _tag, count) = (results.u32()?, results.opaque(0)?, results.u32()?);
    for index in 1..=count {
        let (opcode, _status) = (results.u32()?, results.u32()?);
        if opcode == SEQUENCE && index < count {
            results.fixed::<SEQUENCE_BYTES>()?;
        }
    }
    Ok((status, count))
}
