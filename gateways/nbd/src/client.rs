//! [`Client`]: a small NBD client over `Env`, for tests and the simulator.
//!
//! It checks every reply against its request. No call is cancel-safe, and none has a time-out: after
//! dropping one, drop the client. Does not: reconnect, or take replies of several chunks.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use hedgerow_env::{Env, NetworkError, StreamKind, StreamWriter};
use thiserror::Error;

use crate::input::Input;
use crate::wire::{
    self, BASE_ALLOCATION, Errno, PAYLOAD_BYTES_MAX, Request, STATE_HOLE_AND_ZERO, chunk, command,
    command_flag, handshake_flag, info, magic, option, reply,
};

/// Why a connection cannot be used. The outcome of every unanswered request is unknown.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ClientError {
    /// Connect again.
    #[error(transparent)]
    Network(#[from] NetworkError),
    /// The server refused an option, with this message.
    #[error("refused: {0:?}")]
    Refused(String),
    /// The server has a defect.
    #[error("protocol violation: {0}")]
    Protocol(&'static str),
}

/// A request. Offsets and lengths are in bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Offset and length.
    Read(u64, u32),
    /// Offset and data.
    Write(u64, Bytes),
    /// Offset and length.
    WriteZeroes(u64, u32),
    /// Offset and length.
    Trim(u64, u32),
    /// Offset and length; needs structured replies.
    BlockStatus(u64, u32),
    /// Like [`Command::BlockStatus`], for the first extent only.
    FirstExtent(u64, u32),
    /// A flush.
    Flush,
}

/// The server's answer to a [`Command`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// It succeeded and has nothing to return.
    Done,
    /// What was read.
    Data(Bytes),
    /// Consecutive extents: the length, and whether it is a hole that reads as zeros.
    Extents(Vec<(u32, bool)>),
    /// It failed.
    Failed(Errno),
}

/// A connection in the transmission phase.
pub struct Client {
    input: Input,
    writer: Box<dyn StreamWriter>,
    structured: bool,
    size_bytes: u64,
    next_cookie: u64,
    pending: BTreeMap<u64, Request>,
}

fn require(holds: bool, violation: &'static str) -> Result<(), ClientError> {
    holds.then_some(()).ok_or(ClientError::Protocol(violation))
}

impl Client {
    /// Opens the export `name` at `address`; `structured` also selects `base:allocation`.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn connect(
        env: &Env,
        address: &str,
        name: &str,
        structured: bool,
    ) -> Result<Self, ClientError> {
        let stream = env.network().connect(address, StreamKind::Client).await?;
        let mut client = Self {
            input: Input::new(stream.reader),
            writer: stream.writer,
            structured,
            size_bytes: 0,
            next_cookie: 1,
            pending: BTreeMap::new(),
        };
        let greeting = wire::greeting();
        require(
            client.input.take(greeting.len()).await? == greeting,
            "bad greeting",
        )?;
        let flags = u32::from(handshake_flag::FIXED_NEWSTYLE).to_be_bytes();
        client.writer.write(vec![flags.to_vec().into()]).await?;
        let name = wire::counted(name.as_bytes());
        if structured {
            client.negotiate(option::STRUCTURED_REPLY, &[]).await?;
            let query = [
                &name[..],
                &1_u32.to_be_bytes(),
                &wire::counted(BASE_ALLOCATION),
            ]
            .concat();
            let contexts = client.negotiate(option::SET_META_CONTEXT, &query).await?;
            require(contexts.len() == 1, "base:allocation was not selected")?;
        }
        let items = client
            .negotiate(option::GO, &[&name[..], &[0, 0]].concat())
            .await?;
        let is_export = |item: &Bytes| item.len() == 12 && item[..2] == info::EXPORT.to_be_bytes();
        let export = items.into_iter().find(is_export);
        let export = export.ok_or(ClientError::Protocol("no NBD_INFO_EXPORT"))?;
        client.size_bytes = export.slice(2..).get_u64();
        Ok(client)
    }

    /// Sends an option, and returns the data of the replies before its acknowledgement.
    async fn negotiate(&mut self, option: u32, data: &[u8]) -> Result<Vec<Bytes>, ClientError> {
        self.writer
            .write(vec![wire::option_request(option, data)])
            .await?;
        let mut items = Vec::new();
        loop {
            let mut header = self.input.take(20).await?;
            require(
                header.get_u64() == magic::OPTION_REPLY,
                "bad option reply magic",
            )?;
            require(header.get_u32() == option, "a reply to another option")?;
            let kind = header.get_u32();
            let data = self.payload(header.get_u32()).await?;
            if kind == reply::ACK {
                return Ok(items);
            }
            if kind & reply::ERROR_BIT != 0 {
                return Err(ClientError::Refused(
                    String::from_utf8_lossy(&data).into_owned(),
                ));
            }
            items.push(data);
        }
    }

    async fn payload(&mut self, length: u32) -> Result<Bytes, ClientError> {
        require(length <= PAYLOAD_BYTES_MAX + 8, "oversized payload")?;
        Ok(self.input.take(wire::index(length)).await?)
    }

    /// The size of the export.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Sends a command and waits for its answer; no other command may be outstanding.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn perform(&mut self, command: Command) -> Result<Answer, ClientError> {
        assert!(self.pending.is_empty(), "another command is outstanding");
        self.send(command).await?;
        Ok(self.receive().await?.1)
    }

    /// Sends a command and returns the cookie under which [`Client::receive`] reports it.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn send(&mut self, what: Command) -> Result<u64, ClientError> {
        let (command, flags, offset, length) = match what {
            Command::Read(offset, length) => (command::READ, 0, offset, length),
            Command::Write(offset, ref data) => (command::WRITE, 0, offset, wire::length_of(data)),
            Command::WriteZeroes(offset, length) => (command::WRITE_ZEROES, 0, offset, length),
            Command::Trim(offset, length) => (command::TRIM, 0, offset, length),
            Command::BlockStatus(offset, length) => (command::BLOCK_STATUS, 0, offset, length),
            Command::FirstExtent(offset, length) => {
                (command::BLOCK_STATUS, command_flag::REQ_ONE, offset, length)
            }
            Command::Flush => (command::FLUSH, 0, 0, 0),
        };
        let cookie = self.next_cookie;
        self.next_cookie += 1;
        let request = Request {
            flags,
            command,
            cookie,
            offset,
            length,
        };
        self.pending.insert(cookie, request);
        let mut parts = vec![request.encode()];
        if let Command::Write(_, data) = what {
            parts.push(data);
        }
        self.writer.write(parts).await?;
        Ok(cookie)
    }

    /// The next answer, with the cookie of its command.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn receive(&mut self) -> Result<(u64, Answer), ClientError> {
        let mut header = self.input.take(16).await?;
        let (magic, word, cookie) = (header.get_u32(), header.get_u32(), header.get_u64());
        let request = self.pending.remove(&cookie);
        let request = request.ok_or(ClientError::Protocol("a reply to no request"))?;
        let reads = request.command == command::READ;
        if magic == magic::STRUCTURED_REPLY {
            require(self.structured, "structured replies were not negotiated")?;
            require(
                word >> 16 == chunk::FLAG_DONE.into(),
                "a reply of several chunks",
            )?;
            let kind = u16::try_from(word & 0xffff).expect("16 bits");
            let length = self.input.take(4).await?.get_u32();
            let answer = decode_chunk(&request, kind, self.payload(length).await?);
            let violation = ClientError::Protocol("a chunk that does not fit its request");
            return Ok((cookie, answer.ok_or(violation)?));
        }
        require(magic == magic::SIMPLE_REPLY, "bad reply magic")?;
        require(!(reads && self.structured), "a simple reply to a read")?;
        let answer = match word {
            0 if reads => Answer::Data(self.payload(request.length).await?),
            0 => Answer::Done,
            errno => Answer::Failed(Errno(errno)),
        };
        Ok((cookie, answer))
    }

    /// Sends `NBD_CMD_DISC` and closes the connection.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn disconnect(mut self) -> Result<(), ClientError> {
        let request = Request {
            flags: 0,
            command: command::DISC,
            cookie: self.next_cookie,
            offset: 0,
            length: 0,
        };
        Ok(self.writer.write(vec![request.encode()]).await?)
    }
}

fn decode_chunk(request: &Request, kind: u16, mut payload: Bytes) -> Option<Answer> {
    match (kind, request.command) {
        (chunk::ERROR, _) => {
            let (errno, length) = (payload.try_get_u32().ok()?, payload.try_get_u16().ok()?);
            let fits = errno != 0 && payload.len() == usize::from(length);
            fits.then_some(Answer::Failed(Errno(errno)))
        }
        (chunk::NONE, command::READ) => (request.length == 0).then_some(Answer::Data(payload)),
        (chunk::OFFSET_DATA, command::READ) => {
            let offset = payload.try_get_u64().ok()?;
            let fits = offset == request.offset && wire::length_of(&payload) == request.length;
            fits.then_some(Answer::Data(payload))
        }
        (chunk::BLOCK_STATUS, command::BLOCK_STATUS) => {
            let _context = payload.try_get_u32().ok()?;
            let mut extents = Vec::new();
            while !payload.is_empty() {
                let length = payload.try_get_u32().ok().filter(|length| *length > 0)?;
                extents.push((length, payload.try_get_u32().ok()? == STATE_HOLE_AND_ZERO));
            }
            let total: u64 = extents.iter().map(|(length, _)| u64::from(*length)).sum();
            let count_fits = request.flags & command_flag::REQ_ONE == 0 || extents.len() == 1;
            let fits = count_fits && (1..=u64::from(request.length)).contains(&total);
            fits.then_some(Answer::Extents(extents))
        }
        _ => None,
    }
}
