//! An NFSv4.2 client for the extended attributes of files (RFC 8276), which libnfs's tools lack.
//!
//! Does not: open files, or close its session (the lease expires).

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};

/// The first request after a crash waits until the former holder's lease has ended.
const TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The limit of a request and of a reply. All attributes of a file take at most 80 KiB.
const MESSAGE_BYTES_MAX: u32 = 128 << 10;
/// Marks the last fragment of a record (RFC 5531 11).
const LAST_FRAGMENT: u32 = 1 << 31;

const LOOKUP: u32 = 15;
const PUTROOTFH: u32 = 24;
const EXCHANGE_ID: u32 = 42;
const CREATE_SESSION: u32 = 43;
const SEQUENCE: u32 = 53;
const GETXATTR: u32 = 72;
const SETXATTR: u32 = 73;
const LISTXATTRS: u32 = 74;
const NFS4ERR_DELAY: u32 = 10_008;
const NFS4ERR_GRACE: u32 = 10_013;

/// Each attribute's value, by its name without the prefix `user.`.
pub(super) type Xattrs = BTreeMap<String, Vec<u8>>;

/// A session with one slot, for the files in the root of one share.
pub(super) struct Session {
    stream: TcpStream,
    share: String,
    id: Vec<u8>,
    sequence: u32,
    xid: u32,
}

impl Session {
    pub(super) fn open(port: u16, share: &str) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let local_port = stream.local_addr()?.port();
        let mut session = Self {
            stream,
            share: share.to_owned(),
            id: Vec::new(),
            sequence: 0,
            xid: u32::from(local_port) << 16,
        };
        // RFC 8881 18.35: a verifier and an owner; no flags, state protection or implementation id.
        let owner = opaque(format!("fixture-{local_port}").as_bytes());
        let exchange = [words(&[EXCHANGE_ID, 0, 0]), owner, words(&[0, 0, 0])];
        let mut reply = session.compound(&[exchange.concat()])?;
        reply.result(EXCHANGE_ID)?;
        let client_and_sequence = reply.take(12)?;
        // RFC 8881 18.36: no flags, the limits of both channels, and a callback with AUTH_NONE.
        let channel = words(&[0, MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX, 4096, 8, 1, 0]);
        let create = [
            words(&[CREATE_SESSION]),
            client_and_sequence,
            words(&[0]),
            channel.repeat(2),
            words(&[0, 1, 0]),
        ];
        let mut reply = session.compound(&[create.concat()])?;
        reply.result(CREATE_SESSION)?;
        session.id = reply.take(16)?;
        Ok(session)
    }

    /// Creates or replaces an attribute.
    pub(super) fn set(&mut self, file: &str, name: &str, value: &[u8]) -> anyhow::Result<()> {
        let arguments = [words(&[0]), opaque(name.as_bytes()), opaque(value)];
        self.on_file(file, SETXATTR, &arguments.concat()).map(drop)
    }

    /// Lists and reads all attributes of a file.
    pub(super) fn read_all(&mut self, file: &str) -> anyhow::Result<Xattrs> {
        let mut list = self.on_file(file, LISTXATTRS, &words(&[0, 0, MESSAGE_BYTES_MAX]))?;
        let _cookie = list.take(8)?;
        let mut xattrs = Xattrs::new();
        for _ in 0..list.word()? {
            let name = list.opaque()?;
            let value = self.on_file(file, GETXATTR, &opaque(&name))?.opaque()?;
            xattrs.insert(String::from_utf8(name)?, value);
        }
        ensure!(list.word()? == 1, "the list of attributes is incomplete");
        Ok(xattrs)
    }

    /// Looks `file` up and runs one operation on it. The reply is positioned at that one's result.
    fn on_file(&mut self, file: &str, opcode: u32, arguments: &[u8]) -> anyhow::Result<Reply> {
        let lookup = |name: &str| [words(&[LOOKUP]), opaque(name.as_bytes())].concat();
        let end = Instant::now() + TIMEOUT;
        loop {
            self.sequence += 1;
            let slot = words(&[self.sequence, 0, 0, 0]);
            let mut reply = self.compound(&[
                [words(&[SEQUENCE]), self.id.clone(), slot].concat(),
                words(&[PUTROOTFH]),
                lookup(&self.share),
                lookup(file),
                [&words(&[opcode]), arguments].concat(),
            ])?;
            if matches!(reply.status, NFS4ERR_DELAY | NFS4ERR_GRACE) && Instant::now() < end {
                std::thread::sleep(RETRY_PAUSE);
                continue;
            }
            reply.result(SEQUENCE)?;
            let _session_and_slots = reply.take(36)?;
            for opcode in [PUTROOTFH, LOOKUP, LOOKUP, opcode] {
                reply.result(opcode).with_context(|| file.to_owned())?;
            }
            return Ok(reply);
        }
    }

    /// Sends a COMPOUND as root. The reply is positioned at its first result.
    fn compound(&mut self, operations: &[Vec<u8>]) -> anyhow::Result<Reply> {
        self.xid += 1;
        let call = words(&[self.xid, 0, 2, 100_003, 4, 1]);
        let auth_sys_and_verifier = words(&[1, 20, 0, 0, 0, 0, 0, 0, 0]);
        let tag_version_count = words(&[0, 2, operations.len().try_into()?]);
        let header = [call, auth_sys_and_verifier, tag_version_count].concat();
        let record = [header, operations.concat()].concat();
        let mark = words(&[LAST_FRAGMENT | u32::try_from(record.len())?]);
        self.stream.write_all(&[mark, record].concat())?;

        let mut mark = [0; 4];
        self.stream.read_exact(&mut mark)?;
        let length = u32::from_be_bytes(mark) ^ LAST_FRAGMENT;
        ensure!(length <= MESSAGE_BYTES_MAX, "a record mark of {mark:x?}");
        let mut rest = vec![0; length.try_into()?];
        self.stream.read_exact(&mut rest)?;
        let mut reply = Reply { status: 0, rest };
        let accepted = words(&[self.xid, 1, 0, 0, 0, 0]);
        ensure!(reply.take(24)? == accepted, "the call was not accepted");
        reply.status = reply.word()?;
        let (_tag, _count) = (reply.opaque()?, reply.word()?);
        Ok(reply)
    }
}

struct Reply {
    /// The status of the last operation that ran.
    status: u32,
    /// The bytes that have not been decoded yet.
    rest: Vec<u8>,
}

impl Reply {
    /// Reads the header of the next result, which must be a success of `opcode`.
    fn result(&mut self, opcode: u32) -> anyhow::Result<()> {
        match (self.word()?, self.word()?) {
            (found, 0) if found == opcode => Ok(()),
            (found, status) => bail!("NFS operation {found}: status {status}"),
        }
    }

    fn take(&mut self, count: usize) -> anyhow::Result<Vec<u8>> {
        let padded = count.next_multiple_of(4);
        ensure!(padded <= self.rest.len(), "the reply ends early");
        Ok(self.rest.drain(..padded).take(count).collect())
    }

    fn word(&mut self) -> anyhow::Result<u32> {
        Ok(u32::from_be_bytes(self.take(4)?.as_slice().try_into()?))
    }

    fn opaque(&mut self) -> anyhow::Result<Vec<u8>> {
        let count = self.word()?;
        self.take(count.try_into()?)
    }
}

fn words(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_be_bytes()).collect()
}

fn opaque(bytes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(bytes.len()).expect("names and values are short");
    let mut encoded = [&words(&[length]), bytes].concat();
    encoded.resize(encoded.len().next_multiple_of(4), 0);
    encoded
}
