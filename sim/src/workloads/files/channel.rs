//! [`Channel`]: an NFSv4 session with one slot. Each method makes one attempt; its caller retries.
//!
//! Invariant: a request whose slot has not answered is sent again with its sequence number, also to
//! another address.

use std::time::Duration;

use hedgerow_env::Env;
use hedgerow_nfs::client::{CallError, Transport};
use hedgerow_nfs::rpc::{RECORD_BYTES_MAX, program};
use hedgerow_nfs::xdr::{Decoder, Encoder};

use crate::sent;

pub(super) const PUTFH: u32 = 22;
const EXCHANGE_ID: u32 = 42;
const CREATE_SESSION: u32 = 43;
const DESTROY_SESSION: u32 = 44;
const SEQUENCE: u32 = 53;
const DESTROY_CLIENTID: u32 = 57;
/// The words in the result of SEQUENCE.
const SEQUENCE_WORDS: usize = 9;

pub(super) const DELAY: u32 = 10_008;
pub(super) const GRACE: u32 = 10_013;
pub(super) const STALE_CLIENTID: u32 = 10_022;
pub(super) const BADSESSION: u32 = 10_052;

/// Short, so that requests are repeated while their first copies still run.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(6);

/// Why an attempt has no result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Failed {
    Status(u32),
    Call(CallError),
}

/// An encoded operation.
#[derive(Clone)]
pub(super) struct Operation(u32, Encoder);

pub(super) fn operation(
    opcode: u32,
    arguments: impl FnOnce(&mut Encoder) -> &mut Encoder,
) -> Operation {
    let mut output = Encoder::new();
    arguments(output.u32(opcode));
    Operation(opcode, output)
}

pub(super) struct Channel {
    pub(super) transport: Transport,
    minor_version: u32,
    client_id: [u8; 8],
    /// With the sequence number of its slot.
    session: Option<([u8; 16], u32)>,
    /// The next request is a retransmission of the last.
    pub(super) retransmits: bool,
}

impl Channel {
    pub(super) fn new(env: &Env, address: &str, minor_version: u32) -> Self {
        let mut transport = Transport::new(env, address, 1);
        transport.timeout = REPLY_TIMEOUT;
        Self {
            transport,
            minor_version,
            client_id: [0; 8],
            session: None,
            retransmits: false,
        }
    }

    pub(super) fn has_session(&self) -> bool {
        self.session.is_some()
    }

    /// Creates a session of the client with this name.
    pub(super) async fn connect(&mut self, name: &str) -> Result<(), Failed> {
        let exchange = operation(EXCHANGE_ID, |output| {
            output.u64(1).opaque(name.as_bytes());
            output.u32(0).u32(0).count(0)
        });
        let mut exchanged = self.compound(&[exchange]).await?.1?;
        let client = exchanged.fixed::<12>();
        let client = client.expect("an id and a sequence number");
        self.client_id.copy_from_slice(&client[..8]);
        let create = operation(CREATE_SESSION, |output| {
            output.fixed(&client).u32(0);
            for _channel in ["fore", "back"] {
                output.u32(0).count(RECORD_BYTES_MAX).u32(4096).u32(2048);
                output.u32(8).u32(1).count(0);
            }
            output.u32(0).count(0)
        });
        let mut created = self.compound(&[create]).await?.1?;
        self.session = Some((created.fixed().expect("a session's id"), 0));
        self.retransmits = false;
        Ok(())
    }

    /// Ends the session and the client id, as an unmount does.
    pub(super) async fn destroy(&mut self) -> Result<(), Failed> {
        if let Some((id, _)) = self.session.take() {
            let destroy = operation(DESTROY_SESSION, |output| output.fixed(&id));
            self.compound(&[destroy]).await?.1?;
        }
        let destroy = operation(DESTROY_CLIENTID, |output| output.fixed(&self.client_id));
        self.compound(&[destroy]).await?.1.map(drop)
    }

    /// The result of the last of `operations`. The others must have empty results.
    pub(super) async fn request(&mut self, operations: &[Operation]) -> Result<Decoder, Failed> {
        let (id, number) = self.session.as_mut().expect("it has connected");
        *number += u32::from(!self.retransmits);
        let sequence = operation(SEQUENCE, |output| {
            output.fixed(id).u32(*number).u32(0).u32(0).bool(true)
        });
        self.retransmits = true;
        let (count, result) = self.compound(&[&[sequence], operations].concat()).await?;
        let status = result.as_ref().err();
        // DELAY from SEQUENCE says that the first copy is still running.
        self.retransmits = count == 1 && status == Some(&Failed::Status(DELAY));
        if status == Some(&Failed::Status(BADSESSION)) {
            self.session = None;
        }
        result
    }

    /// The number of results, and the last.
    async fn compound(
        &mut self,
        operations: &[Operation],
    ) -> Result<(u32, Result<Decoder, Failed>), Failed> {
        let mut arguments = Encoder::new();
        (arguments.opaque(b"").u32(self.minor_version)).count(operations.len());
        for Operation(opcode, encoded) in operations {
            sent::note_nfs4(*opcode);
            arguments.append(encoded.clone());
        }
        let reply = self.transport.call((program::NFS, 4, 1), arguments).await;
        let mut results = reply.map_err(Failed::Call)?;
        let mut word = || results.u32().expect("a whole reply");
        let (status, _tag, count) = (word(), word(), word());
        for index in 1..=count {
            let (opcode, _status) = (word(), word());
            if opcode == SEQUENCE && index < count {
                (0..SEQUENCE_WORDS).for_each(|_| _ = word());
            }
        }
        Ok(match status {
            0 => (count, Ok(results)),
            _ => (count, Err(Failed::Status(status))),
        })
    }
}
