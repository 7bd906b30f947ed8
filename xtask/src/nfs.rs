//! A small NFSv3 client (RFC 1813) for the benchmark and the end-to-end tests.
//!
//! It does what libnfs's tools cannot: keep many calls in flight, keep a handle over a restart, make
//! directories and remove files. It shares no code with the gateway.
//! Does not: ask a portmapper, cache, or reconnect.

use std::collections::BTreeMap;
use std::io::{BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};

const NFS_PROGRAM: u32 = 100_003;
const MOUNT_PROGRAM: u32 = 100_005;
/// Marks the last fragment of a record (RFC 5531 11).
const LAST_FRAGMENT: u32 = 1 << 31;
/// The size of a `fattr3`.
const ATTRIBUTES_BYTES: usize = 84;
/// Above the largest reply that a call of this client can get.
const REPLY_BYTES_MAX: usize = 2 << 20;
/// A call without an answer for this long hangs.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// The status that asks for a retry, and the pause before one.
const JUKEBOX: u32 = 10_008;
const JUKEBOX_PAUSE: Duration = Duration::from_millis(100);

/// A file handle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Handle(Vec<u8>);

/// The `nfsstat3` or `mountstat3` of a call that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Status(u32);

impl Status {
    pub(crate) const ACCESS: Self = Self(13);
    pub(crate) const NO_SPACE: Self = Self(28);
    pub(crate) const READ_ONLY: Self = Self(30);
    pub(crate) const STALE: Self = Self(70);

    /// Whether `result` is a failure with this status.
    pub(crate) fn is_in<T>(self, result: &anyhow::Result<T>) -> bool {
        (result.as_ref().err()).is_some_and(|error| error.downcast_ref() == Some(&self))
    }
}

impl std::fmt::Display for Status {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "NFS status {}", self.0)
    }
}

impl std::error::Error for Status {}

/// A procedure with its encoded arguments.
pub(crate) struct Call {
    program: u32,
    procedure: u32,
    arguments: Vec<u8>,
}

impl Call {
    fn on(procedure: u32, handle: &Handle) -> Self {
        let call = Self {
            program: NFS_PROGRAM,
            procedure,
            arguments: Vec::new(),
        };
        call.opaque(&handle.0)
    }

    fn words(mut self, words: &[u32]) -> Self {
        for word in words {
            self.arguments.extend_from_slice(&word.to_be_bytes());
        }
        self
    }

    fn offset(mut self, offset: u64) -> Self {
        self.arguments.extend_from_slice(&offset.to_be_bytes());
        self
    }

    fn opaque(self, bytes: &[u8]) -> Self {
        let mut call = self.words(&[length(bytes)]);
        call.arguments.extend_from_slice(bytes);
        (call.arguments).resize(call.arguments.len().next_multiple_of(4), 0);
        call
    }

    /// A `sattr3` that sets only the mode.
    fn mode(self, mode: u32) -> Self {
        self.words(&[1, mode, 0, 0, 0, 0, 0])
    }

    pub(crate) fn lookup(directory: &Handle, name: &str) -> Self {
        Self::on(3, directory).opaque(name.as_bytes())
    }

    pub(crate) fn read(file: &Handle, offset: u64, count: u32) -> Self {
        Self::on(6, file).offset(offset).words(&[count])
    }

    /// With FILE_SYNC: the answer means that the data is durable.
    pub(crate) fn write(file: &Handle, offset: u64, data: &[u8]) -> Self {
        let call = Self::on(7, file).offset(offset);
        call.words(&[length(data), 2]).opaque(data)
    }

    /// GUARDED: it fails if the name exists.
    pub(crate) fn create(directory: &Handle, name: &str) -> Self {
        let call = Self::on(8, directory).opaque(name.as_bytes());
        call.words(&[1]).mode(0o644)
    }

    pub(crate) fn make_directory(directory: &Handle, name: &str) -> Self {
        Self::on(9, directory).opaque(name.as_bytes()).mode(0o755)
    }

    pub(crate) fn symlink(directory: &Handle, name: &str, target: &str) -> Self {
        let call = Self::on(10, directory).opaque(name.as_bytes());
        call.mode(0o777).opaque(target.as_bytes())
    }

    pub(crate) fn link(file: &Handle, directory: &Handle, name: &str) -> Self {
        let call = Self::on(15, file).opaque(&directory.0);
        call.opaque(name.as_bytes())
    }

    pub(crate) fn remove(directory: &Handle, name: &str) -> Self {
        Self::on(12, directory).opaque(name.as_bytes())
    }

    /// FSSTAT.
    pub(crate) fn space(root: &Handle) -> Self {
        Self::on(18, root)
    }

    /// The whole record, from root with AUTH_SYS.
    fn record(&self, xid: u32) -> Vec<u8> {
        let call = [xid, 0, 2, self.program, 3, self.procedure];
        let (credential, verifier) = ([1, 20, 0, 0, 0, 0, 0], [0, 0]);
        let header = [&call[..], &credential, &verifier].concat();
        let mark = LAST_FRAGMENT | (length(&header) * 4 + length(&self.arguments));
        let mut record = Vec::with_capacity(4 + header.len() * 4 + self.arguments.len());
        for word in [mark].iter().chain(&header) {
            record.extend_from_slice(&word.to_be_bytes());
        }
        record.extend_from_slice(&self.arguments);
        record
    }
}

fn length<T>(items: &[T]) -> u32 {
    u32::try_from(items.len()).expect("calls are small")
}

/// The results of a call that succeeded. Each method reads those of one procedure.
pub(crate) struct Reply {
    bytes: Vec<u8>,
    at: usize,
}

impl Reply {
    fn take(&mut self, count: usize) -> anyhow::Result<&[u8]> {
        let from = self.at;
        self.at += count.next_multiple_of(4);
        (self.bytes.get(from..from + count)).context("the reply ends early")
    }

    fn word(&mut self) -> anyhow::Result<u32> {
        Ok(u32::from_be_bytes(self.take(4)?.try_into()?))
    }

    fn size(&mut self) -> anyhow::Result<u64> {
        Ok(u64::from_be_bytes(self.take(8)?.try_into()?))
    }

    fn opaque(&mut self) -> anyhow::Result<&[u8]> {
        let count = self.word()?;
        self.take(count.try_into()?)
    }

    fn skip_optional(&mut self, count: usize) -> anyhow::Result<()> {
        if self.word()? != 0 {
            self.take(count)?;
        }
        Ok(())
    }

    /// Reads the header. Returns the xid and the procedure's status.
    fn begin(&mut self) -> anyhow::Result<(u32, u32)> {
        let xid = self.word()?;
        ensure!([self.word()?, self.word()?] == [1, 0], "a call was denied");
        self.word()?;
        self.opaque()?;
        let accepted = self.word()?;
        ensure!(accepted == 0, "RPC status {accepted}");
        Ok((xid, self.word()?))
    }

    /// Of LOOKUP and MNT.
    pub(crate) fn found(mut self) -> anyhow::Result<Handle> {
        Ok(Handle(self.opaque()?.to_vec()))
    }

    /// Of CREATE and MKDIR.
    pub(crate) fn created(mut self) -> anyhow::Result<Handle> {
        ensure!(self.word()? == 1, "the reply has no handle");
        self.found()
    }

    /// Of READ.
    pub(crate) fn data(&mut self) -> anyhow::Result<&[u8]> {
        self.skip_optional(ATTRIBUTES_BYTES)?;
        self.take(8)?;
        self.opaque()
    }

    /// Of WRITE: an error unless all `count` bytes are durable.
    pub(crate) fn written(mut self, count: usize) -> anyhow::Result<()> {
        self.skip_optional(24)?;
        self.skip_optional(ATTRIBUTES_BYTES)?;
        let (written, stability) = (self.word()?, self.word()?);
        ensure!(
            usize::try_from(written)? == count && stability == 2,
            "{written} of {count} bytes were written, with the stability {stability}"
        );
        Ok(())
    }

    /// Of FSSTAT: the total and the free bytes.
    pub(crate) fn space(mut self) -> anyhow::Result<(u64, u64)> {
        self.skip_optional(ATTRIBUTES_BYTES)?;
        Ok((self.size()?, self.size()?))
    }
}

/// One connection to a server that has MOUNT and NFS on the same port.
pub(crate) struct Client {
    stream: BufReader<TcpStream>,
    xid: u32,
}

impl Client {
    pub(crate) fn connect(address: &str) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(address).with_context(|| format!("NFS at {address}"))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(CALL_TIMEOUT))?;
        stream.set_write_timeout(Some(CALL_TIMEOUT))?;
        // The server must not take a call for the retry of one from another connection.
        let xid = u32::from(stream.local_addr()?.port()) << 16;
        let stream = BufReader::with_capacity(256 << 10, stream);
        Ok(Self { stream, xid })
    }

    /// The root of the share `name`.
    pub(crate) fn mount(&mut self, name: &str) -> anyhow::Result<Handle> {
        let call = Call {
            program: MOUNT_PROGRAM,
            procedure: 1,
            arguments: Vec::new(),
        };
        let reply = self.call(call.opaque(format!("/{name}").as_bytes()));
        reply.with_context(|| format!("mounting {name}"))?.found()
    }

    /// A failure of the procedure is a [`Status`].
    pub(crate) fn call(&mut self, call: Call) -> anyhow::Result<Reply> {
        let mut answer = None;
        self.pipeline(1, [((), call)], |(), reply| {
            answer = Some(reply);
            Ok(None)
        })?;
        answer.context("no reply")
    }

    /// Sends `calls`, `depth` at a time. `then` gets each reply with its call's note, and may return
    /// a call that takes its place. After an error with calls in flight, the client is of no use.
    pub(crate) fn pipeline<T>(
        &mut self,
        depth: usize,
        calls: impl IntoIterator<Item = (T, Call)>,
        mut then: impl FnMut(T, Reply) -> anyhow::Result<Option<(T, Call)>>,
    ) -> anyhow::Result<()> {
        let (mut calls, mut in_flight) = (calls.into_iter().fuse(), BTreeMap::new());
        let (mut follower, mut answered_at) = (None, Instant::now());
        loop {
            while in_flight.len() < depth
                && let Some((note, call)) = follower.take().or_else(|| calls.next())
            {
                self.xid = self.xid.wrapping_add(1);
                self.stream.get_mut().write_all(&call.record(self.xid))?;
                in_flight.insert(self.xid, (note, call));
            }
            if in_flight.is_empty() {
                return Ok(());
            }
            let mut reply = self.receive().context("no reply from the NFS server")?;
            let (xid, status) = reply.begin()?;
            let (note, call) = in_flight.remove(&xid).context("a reply to no call")?;
            follower = match status {
                0 => {
                    answered_at = Instant::now();
                    then(note, reply)?
                }
                JUKEBOX if answered_at.elapsed() < CALL_TIMEOUT => {
                    std::thread::sleep(JUKEBOX_PAUSE);
                    Some((note, call))
                }
                _ => bail!(Status(status)),
            };
        }
    }

    fn receive(&mut self) -> anyhow::Result<Reply> {
        let mut bytes = Vec::new();
        loop {
            let mut mark = [0; 4];
            self.stream.read_exact(&mut mark)?;
            let (mark, from) = (u32::from_be_bytes(mark), bytes.len());
            let end = from + usize::try_from(mark & !LAST_FRAGMENT)?;
            ensure!(end <= REPLY_BYTES_MAX, "a reply of {end} bytes");
            bytes.resize(end, 0);
            self.stream.read_exact(&mut bytes[from..])?;
            if mark & LAST_FRAGMENT != 0 {
                return Ok(Reply { bytes, at: 0 });
            }
        }
    }
}
