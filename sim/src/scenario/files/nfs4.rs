//! [`Mount`]: an NFSv4.1 client with one open file and at most one lock, which recovers as Linux does.

use std::time::Duration;

use hedgerow_env::Env;
use hedgerow_namespace::files::FileHandle;
use hedgerow_nfs::client::Transport;
use hedgerow_nfs::rpc::program;
use hedgerow_nfs::xdr::{Decoder, Encoder};

const CLOSE: u32 = 4;
const LOCK: u32 = 12;
const LOCKU: u32 = 14;
const OPEN: u32 = 18;
const PUTFH: u32 = 22;
const READ: u32 = 25;
const EXCHANGE_ID: u32 = 42;
const CREATE_SESSION: u32 = 43;
const SEQUENCE: u32 = 53;
const RECLAIM_COMPLETE: u32 = 58;

const DELAY: u32 = 10_008;
const GRACE: u32 = 10_013;
const STALE_CLIENTID: u32 = 10_022;
const BADSESSION: u32 = 10_052;
const COMPLETE_ALREADY: u32 = 10_054;
pub(super) const DENIED: u32 = 10_010;
/// `NFS4ERR_BAD_STATEID`, `NO_GRACE`, `RECLAIM_BAD` and `RECLAIM_CONFLICT`.
pub(super) const LOSSES: [u32; 4] = [10_025, 10_033, 10_034, 10_035];

const REPLY_TIMEOUT: Duration = Duration::from_secs(6);
const RETRY_PAUSE: Duration = Duration::from_millis(150);

type Stateid = [u8; 16];

/// Why a request has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failed {
    Status(u32),
    /// The client's time is over.
    GaveUp,
}

/// One byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Lock {
    pub(super) offset: u64,
    pub(super) is_write: bool,
}

pub(super) struct Mount<'a> {
    env: Env,
    transport: Transport,
    name: String,
    file: FileHandle,
    goes_on: &'a (dyn Fn() -> bool + Sync),
    /// With the sequence number of its one slot.
    session: Option<([u8; 16], u32)>,
    open: Option<Stateid>,
    lock: Option<(Lock, Stateid)>,
}

fn operation(opcode: u32, arguments: impl FnOnce(&mut Encoder) -> &mut Encoder) -> Encoder {
    let mut output = Encoder::new();
    arguments(output.u32(opcode));
    output
}

/// The stateid that a result begins with, for the latest state.
fn stateid(mut result: Decoder) -> Stateid {
    let mut id: Stateid = result.fixed().expect("the result has a stateid");
    id[..4].fill(0);
    id
}

fn open(is_reclaim: bool) -> Encoder {
    operation(OPEN, |output| {
        let (read_and_write, deny_nothing, creates) = (3, 0, false);
        output.u32(0).u32(read_and_write).u32(deny_nothing);
        output.u64(0).opaque(b"opener").bool(creates);
        match is_reclaim {
            true => output.u32(1).u32(0),
            false => output.u32(4),
        }
    })
}

fn lock(open: Stateid, lock: Lock, is_reclaim: bool) -> Encoder {
    operation(LOCK, |output| {
        output.u32(1 + u32::from(lock.is_write)).bool(is_reclaim);
        output.u64(lock.offset).u64(1).bool(true).u32(0);
        output.fixed(&open).u32(0).u64(0).opaque(b"locker")
    })
}

impl<'a> Mount<'a> {
    /// It repeats each request while `goes_on`.
    pub(super) fn new(
        env: &Env,
        (address, name): (&str, String),
        file: FileHandle,
        goes_on: &'a (dyn Fn() -> bool + Sync),
    ) -> Self {
        let mut transport = Transport::new(env, address, 1);
        transport.timeout = REPLY_TIMEOUT;
        Self {
            env: env.clone(),
            transport,
            name,
            file,
            goes_on,
            session: None,
            open: None,
            lock: None,
        }
    }

    pub(super) async fn lock(&mut self, wanted: Lock) -> Result<(), Failed> {
        if self.open.is_none() {
            self.open = Some(stateid(self.on_file(|_| Some(open(false))).await?));
        }
        let locking = self.on_file(|this| Some(lock(this.open?, wanted, false)));
        self.lock = Some((wanted, stateid(locking.await?)));
        Ok(())
    }

    /// Reads under the lock's stateid.
    pub(super) async fn read(&mut self) -> Result<(), Failed> {
        let read = |id: &Stateid| operation(READ, |output| output.fixed(id).u64(0).u32(1));
        let reading = self.on_file(|this| Some(read(&this.lock.as_ref()?.1)));
        reading.await.map(drop)
    }

    pub(super) async fn unlock(&mut self) -> Result<(), Failed> {
        let (Some((lock, id)), Some(open)) = (self.lock.take(), self.open) else {
            return Ok(());
        };
        let unlock = operation(LOCKU, |output| {
            output.u32(2).u32(0).fixed(&id).u64(lock.offset).u64(1)
        });
        // After a recovery there is nothing to unlock.
        let unlocking = self.on_file(|this| (this.open == Some(open)).then(|| unlock.clone()));
        unlocking.await.map(drop)
    }

    pub(super) async fn close(&mut self) -> Result<(), Failed> {
        let close = |id: &Stateid| operation(CLOSE, |output| output.u32(0).fixed(id));
        let closing = self.on_file(|this| Some(close(this.open.as_ref()?)));
        closing.await.map(drop)
    }

    /// Runs an operation on the file, after a recovery if need be. With `None` it runs none.
    async fn on_file(
        &mut self,
        operation: impl Fn(&Self) -> Option<Encoder>,
    ) -> Result<Decoder, Failed> {
        loop {
            let result = match (self.session, operation(self)) {
                (None, _) => self.recover().await.and(Err(Failed::Status(BADSESSION))),
                (_, None) => return Ok(Decoder::new([0; 16].to_vec().into())),
                (_, Some(operation)) => self.sequenced(true, operation).await,
            };
            match result {
                Err(Failed::Status(BADSESSION | STALE_CLIENTID)) => {}
                result => return result,
            }
        }
    }

    async fn recover(&mut self) -> Result<(), Failed> {
        let exchange = operation(EXCHANGE_ID, |output| {
            output.u64(1).opaque(self.name.as_bytes());
            output.u32(0).u32(0).count(0)
        });
        let mut exchanged = self.compound(vec![exchange]).await?;
        let client = exchanged
            .fixed::<12>()
            .expect("an id and a sequence number");
        let create = operation(CREATE_SESSION, |output| {
            output.fixed(&client).u32(0);
            for _channel in ["fore", "back"] {
                output.u32(0).u32(4096).u32(4096).u32(2048);
                output.u32(8).u32(1).count(0);
            }
            output.u32(0).count(0)
        });
        let mut created = self.compound(vec![create]).await?;
        self.session = Some((created.fixed().expect("a session's id"), 0));
        if self.open.is_some() {
            let id = stateid(self.sequenced(true, open(true)).await?);
            self.open = Some(id);
            if let Some((held, _)) = self.lock {
                let reclaimed = self.sequenced(true, lock(id, held, true)).await?;
                self.lock = Some((held, stateid(reclaimed)));
            }
        }
        let complete = operation(RECLAIM_COMPLETE, |output| output.bool(false));
        match self.sequenced(false, complete).await {
            Err(Failed::Status(COMPLETE_ALREADY)) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Repeats `last` as a new request while the server asks for that.
    async fn sequenced(&mut self, has_file: bool, last: Encoder) -> Result<Decoder, Failed> {
        loop {
            let (id, number) = self.session.as_mut().expect("it has recovered");
            *number += 1;
            let sequence = operation(SEQUENCE, |output| {
                output.fixed(id).u32(*number).u32(0).u32(0).bool(true)
            });
            let put = operation(PUTFH, |output| output.opaque(&self.file.to_bytes()));
            let all = [Some(sequence), has_file.then_some(put), Some(last.clone())];
            match self.compound(all.into_iter().flatten().collect()).await {
                Err(Failed::Status(DELAY | GRACE)) => self.env.sleep(RETRY_PAUSE).await,
                Err(Failed::Status(BADSESSION)) => {
                    self.session = None;
                    return Err(Failed::Status(BADSESSION));
                }
                result => return result,
            }
        }
    }

    /// The last result. The same request is sent until its slot has answered.
    async fn compound(&mut self, operations: Vec<Encoder>) -> Result<Decoder, Failed> {
        let mut arguments = Encoder::new();
        arguments.opaque(b"").u32(1).count(operations.len());
        for operation in operations {
            arguments.append(operation);
        }
        while (self.goes_on)() {
            let reply = self.transport.call((program::NFS, 4, 1), arguments.clone());
            if let Ok(mut results) = reply.await {
                let mut word = || results.u32().expect("a whole reply");
                let (status, _tag, count) = (word(), word(), word());
                for index in 1..=count {
                    let (opcode, _status) = (word(), word());
                    (0..9)
                        .filter(|_| opcode == SEQUENCE && index < count)
                        .for_each(|_| _ = word());
                }
                match (status, count) {
                    (0, _) => return Ok(results),
                    (DELAY, 1) => {}
                    _ => return Err(Failed::Status(status)),
                }
            }
            self.env.sleep(RETRY_PAUSE).await;
        }
        Err(Failed::GaveUp)
    }
}
