//! [`Nfs4`]: an NFSv4.1 client with one slot and at most one lock, which it reclaims as Linux does.
//!
//! Invariants: a request is retransmitted in its slot until it is answered; reads and writes carry
//! the lock's stateid, so their success shows that the server still knows the lock.

use bytes::Bytes;
use hedgerow_nfs::client::{CallError, Transport};
use hedgerow_nfs::rpc::AUTH_NONE;
use hedgerow_nfs::xdr::{Decoder, Encoder, XdrError};

use super::failed::{DELAY, Failed};
use super::record::{FILE_SYNC, RECORD_BYTES, Record, check_read, check_written};
use super::server::{NFS4, Server};
use super::{Files, RETRY_PAUSE};

const CLOSE: u32 = 4;
const LOCK: u32 = 12;
const LOCKU: u32 = 14;
const OPEN: u32 = 18;
const PUTFH: u32 = 22;
const READ: u32 = 25;
const WRITE: u32 = 38;
const EXCHANGE_ID: u32 = 42;
const CREATE_SESSION: u32 = 43;
const DESTROY_SESSION: u32 = 44;
const SEQUENCE: u32 = 53;
const DESTROY_CLIENTID: u32 = 57;
const RECLAIM_COMPLETE: u32 = 58;

const DENIED: u32 = 10_010;
const GRACE: u32 = 10_013;
const STALE_CLIENTID: u32 = 10_022;
const BADSESSION: u32 = 10_052;
const COMPLETE_ALREADY: u32 = 10_054;
const DEADSESSION: u32 = 10_078;
/// `NFS4ERR_EXPIRED`, `BAD_STATEID`, `NO_GRACE`, `RECLAIM_BAD` and `RECLAIM_CONFLICT`.
const LOSSES: [u32; 5] = [10_011, 10_025, 10_033, 10_034, 10_035];

/// The result of SEQUENCE: a session id and five words.
const SEQUENCE_BYTES: usize = 36;

type Stateid = [u8; 16];
/// For I/O without an OPEN (RFC 8881 8.2.3).
const ANONYMOUS: Stateid = [0; 16];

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

impl From<Stop> for Failed {
    fn from(stop: Stop) -> Self {
        match stop {
            Stop::Status(GRACE) => Self::Grace,
            Stop::Status(status) => Self::Status(status),
            Stop::Restarted => Self::NoReply("the server has restarted".to_owned()),
            Stop::Failed(failed) => failed,
        }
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
    server: Server,
    transport: Transport,
    files: Files,
    host: String,
    /// A new one tells the server that the host has rebooted, which releases the host's locks.
    verifier: u64,
    client_id: u64,
    /// With the sequence number of its slot.
    session: Option<([u8; 16], u32)>,
    held: Option<Held>,
}

impl Nfs4 {
    pub(super) fn new(server: &Server, files: Files, host: String) -> Self {
        Self {
            server: server.clone(),
            transport: server.transport(),
            files,
            host,
            verifier: u64::from_le_bytes(server.random()),
            client_id: 0,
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
                Err(Stop::Status(GRACE)) => Err(Failed::Grace),
                Err(stop) => Err(self.give_up(stop)),
            };
        }
    }

    /// Reads the locked record.
    pub(super) async fn read(&mut self) -> Result<Bytes, Failed> {
        let result = self.under_lock(|held| read(held.record, held.lock)).await?;
        self.data(result)
    }

    pub(super) async fn read_unlocked(&mut self, record: Record) -> Result<Bytes, Failed> {
        let operations = [self.put_file(record), read(record, ANONYMOUS)];
        let result = self.run(&operations).await?;
        self.data(result)
    }

    fn data(&self, mut result: Decoder) -> Result<Bytes, Failed> {
        let (is_end, bytes) = (result.bool()?, result.opaque(RECORD_BYTES as usize)?);
        check_read(bytes, is_end, self.server.is_foreign)
    }

    /// Writes the locked record durably.
    pub(super) async fn write(&mut self, contents: &[u8]) -> Result<(), Failed> {
        let writing = self.under_lock(|held| write(held.record, held.lock, contents));
        let mut result = writing.await?;
        check_written(result.u32()?, result.u32()?, self.server.is_foreign)
    }

    /// No other client may write meanwhile, since a restart of the server repeats the write.
    pub(super) async fn write_unlocked(
        &mut self,
        record: Record,
        contents: &[u8],
    ) -> Result<(), Failed> {
        let operations = [self.put_file(record), write(record, ANONYMOUS, contents)];
        let mut result = self.run(&operations).await?;
        check_written(result.u32()?, result.u32()?, self.server.is_foreign)
    }

    /// Unlocks and closes. It succeeds only if the lock was still held when it was called.
    pub(super) async fn unlock(&mut self) -> Result<(), Failed> {
        // A LOCKU that meets a restart may have been executed, so it can neither confirm the lock
        // nor be followed by a reclaim.
        self.under_lock(|held| read(held.record, held.lock)).await?;
        let held = self.held.take().expect("the read was under the lock");
        let mut unlock = operation(LOCKU);
        unlock.u32(lock_type(held.is_exclusive)).u32(0);
        unlock.fixed(&held.lock).u64(held.record.offset);
        unlock.u64(RECORD_BYTES.into());
        let unlocking = async {
            self.on_file(held.record, unlock).await?;
            self.on_file(held.record, close(held.open)).await
        };
        match unlocking.await {
            Ok(_) | Err(Stop::Restarted) => Ok(()),
            Err(stop) => Err(self.give_up(stop)),
        }
    }

    /// Runs `operations`, which need no lock and may run twice. Returns the last one's result.
    pub(super) async fn run(&mut self, operations: &[Encoder]) -> Result<Decoder, Failed> {
        loop {
            let running = async {
                self.connect().await?;
                self.sequenced(operations).await
            };
            match running.await {
                Err(Stop::Restarted) => {}
                result => return Ok(result?),
            }
        }
    }

    /// Has the server forget this host, so that no grace period waits for it. Connecting releases
    /// the locks of the host's earlier clients. After a failure the lease's expiry does the same.
    pub(super) async fn destroy(mut self) {
        let (Ok(()), Some((id, _))) = (self.connect().await, self.session) else {
            return;
        };
        let (mut session, mut client) = (operation(DESTROY_SESSION), operation(DESTROY_CLIENTID));
        session.fixed(&id);
        client.u64(self.client_id);
        for destroy in [session, client] {
            drop(self.compound(vec![destroy]).await);
        }
    }

    /// Runs an operation on the locked file, and reclaims the lock after each restart of the server.
    async fn under_lock(&mut self, encode: impl Fn(&Held) -> Encoder) -> Result<Decoder, Failed> {
        loop {
            let running = async {
                self.connect().await?;
                let unlocked = || Stop::Failed(Failed::Denied("the client has given the lock up"));
                let held = self.held.ok_or_else(unlocked)?;
                self.on_file(held.record, encode(&held)).await
            };
            match running.await {
                Ok(result) => return Ok(result),
                Err(Stop::Restarted) => {}
                // A server may refuse all I/O until its grace period ends (RFC 8881 8.4.2.1).
                Err(Stop::Status(GRACE)) if self.server.is_foreign => {
                    self.server.env.sleep(RETRY_PAUSE).await;
                }
                Err(stop) => return Err(self.give_up(stop)),
            }
        }
    }

    /// Drops all state, as a reboot does.
    fn give_up(&mut self, stop: Stop) -> Failed {
        let (had_lock, _) = (self.held.take().is_some(), self.session.take());
        self.verifier = self.verifier.wrapping_add(1);
        match stop {
            Stop::Status(status) if had_lock && LOSSES.contains(&status) => {
                Failed::LockLost(status)
            }
            other => other.into(),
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
        let mut result = self.compound(vec![exchange]).await?;
        self.client_id = result.u64()?;
        let mut create = operation(CREATE_SESSION);
        create.u64(self.client_id).u32(result.u32()?).u32(0);
        for _channel in ["fore", "back"] {
            let (message_bytes, cached_bytes, operations, slots) = (4096, 2048, 8, 1);
            create.u32(0).u32(message_bytes).u32(message_bytes);
            create.u32(cached_bytes).u32(operations).u32(slots).count(0);
        }
        create.u32(0).count(1).u32(AUTH_NONE);
        self.session = Some((self.compound(vec![create]).await?.fixed()?, 0));
        if let Some(held) = self.held {
            let reclaiming = self.open_and_lock(held.record, held.is_exclusive, true);
            reclaiming.await?;
        }
        let mut complete = operation(RECLAIM_COMPLETE);
        complete.bool(false);
        match self.sequenced(&[complete]).await {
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
        let (creates, claim_previous, no_delegation, claim_handle) = (false, 1, 0, 4);
        let mut request = open();
        request.bool(creates);
        match is_reclaim {
            true => request.u32(claim_previous).u32(no_delegation),
            false => request.u32(claim_handle),
        };
        let open = stateid(self.on_file(record, request).await?)?;
        let mut request = operation(LOCK);
        request.u32(lock_type(is_exclusive)).bool(is_reclaim);
        request.u64(record.offset).u64(RECORD_BYTES.into());
        request.bool(true).u32(0).fixed(&open);
        request.u32(0).u64(0).opaque(b"locker");
        let locked = self.on_file(record, request).await;
        if let Err(Stop::Status(DENIED | GRACE)) = locked {
            self.on_file(record, close(open)).await?;
        }
        self.held = Some(Held {
            record,
            is_exclusive,
            open,
            lock: stateid(locked?)?,
        });
        Ok(())
    }

    fn put_file(&self, record: Record) -> Encoder {
        put_handle(&self.files[record.file])
    }

    async fn on_file(&mut self, record: Record, last: Encoder) -> Result<Decoder, Stop> {
        let operations = [self.put_file(record), last];
        self.sequenced(&operations).await
    }

    /// Sends a request in the session, and again as a new one while the server asks for a delay.
    async fn sequenced(&mut self, operations: &[Encoder]) -> Result<Decoder, Stop> {
        loop {
            let (id, number) = self.session.as_mut().ok_or(Stop::Restarted)?;
            *number += 1;
            let mut all = vec![operation(SEQUENCE)];
            all[0].fixed(id).u32(*number).u32(0).u32(0).bool(true);
            all.extend_from_slice(operations);
            match self.compound(all).await {
                Err(Stop::Status(DELAY)) => self.server.env.sleep(RETRY_PAUSE).await,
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
            let calling = self.transport.call((NFS4.0, NFS4.1, 1), arguments.clone());
            match calling.await {
                Ok(mut results) => match skip_to_last(&mut results)? {
                    (0, _) => return Ok(results),
                    // The slot has not taken the request yet.
                    (DELAY, 1) => {}
                    (BADSESSION | DEADSESSION | STALE_CLIENTID, _) => {
                        self.session = None;
                        return Err(Stop::Restarted);
                    }
                    (status, _) => return Err(Stop::Status(status)),
                },
                Err(CallError::NoReply(_)) => {}
                Err(error) => return Err(Stop::Failed(error.into())),
            }
            self.server.env.sleep(RETRY_PAUSE).await;
        }
    }
}

pub(super) fn operation(opcode: u32) -> Encoder {
    let mut output = Encoder::new();
    output.u32(opcode);
    output
}

pub(super) fn put_handle(handle: &[u8]) -> Encoder {
    let mut put = operation(PUTFH);
    put.opaque(handle);
    put
}

/// An OPEN up to its owner. What it creates and claims must follow.
pub(super) fn open() -> Encoder {
    let (mut open, read_and_write, deny_nothing) = (operation(OPEN), 3, 0);
    open.u32(0).u32(read_and_write).u32(deny_nothing);
    open.u64(0).opaque(b"opener");
    open
}

pub(super) fn close(open: Stateid) -> Encoder {
    let mut close = operation(CLOSE);
    close.u32(0).fixed(&open);
    close
}

fn read(record: Record, stateid: Stateid) -> Encoder {
    let mut read = operation(READ);
    read.fixed(&stateid).u64(record.offset).u32(RECORD_BYTES);
    read
}

fn write(record: Record, stateid: Stateid, contents: &[u8]) -> Encoder {
    let mut write = operation(WRITE);
    write.fixed(&stateid).u64(record.offset);
    write.u32(FILE_SYNC).opaque(contents);
    write
}

/// `READ_LT` or `WRITE_LT`.
fn lock_type(is_exclusive: bool) -> u32 {
    1 + u32::from(is_exclusive)
}

/// The stateid that a result begins with. Its sequence number 0 means the latest (RFC 8881 8.2.2).
pub(super) fn stateid(mut result: Decoder) -> Result<Stateid, XdrError> {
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
