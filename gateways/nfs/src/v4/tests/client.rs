//! [`Client`]: builds COMPOUNDs and reads their results, with one slot of one session.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use bytes::Bytes;

use crate::dispatch::SMALL_REPLY_BYTES;
use crate::rpc::{Call, Peer, RECORD_BYTES_MAX, User, program};
use crate::v4::wire::{Bitmap, Channel, Opcode, Outcome, Stateid, Status};
use crate::v4::{Server, reply_bytes};
use crate::xdr::{Decoder, Encoder};

/// What Linux asks for, roughly.
pub(super) const CHANNEL: Channel = Channel {
    request_bytes: 1 << 21,
    reply_bytes: 1 << 21,
    cached_bytes: 4096,
    operations: 8,
    slots: 64,
};

/// An encoded operation.
#[derive(Clone)]
pub(super) struct Op(pub(super) Bytes);

pub(super) fn op(opcode: Opcode, arguments: impl FnOnce(&mut Encoder) -> &mut Encoder) -> Op {
    let mut output = Encoder::new();
    arguments(output.u32(opcode.0));
    Op(output.into_bytes())
}

pub(super) fn bare(opcode: Opcode) -> Op {
    op(opcode, |output| output)
}

/// An operation whose one argument is a name or a handle.
pub(super) fn named(opcode: Opcode, name: impl AsRef<[u8]>) -> Op {
    op(opcode, |output| output.opaque(name.as_ref()))
}

pub(super) fn put(handle: &[u8]) -> Op {
    named(Opcode::PUTFH, handle)
}

pub(super) fn stateid(output: &mut Encoder, id: Stateid) -> &mut Encoder {
    id.encode(output);
    output
}

pub(super) fn bitmap<'a>(output: &'a mut Encoder, attributes: &[u32]) -> &'a mut Encoder {
    Bitmap::of(attributes).encode(output)
}

/// How OPEN finds its file.
#[derive(Clone, Copy)]
pub(super) enum How<'a> {
    Name(&'a str),
    /// UNCHECKED4 with mode 0644.
    Create(&'a str),
    /// UNCHECKED4 with size 0.
    Truncate(&'a str),
    /// GUARDED4 with mode 0400.
    Guarded(&'a str),
    Exclusive(&'a str, u64),
    Reclaim,
}

pub(super) fn open(owner: &str, (access, deny): (u32, u32), how: How<'_>) -> Op {
    use crate::v4::attributes::{MODE, SIZE};
    op(Opcode::OPEN, |output| {
        output
            .u32(0)
            .u32(access)
            .u32(deny)
            .u64(0)
            .opaque(owner.as_bytes());
        let (output, name) = match how {
            How::Reclaim => return output.bool(false).u32(1).u32(0),
            How::Name(name) => (output.bool(false), name),
            How::Create(name) => (
                bitmap(output.bool(true).u32(0), &[MODE]).u32(4).u32(0o644),
                name,
            ),
            How::Truncate(name) => (
                bitmap(output.bool(true).u32(0), &[SIZE]).u32(8).u64(0),
                name,
            ),
            How::Guarded(name) => (
                bitmap(output.bool(true).u32(1), &[MODE]).u32(4).u32(0o400),
                name,
            ),
            How::Exclusive(name, verifier) => (
                bitmap(output.bool(true).u32(3).u64(verifier), &[MODE])
                    .u32(4)
                    .u32(0o600),
                name,
            ),
        };
        output.u32(0).opaque(name.as_bytes())
    })
}

/// A write lock for a new lock owner.
pub(super) fn lock(
    open: Stateid,
    owner: &str,
    (offset, length): (u64, u64),
    is_reclaim: bool,
) -> Op {
    op(Opcode::LOCK, |output| {
        output
            .u32(2)
            .bool(is_reclaim)
            .u64(offset)
            .u64(length)
            .bool(true)
            .u32(0);
        stateid(output, open).u32(0).u64(0).opaque(owner.as_bytes())
    })
}

pub(super) fn unlock(id: Stateid, (offset, length): (u64, u64)) -> Op {
    op(Opcode::LOCKU, |output| {
        stateid(output.u32(2).u32(0), id).u64(offset).u64(length)
    })
}

pub(super) fn close(id: Stateid) -> Op {
    op(Opcode::CLOSE, |output| stateid(output.u32(0), id))
}

pub(super) fn write(id: Stateid, offset: u64, data: &[u8]) -> Op {
    op(Opcode::WRITE, |output| {
        stateid(output, id).u64(offset).u32(2).opaque(data)
    })
}

pub(super) fn read(id: Stateid, length: u32) -> Op {
    op(Opcode::READ, |output| {
        stateid(output, id).u64(0).u32(length)
    })
}

pub(super) fn make_directory(name: &str) -> Op {
    op(Opcode::CREATE, |output| {
        output.u32(2).opaque(name.as_bytes()).count(0).count(0)
    })
}

/// Within one directory.
pub(super) fn rename(directory: &[u8], from: &str, to: &str) -> [Op; 3] {
    let rename = op(Opcode::RENAME, |output| {
        output.opaque(from.as_bytes()).opaque(to.as_bytes())
    });
    [put(directory), bare(Opcode::SAVEFH), rename]
}

/// `COMPOUND4res`.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) status: Status,
    pub(super) bytes: Bytes,
    count: u32,
    results: Decoder,
}

impl Reply {
    /// The last operation's result. Those before it must be SEQUENCE, or have none.
    pub(super) fn last(mut self) -> Decoder {
        for index in 1..=self.count {
            let (opcode, status) = (self.results.u32().unwrap(), self.results.u32().unwrap());
            if index == self.count {
                assert_eq!(Status(status), self.status);
            } else if Opcode(opcode) == Opcode::SEQUENCE {
                self.results.fixed::<36>().unwrap();
            }
        }
        self.results
    }

    pub(super) fn result(self) -> Outcome<Decoder> {
        match self.status {
            Status::OK => Ok(self.last()),
            status => Err(status),
        }
    }
}

/// A client. It calls the server directly, so that a test can choose its address.
pub(super) struct Client {
    pub(super) server: Arc<Server>,
    pub(super) address: IpAddr,
    pub(super) port: u16,
    pub(super) security: hedgerow_env::HostSecurity,
    pub(super) user: User,
    pub(super) name: String,
    pub(super) verifier: u64,
    pub(super) id: u64,
    pub(super) session: [u8; 16],
    /// Of the last request.
    pub(super) sequence: u32,
    pub(super) must_cache: bool,
    /// Its connection ends while its requests wait.
    pub(super) has_gone: bool,
    pub(super) probe: Option<Arc<dyn hedgerow_env::PeerProbe>>,
    pub(super) minor_version: u32,
}

impl Client {
    pub(super) fn new(server: &Arc<Server>, name: &str) -> Self {
        Self {
            server: Arc::clone(server),
            address: Ipv4Addr::new(192, 0, 2, 1).into(),
            security: hedgerow_env::HostSecurity::Plaintext,
            user: User::default(),
            name: name.to_owned(),
            verifier: 1,
            id: 0,
            session: [0; 16],
            sequence: 0,
            must_cache: false,
            port: 700,
            has_gone: false,
            probe: None,
            minor_version: 1,
        }
    }

    /// `None` if the call is rejected. No reply may exceed what was reserved for it.
    pub(super) async fn call(&self, arguments: Bytes) -> Option<Reply> {
        let mut peer = Peer::new(self.address, self.server.shares.gateway_id());
        peer.port = self.port;
        peer.probe.clone_from(&self.probe);
        peer.security = self.security.clone();
        (peer.is_closed).store(self.has_gone, std::sync::atomic::Ordering::Relaxed);
        let (program, user) = (program::NFS, Some(self.user.clone()));
        let call = Call {
            xid: 1,
            program,
            version: 4,
            procedure: 1,
            user,
            header_bytes: 60,
            arguments,
        };
        let reserved = reply_bytes(&call).clamp(SMALL_REPLY_BYTES, RECORD_BYTES_MAX);
        let mut output = Encoder::new();
        self.server
            .compound(&peer, &call, reserved, &mut output)
            .await
            .ok()?;
        assert!(output.len() <= reserved);
        let bytes = output.into_bytes();
        let mut results = Decoder::new(bytes.clone());
        let status = Status(results.u32().unwrap());
        results.opaque(usize::MAX).unwrap();
        Some(Reply {
            status,
            bytes,
            count: results.u32().unwrap(),
            results,
        })
    }

    pub(super) fn encode(minor_version: u32, operations: &[Op]) -> Bytes {
        let mut output = Encoder::new();
        output
            .opaque(b"tag")
            .u32(minor_version)
            .count(operations.len());
        for operation in operations {
            output.fixed(&operation.0);
        }
        output.into_bytes()
    }

    /// Sends `operations` without SEQUENCE.
    pub(super) async fn send(&self, operations: &[Op]) -> Reply {
        let request = Self::encode(self.minor_version, operations);
        self.call(request).await.unwrap()
    }

    /// `operations` after a SEQUENCE with the number of the last request.
    pub(super) fn sequenced(&self, operations: &[Op]) -> Vec<Op> {
        let sequence = op(Opcode::SEQUENCE, |output| {
            output
                .fixed(&self.session)
                .u32(self.sequence)
                .u32(0)
                .u32(0)
                .bool(self.must_cache)
        });
        [&[sequence], operations].concat()
    }

    /// Sends `operations` as a retransmission of the last request.
    pub(super) async fn again(&self, operations: &[Op]) -> Reply {
        self.send(&self.sequenced(operations)).await
    }

    pub(super) async fn run(&mut self, operations: &[Op]) -> Reply {
        self.sequence += 1;
        self.again(operations).await
    }

    /// Runs `operations`, and expects `status`.
    pub(super) async fn check(&mut self, operations: &[Op], status: Status) {
        assert_eq!(self.run(operations).await.status, status);
    }

    /// EXCHANGE_ID. Returns the sequence number of the next CREATE_SESSION.
    pub(super) async fn exchange(&mut self) -> Outcome<u32> {
        let exchange = op(Opcode::EXCHANGE_ID, |output| {
            output
                .u64(self.verifier)
                .opaque(self.name.as_bytes())
                .u32(0)
                .u32(0)
                .count(0)
        });
        let mut result = self.send(&[exchange]).await.result()?;
        self.id = result.u64()?;
        Ok(result.u32()?)
    }

    /// CREATE_SESSION. Returns the limits that were granted.
    pub(super) async fn create_session(
        &mut self,
        sequence: u32,
        wanted: Channel,
    ) -> Outcome<Channel> {
        let create = op(Opcode::CREATE_SESSION, |output| {
            wanted.encode(output.u64(self.id).u32(sequence).u32(0));
            CHANNEL.encode(output);
            output.u32(0).count(0)
        });
        let mut result = self.send(&[create]).await.result()?;
        (self.session, self.sequence) = (result.fixed()?, 0);
        assert_eq!((result.u32()?, result.u32()?), (sequence, 0));
        Ok(Channel::decode(&mut result)?)
    }

    /// Gets a client id and a session.
    pub(super) async fn connect(&mut self) -> Outcome<Channel> {
        let sequence = self.exchange().await?;
        self.create_session(sequence, CHANNEL).await
    }

    pub(super) async fn complete_reclaim(&mut self) {
        self.check(
            &[op(Opcode::RECLAIM_COMPLETE, |output| output.bool(false))],
            Status::OK,
        )
        .await;
    }

    pub(super) async fn lookup(
        &mut self,
        directory: &[u8],
        name: impl AsRef<[u8]>,
    ) -> Outcome<Bytes> {
        let operations = [
            put(directory),
            named(Opcode::LOOKUP, name),
            bare(Opcode::GETFH),
        ];
        Ok(self.run(&operations).await.result()?.opaque(128)?)
    }

    /// Runs an operation on `handle` whose result starts with a stateid.
    pub(super) async fn state(&mut self, handle: &[u8], operation: Op) -> Outcome<Stateid> {
        Ok(Stateid::decode(
            &mut self.run(&[put(handle), operation]).await.result()?,
        )?)
    }

    /// Opens or creates `name`. Returns its handle too.
    pub(super) async fn create(
        &mut self,
        directory: &[u8],
        name: &str,
        bits: (u32, u32),
    ) -> (Bytes, Stateid) {
        let id = self
            .state(directory, open("owner", bits, How::Create(name)))
            .await
            .unwrap();
        (self.lookup(directory, name).await.unwrap(), id)
    }

    pub(super) async fn read(&mut self, file: &[u8], id: Stateid) -> Outcome<Bytes> {
        let mut result = self.run(&[put(file), read(id, 1 << 20)]).await.result()?;
        let _is_end = result.bool()?;
        Ok(result.opaque(usize::MAX)?)
    }

    /// The encoded values of `attributes`, which must all be returned.
    pub(super) async fn attributes(&mut self, file: &[u8], attributes: &[u32]) -> Decoder {
        let get = op(Opcode::GETATTR, |output| bitmap(output, attributes));
        let mut result = self.run(&[put(file), get]).await.result().unwrap();
        assert_eq!(Bitmap::decode(&mut result), Ok(Bitmap::of(attributes)));
        Decoder::new(result.opaque(usize::MAX).unwrap())
    }

    /// All names of a directory, sorted. They are read in replies of at most `reply_bytes`.
    pub(super) async fn list(
        &mut self,
        directory: &[u8],
        reply_bytes: usize,
    ) -> Outcome<Vec<Bytes>> {
        use crate::v4::attributes::{FILEID, SIZE};
        let (mut names, mut cookie) = (Vec::new(), 0);
        loop {
            let list = op(Opcode::READDIR, |output| {
                bitmap(
                    output.u64(cookie).u64(0).u32(0).count(reply_bytes),
                    &[SIZE, FILEID],
                )
            });
            let mut result = self.run(&[put(directory), list]).await.result()?;
            assert!(result.remaining() <= reply_bytes);
            let _verifier = result.u64()?;
            while result.bool()? {
                cookie = result.u64()?;
                names.push(result.opaque(255)?);
                assert!(Bitmap::decode(&mut result)?.has(FILEID));
                result.opaque(16)?;
            }
            if result.bool()? {
                names.sort();
                return Ok(names);
            }
        }
    }
}
