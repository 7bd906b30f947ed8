//! [`Mount`]: an NFSv4.1 client with a few open files, in which its lock owners hold locks. It
//! recovers as Linux does.
//!
//! Invariant: the locks that it is asked for do not overlap within one owner.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::Env;
use hedgerow_namespace::files::FileHandle;
use hedgerow_nfs::xdr::{Decoder, Encoder};

use super::channel::{
    self, BADSESSION, Channel, DELAY, GRACE, Operation, PUTFH, STALE_CLIENTID, operation,
};
use super::nfs4;

const CLOSE: u32 = 4;
const LOCK: u32 = 12;
const LOCKT: u32 = 13;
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

const RETRY_PAUSE: Duration = Duration::from_millis(150);

pub(super) type Stateid = [u8; 16];

/// Why a request has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failed {
    Status(u32),
    /// The client's time is over.
    GaveUp,
}

/// A byte range of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Lock {
    pub(super) file: FileHandle,
    pub(super) offset: u64,
    pub(super) length: u64,
    pub(super) is_write: bool,
}

pub(super) struct Mount<'a> {
    env: Env,
    channel: Channel,
    name: String,
    goes_on: &'a (dyn Fn() -> bool + Sync),
    access: u32,
    opens: BTreeMap<FileHandle, Stateid>,
    /// By file and owner. No list is empty.
    locks: BTreeMap<(FileHandle, usize), (Stateid, Vec<Lock>)>,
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

/// OPEN with `O_CREAT | O_TRUNC`.
fn create(name: &str) -> Operation {
    operation(OPEN, |output| {
        let (deny_nothing, creates, unchecked, by_name) = (0, true, 0, 0);
        output.u32(0).u32(ACCESS_BOTH).u32(deny_nothing);
        output.u64(0).opaque(b"opener").bool(creates).u32(unchecked);
        nfs4::size(output, 0).u32(by_name).opaque(name.as_bytes())
    })
}

/// An owner's first lock in a file names the stateid of the open, and a later one the owner's own.
fn lock(id: Stateid, new_owner: Option<usize>, lock: Lock, is_reclaim: bool) -> Operation {
    operation(LOCK, |output| {
        output.u32(1 + u32::from(lock.is_write)).bool(is_reclaim);
        (output.u64(lock.offset).u64(lock.length)).bool(new_owner.is_some());
        match new_owner {
            Some(owner) => lock_owner(output.u32(0).fixed(&id).u32(0), owner),
            None => output.fixed(&id).u32(0),
        }
    })
}

fn lock_owner(output: &mut Encoder, owner: usize) -> &mut Encoder {
    output.u64(0).opaque(format!("locker-{owner}").as_bytes())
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
        goes_on: &'a (dyn Fn() -> bool + Sync),
    ) -> Self {
        Self {
            env: env.clone(),
            channel: Channel::new(env, address, 1),
            name,
            goes_on,
            access: ACCESS_BOTH,
            opens: BTreeMap::new(),
            locks: BTreeMap::new(),
        }
    }

    pub(super) fn holds(&self, file: FileHandle, owner: usize) -> bool {
        self.locks.contains_key(&(file, owner))
    }

    /// Each file and owner that has a lock.
    pub(super) fn holdings(&self) -> Vec<(FileHandle, usize)> {
        self.locks.keys().copied().collect()
    }

    /// Opens the file with this name, which it creates or truncates. The caller finds out its
    /// handle, and then calls [`Self::note_open`].
    pub(super) async fn create(
        &mut self,
        directory: FileHandle,
        name: &str,
    ) -> Result<Stateid, Failed> {
        self.on_file(directory, |_| Some(create(name)))
            .await
            .map(stateid)
    }

    pub(super) fn note_open(&mut self, file: FileHandle, id: Stateid) {
        self.opens.insert(file, id);
    }

    /// The first bytes of an open file.
    pub(super) async fn read_open(
        &mut self,
        file: FileHandle,
        length: usize,
    ) -> Result<Bytes, Failed> {
        let read = |id: &Stateid| operation(READ, |output| output.fixed(id).u64(0).count(length));
        let mut result = self
            .on_file(file, |this| Some(read(&this.opens[&file])))
            .await?;
        let data = result.bool().and_then(|_is_end| result.opaque(length));
        Ok(data.expect("no more than was asked for"))
    }

    pub(super) async fn lock(&mut self, owner: usize, wanted: Lock) -> Result<(), Failed> {
        let file = wanted.file;
        if !self.opens.contains_key(&file) {
            let opening = self.on_file(file, |this| Some(open(this.access, false)));
            let id = stateid(opening.await?);
            self.opens.insert(file, id);
        }
        let locking = self.on_file(file, |this| {
            Some(match this.locks.get(&(file, owner)) {
                Some((id, _)) => lock(*id, None, wanted, false),
                None => lock(*this.opens.get(&file)?, Some(owner), wanted, false),
            })
        });
        let id = stateid(locking.await?);
        let held = self.locks.entry((file, owner)).or_default();
        held.0 = id;
        held.1.push(wanted);
        Ok(())
    }

    /// Asks whether the owner could get the lock, and takes none.
    pub(super) async fn test(&mut self, owner: usize, wanted: Lock) -> Result<(), Failed> {
        let test = operation(LOCKT, |output| {
            output.u32(1 + u32::from(wanted.is_write));
            lock_owner(output.u64(wanted.offset).u64(wanted.length), owner)
        });
        let testing = self.on_file(wanted.file, |_| Some(test.clone()));
        testing.await.map(drop)
    }

    /// Reads under the stateid of the owner's locks.
    pub(super) async fn read(&mut self, file: FileHandle, owner: usize) -> Result<(), Failed> {
        let read = |id: &Stateid| operation(READ, |output| output.fixed(id).u64(0).u32(1));
        let reading = self.on_file(file, |this| Some(read(&this.locks.get(&(file, owner))?.0)));
        reading.await.map(drop)
    }

    /// Releases the owner's lock at `offset`, and frees its stateid if that was its last. All other
    /// locks have to stay.
    pub(super) async fn unlock(
        &mut self,
        (file, offset): (FileHandle, u64),
        owner: usize,
    ) -> Result<(), Failed> {
        let (id, held) = self.locks.get_mut(&(file, owner)).expect("it has a lock");
        let place = held.iter().position(|lock| lock.offset == offset);
        let length = held.remove(place.expect("it has this lock")).length;
        let (id, is_last, open) = (*id, held.is_empty(), self.opens[&file]);
        if is_last {
            self.locks.remove(&(file, owner));
        }
        let unlock = operation(LOCKU, |output| {
            output.u32(2).u32(0).fixed(&id).u64(offset).u64(length)
        });
        // After a recovery there is nothing to unlock or to free.
        let is_same = |this: &Self| this.opens[&file] == open;
        let unlocking = self.on_file(file, |this| is_same(this).then(|| unlock.clone()));
        unlocking.await?;
        if !is_last {
            return Ok(());
        }
        let free = operation(FREE_STATEID, |output| output.fixed(&id));
        let freeing = self.on_file(file, |this| is_same(this).then(|| free.clone()));
        match freeing.await {
            // An earlier attempt may have freed it, and was answered DELAY.
            Err(Failed::Status(BAD_STATEID)) if is_same(self) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Leaves the client's only file open just for reading.
    pub(super) async fn downgrade(&mut self, file: FileHandle) -> Result<(), Failed> {
        self.access = ACCESS_READ;
        let downgrade = |id: &Stateid| {
            operation(OPEN_DOWNGRADE, |output| {
                output.fixed(id).u32(0).u32(ACCESS_READ).u32(0)
            })
        };
        let downgrading = self.on_file(file, |this| Some(downgrade(this.opens.get(&file)?)));
        downgrading.await.map(drop)
    }

    /// Closes the files and unmounts. The other hosts' locks have to stay.
    pub(super) async fn close(&mut self) -> Result<(), Failed> {
        let close = |id: &Stateid| operation(CLOSE, |output| output.u32(0).fixed(id));
        for file in Vec::from_iter(self.opens.keys().copied()) {
            let closing = self.on_file(file, |this| Some(close(this.opens.get(&file)?)));
            closing.await?;
            self.opens.remove(&file);
            self.locks.retain(|(locked, _), _| *locked != file);
        }
        answer(self.channel.destroy().await).unwrap_or(Err(Failed::GaveUp))
    }

    /// Runs an operation on `file`, after a recovery if need be. With `None` it runs none.
    async fn on_file(
        &mut self,
        file: FileHandle,
        operation: impl Fn(&Self) -> Option<Operation>,
    ) -> Result<Decoder, Failed> {
        loop {
            let result = match (self.channel.has_session(), operation(self)) {
                (false, _) => self.recover().await.and(Err(Failed::Status(BADSESSION))),
                (_, None) => return Ok(Decoder::new([0; 16].to_vec().into())),
                (_, Some(operation)) => self.sequenced(Some(file), operation).await,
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
        for file in Vec::from_iter(self.opens.keys().copied()) {
            self.reclaim(file).await?;
        }
        let complete = operation(RECLAIM_COMPLETE, |output| output.bool(false));
        match self.sequenced(None, complete).await {
            Err(Failed::Status(COMPLETE_ALREADY)) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Reclaims the open of `file`, and then each lock in it.
    async fn reclaim(&mut self, file: FileHandle) -> Result<(), Failed> {
        let opened = stateid(self.sequenced(Some(file), open(self.access, true)).await?);
        self.opens.insert(file, opened);
        let mut holdings = self.locks.clone();
        holdings.retain(|(locked, _), _| *locked == file);
        for ((_, owner), (_, held)) in holdings {
            let (mut id, mut new_owner) = (opened, Some(owner));
            for one in held.clone() {
                let reclaim = lock(id, new_owner.take(), one, true);
                id = stateid(self.sequenced(Some(file), reclaim).await?);
            }
            self.locks.insert((file, owner), (id, held));
        }
        Ok(())
    }

    /// Repeats `last` until the server has answered it.
    async fn sequenced(
        &mut self,
        file: Option<FileHandle>,
        last: Operation,
    ) -> Result<Decoder, Failed> {
        let put = |file: FileHandle| operation(PUTFH, |output| output.opaque(&file.to_bytes()));
        let all = Vec::from_iter(file.map(put).into_iter().chain([last]));
        while (self.goes_on)() {
            match answer(self.channel.request(&all).await) {
                Some(result) => return result,
                None => self.env.sleep(RETRY_PAUSE).await,
            }
        }
        Err(Failed::GaveUp)
    }
}
