//! [`Mount`]: an NFSv4.1 client with one open file, in which each of its lock owners holds at most one
//! lock. It recovers as Linux does.

use std::time::Duration;

use hedgerow_env::Env;
use hedgerow_namespace::files::FileHandle;
use hedgerow_nfs::xdr::Decoder;

use super::channel::{
    self, BADSESSION, Channel, DELAY, GRACE, Operation, PUTFH, STALE_CLIENTID, operation,
};

const CLOSE: u32 = 4;
const LOCK: u32 = 12;
const LOCKU: u32 = 14;
const OPEN: u32 = 18;
const OPEN_DOWNGRADE: u32 = 21;
const READ: u32 = 25;
const FREE_STATEID: u32 = 45;
const RECLAIM_COMPLETE: u32 = 58;

const COMPLETE_ALREADY: u32 = 10_054;
pub(super) const DENIED: u32 = 10_010;
pub(super) const OPENMODE: u32 = 10_038;
const BAD_STATEID: u32 = 10_025;
/// That, `NFS4ERR_NO_GRACE`, `RECLAIM_BAD` and `RECLAIM_CONFLICT`.
pub(super) const LOSSES: [u32; 4] = [BAD_STATEID, 10_033, 10_034, 10_035];

/// Values of `share_access`.
const ACCESS_READ: u32 = 1;
const ACCESS_BOTH: u32 = 3;

/// The processes of one host that take locks.
pub(super) const OWNERS: usize = 2;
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
    channel: Channel,
    name: String,
    file: FileHandle,
    goes_on: &'a (dyn Fn() -> bool + Sync),
    access: u32,
    open: Option<Stateid>,
    locks: [Option<(Lock, Stateid)>; OWNERS],
}

/// The stateid that a result begins with, for the latest state.
fn stateid(mut result: Decoder) -> Stateid {
    let mut id: Stateid = result.fixed().expect("the result has a stateid");
    id[..4].fill(0);
    id
}

fn open(access: u32, is_reclaim: bool) -> Operation {
    operation(OPEN, |output| {
        let (deny_nothing, creates) = (0, false);
        output.u32(0).u32(access).u32(deny_nothing);
        output.u64(0).opaque(b"opener").bool(creates);
        match is_reclaim {
            true => output.u32(1).u32(0),
            false => output.u32(4),
        }
    })
}

fn lock(open: Stateid, (owner, lock): (usize, Lock), is_reclaim: bool) -> Operation {
    operation(LOCK, |output| {
        output.u32(1 + u32::from(lock.is_write)).bool(is_reclaim);
        output.u64(lock.offset).u64(1).bool(true).u32(0);
        output.fixed(&open).u32(0).u64(0);
        output.opaque(format!("locker-{owner}").as_bytes())
    })
}

/// The outcome of an attempt, unless it has to be repeated.
fn answer<T>(attempt: Result<T, channel::Failed>) -> Option<Result<T, Failed>> {
    match attempt {
        Ok(result) => Some(Ok(result)),
        Err(channel::Failed::Call(_) | channel::Failed::Status(DELAY | GRACE)) => None,
        Err(channel::Failed::Status(status)) => Some(Err(Failed::Status(status))),
    }
}

impl<'a> Mount<'a> {
    /// It repeats each request while `goes_on`.
    pub(super) fn new(
        env: &Env,
        (address, name): (&str, String),
        file: FileHandle,
        goes_on: &'a (dyn Fn() -> bool + Sync),
    ) -> Self {
        Self {
            env: env.clone(),
            channel: Channel::new(env, address, 1),
            name,
            file,
            goes_on,
            access: ACCESS_BOTH,
            open: None,
            locks: [None; OWNERS],
        }
    }

    pub(super) fn holds(&self, owner: usize) -> bool {
        self.locks[owner].is_some()
    }

    pub(super) async fn lock(&mut self, owner: usize, wanted: Lock) -> Result<(), Failed> {
        if self.open.is_none() {
            let opening = self.on_file(|this| Some(open(this.access, false)));
            self.open = Some(stateid(opening.await?));
        }
        let locking = self.on_file(|this| Some(lock(this.open?, (owner, wanted), false)));
        self.locks[owner] = Some((wanted, stateid(locking.await?)));
        Ok(())
    }

    /// Reads under the stateid of the owner's lock.
    pub(super) async fn read(&mut self, owner: usize) -> Result<(), Failed> {
        let read = |id: &Stateid| operation(READ, |output| output.fixed(id).u64(0).u32(1));
        let reading = self.on_file(|this| Some(read(&this.locks[owner].as_ref()?.1)));
        reading.await.map(drop)
    }

    /// Releases the owner's lock and frees its stateid. The other owner's lock has to stay.
    pub(super) async fn unlock(&mut self, owner: usize) -> Result<(), Failed> {
        let (Some((lock, id)), Some(open)) = (self.locks[owner].take(), self.open) else {
            return Ok(());
        };
        let unlock = operation(LOCKU, |output| {
            output.u32(2).u32(0).fixed(&id).u64(lock.offset).u64(1)
        });
        // After a recovery there is nothing to unlock or to free.
        let unlocking = self.on_file(|this| (this.open == Some(open)).then(|| unlock.clone()));
        unlocking.await?;
        let free = operation(FREE_STATEID, |output| output.fixed(&id));
        let freeing = self.on_file(|this| (this.open == Some(open)).then(|| free.clone()));
        match freeing.await {
            // An earlier attempt may have freed it, and was answered DELAY.
            Err(Failed::Status(BAD_STATEID)) if self.open == Some(open) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Leaves the file open only for reading.
    pub(super) async fn downgrade(&mut self) -> Result<(), Failed> {
        self.access = ACCESS_READ;
        let downgrade = |id: &Stateid| {
            operation(OPEN_DOWNGRADE, |output| {
                output.fixed(id).u32(0).u32(ACCESS_READ).u32(0)
            })
        };
        let downgrading = self.on_file(|this| Some(downgrade(this.open.as_ref()?)));
        downgrading.await.map(drop)
    }

    /// Closes the file and unmounts. The other hosts' locks have to stay.
    pub(super) async fn close(&mut self) -> Result<(), Failed> {
        let close = |id: &Stateid| operation(CLOSE, |output| output.u32(0).fixed(id));
        let closing = self.on_file(|this| Some(close(this.open.as_ref()?)));
        closing.await?;
        answer(self.channel.destroy().await).unwrap_or(Err(Failed::GaveUp))
    }

    /// Runs an operation on the file, after a recovery if need be. With `None` it runs none.
    async fn on_file(
        &mut self,
        operation: impl Fn(&Self) -> Option<Operation>,
    ) -> Result<Decoder, Failed> {
        loop {
            let result = match (self.channel.has_session(), operation(self)) {
                (false, _) => self.recover().await.and(Err(Failed::Status(BADSESSION))),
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
        loop {
            (self.goes_on)().then_some(()).ok_or(Failed::GaveUp)?;
            match answer(self.channel.connect(&self.name).await) {
                Some(connected) => break connected?,
                None => self.env.sleep(RETRY_PAUSE).await,
            }
        }
        if self.open.is_some() {
            let id = stateid(self.sequenced(true, open(self.access, true)).await?);
            self.open = Some(id);
            for owner in 0..OWNERS {
                if let Some((held, _)) = self.locks[owner] {
                    let reclaimed = self.sequenced(true, lock(id, (owner, held), true)).await?;
                    self.locks[owner] = Some((held, stateid(reclaimed)));
                }
            }
        }
        let complete = operation(RECLAIM_COMPLETE, |output| output.bool(false));
        match self.sequenced(false, complete).await {
            Err(Failed::Status(COMPLETE_ALREADY)) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Repeats `last` until the server has answered it.
    async fn sequenced(&mut self, has_file: bool, last: Operation) -> Result<Decoder, Failed> {
        let put = operation(PUTFH, |output| output.opaque(&self.file.to_bytes()));
        let all = Vec::from_iter(has_file.then_some(put).into_iter().chain([last]));
        while (self.goes_on)() {
            match answer(self.channel.request(&all).await) {
                Some(result) => return result,
                None => self.env.sleep(RETRY_PAUSE).await,
            }
        }
        Err(Failed::GaveUp)
    }
}
