//! ONC RPC version 2 (RFC 5531): the headers of calls and replies, with AUTH_NONE and AUTH_SYS.
//!
//! Does not: read or write a stream (`record.rs`), or know a program.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{Env, HostSecurity, PeerProbe, PeerState};
use hedgerow_namespace::files::FileSystem;

use crate::admission::Admission;
use crate::peers::Uses;
use crate::xdr::{Decoder, Encoder, Mark, XdrError};

/// The program numbers.
pub mod program {
    /// The portmapper and rpcbind (RFC 1833).
    pub const PORTMAP: u32 = 100_000;
    /// NFS (RFC 1813, RFC 8881).
    pub const NFS: u32 = 100_003;
    /// MOUNT (RFC 1813, appendix I).
    pub const MOUNT: u32 = 100_005;
    /// The lock manager of NFSv3.
    pub const NLM: u32 = 100_021;
    /// The status monitor of a client of the lock manager.
    pub const NSM: u32 = 100_024;
}

/// The most data in one READ or WRITE; also the most that Linux asks for.
pub const PAYLOAD_BYTES_MAX: usize = 1 << 20;
/// The longest call or reply: a payload, and room for what surrounds it.
pub const RECORD_BYTES_MAX: usize = PAYLOAD_BYTES_MAX + (16 << 10);

/// The flavor AUTH_NONE.
pub const AUTH_NONE: u32 = 0;
/// The flavor AUTH_SYS.
pub const AUTH_SYS: u32 = 1;

/// In a record mark: this fragment ends its record (RFC 5531 11).
pub(crate) const LAST_FRAGMENT: u32 = 1 << 31;

const RPC_VERSION: u32 = 2;
const CALL: u32 = 0;
const REPLY: u32 = 1;
const ACCEPTED: u32 = 0;
const DENIED: u32 = 1;
/// The limits of RFC 5531 8.2 and appendix A.
const AUTH_BYTES_MAX: usize = 400;
const MACHINE_NAME_BYTES_MAX: usize = 255;
const GROUPS_MAX: usize = 16;
/// How long a call waits for a silent host to answer a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often it looks for that answer.
const PROBE_POLL: Duration = Duration::from_millis(20);

/// The connection that a call arrived on.
#[derive(Clone)]
pub(crate) struct Peer {
    /// The client's address; IPv4 even if a dual-stack socket accepted it.
    pub(crate) address: IpAddr,
    /// The client's source port; 0 if it is not known.
    pub(crate) port: u16,
    /// The first share that has refused the client for that port.
    pub(crate) refused_for_port: Arc<std::sync::OnceLock<String>>,
    /// Unique among the connections of one server.
    pub(crate) connection: u64,
    /// The server's end of the connection, as `host:port`.
    pub(crate) local_address: String,
    /// Its place at the listener, and its memory. A forwarded call has neither.
    pub(crate) holdings: Option<(hedgerow_env::Slot, hedgerow_env::Account)>,
    /// The shares that it has used.
    pub(crate) uses: Uses,
    /// Set when it has ended, while its calls may still be running.
    pub(crate) is_closed: Arc<AtomicBool>,
    /// Tells whether the client's machine still answers.
    pub(crate) probe: Option<Arc<dyn PeerProbe>>,
    /// Of its NFSv3 calls.
    pub(crate) admission: Arc<Admission>,
    /// The `gateway_id` of the node that the client talks to.
    pub(crate) gateway: u64,
    /// If that node has forwarded the call: the attachment that it is for.
    pub(crate) held: Option<FileSystem>,
    /// How the client's connection is protected. Only NFSv4 gets more for it.
    pub(crate) security: HostSecurity,
}

impl Peer {
    /// A peer without a connection of its own.
    pub(crate) fn new(address: IpAddr, gateway: u64) -> Self {
        Self {
            address,
            port: 0,
            refused_for_port: Arc::default(),
            connection: 0,
            local_address: String::new(),
            holdings: None,
            uses: Uses::default(),
            is_closed: Arc::default(),
            probe: None,
            admission: Arc::default(),
            gateway,
            held: None,
            security: HostSecurity::Plaintext,
        }
    }

    pub(crate) fn is_forwarded(&self) -> bool {
        self.held.is_some()
    }

    /// Whether the connection is open and its host answers. Otherwise a call that has waited must
    /// not start: the client, or a host that has taken over from it, may have written newer data.
    pub(crate) async fn is_alive(&self, env: &Env) -> bool {
        let mut waited = Duration::ZERO;
        while !self.is_closed.load(Relaxed) {
            match self.probe.as_ref().map(|probe| probe.state()) {
                None | Some(PeerState::Alive) => return true,
                Some(PeerState::Silent) if waited < PROBE_TIMEOUT => waited += PROBE_POLL,
                Some(_) => break,
            }
            env.sleep(PROBE_POLL).await;
        }
        false
    }
}

/// The user that a client claims to act for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct User {
    /// The user id.
    pub uid: u32,
    /// The primary group id.
    pub gid: u32,
    /// At most 16 further groups.
    pub groups: Vec<u32>,
}

impl User {
    /// Reads `authsys_parms`.
    pub fn decode(input: &mut Decoder) -> Result<Self, XdrError> {
        let _stamp = input.u32()?;
        input.opaque(MACHINE_NAME_BYTES_MAX)?;
        Ok(Self {
            uid: input.u32()?,
            gid: input.u32()?,
            groups: input.array(GROUPS_MAX, Decoder::u32)?,
        })
    }

    /// Writes `authsys_parms`, without a machine name.
    pub fn encode(&self, output: &mut Encoder) {
        output.u32(0).opaque(b"").u32(self.uid).u32(self.gid);
        output.count(self.groups.len());
        for group in &self.groups {
            output.u32(*group);
        }
    }
}

/// A call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// The transaction id, which a retry repeats.
    pub xid: u32,
    /// See [`program`].
    pub program: u32,
    /// The program's version.
    pub version: u32,
    /// The procedure's number.
    pub procedure: u32,
    /// `None` with AUTH_NONE.
    pub user: Option<User>,
    /// The length of the RPC header.
    pub header_bytes: usize,
    /// Everything after the header.
    pub arguments: Bytes,
}

/// Why a record is not a call that can be run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BadCall {
    /// It is a reply. Ignore it.
    Reply,
    /// Answer the transaction id with the error.
    Rejected(u32, Rejection),
    /// It is not RPC. Close the connection.
    Garbage,
}

/// An error of RPC itself, as opposed to a status of a program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// PROG_UNAVAIL.
    #[error("the program is not served")]
    ProgramUnavailable,
    /// PROG_MISMATCH, with the lowest and the highest version that are served.
    #[error("only versions {0} to {1} of the program are served")]
    ProgramMismatch(u32, u32),
    /// PROC_UNAVAIL.
    #[error("the procedure is not served")]
    ProcedureUnavailable,
    /// GARBAGE_ARGS.
    #[error("the arguments do not decode")]
    GarbageArguments,
    /// SYSTEM_ERR.
    #[error("the server failed")]
    SystemError,
    /// RPC_MISMATCH.
    #[error("only RPC version 2 is served")]
    RpcMismatch,
    /// AUTH_ERROR, with its `auth_stat`.
    #[error("authentication error {0}")]
    Authentication(u32),
}

impl Rejection {
    /// AUTH_BADCRED.
    pub const BAD_CREDENTIAL: Self = Self::Authentication(1);
    /// AUTH_BADVERF.
    pub const BAD_VERIFIER: Self = Self::Authentication(3);
}

impl From<XdrError> for Rejection {
    fn from(_: XdrError) -> Self {
        Self::GarbageArguments
    }
}

impl Call {
    pub(crate) fn decode(record: Bytes) -> Result<Self, BadCall> {
        let record_bytes = record.len();
        let mut input = Decoder::new(record);
        let mut word = || input.u32().map_err(|_| BadCall::Garbage);
        let xid = word()?;
        match word()? {
            CALL => {}
            REPLY => return Err(BadCall::Reply),
            _ => return Err(BadCall::Garbage),
        }
        let rejected = |rejection| BadCall::Rejected(xid, rejection);
        if word()? != RPC_VERSION {
            return Err(rejected(Rejection::RpcMismatch));
        }
        let (program, version, procedure) = (word()?, word()?, word()?);
        let user = credential(&mut input).map_err(|_| rejected(Rejection::BAD_CREDENTIAL))?;
        opaque_auth(&mut input).map_err(|_| rejected(Rejection::BAD_VERIFIER))?;
        Ok(Self {
            xid,
            program,
            version,
            procedure,
            user,
            header_bytes: record_bytes - input.remaining(),
            arguments: input.rest(),
        })
    }
}

fn opaque_auth(input: &mut Decoder) -> Result<(u32, Bytes), XdrError> {
    Ok((input.u32()?, input.opaque(AUTH_BYTES_MAX)?))
}

fn credential(input: &mut Decoder) -> Result<Option<User>, XdrError> {
    match opaque_auth(input)? {
        (AUTH_NONE, _) => Ok(None),
        (AUTH_SYS, body) => User::decode(&mut Decoder::new(body)).map(Some),
        _ => Err(XdrError::Undefined),
    }
}

/// A call or a reply that is being encoded, with its record mark.
pub(crate) struct Record {
    /// Arguments or results are appended here.
    pub(crate) output: Encoder,
    mark: Mark,
}

impl Record {
    fn new(xid: u32, direction: u32) -> Self {
        let mut output = Encoder::new();
        let mark = output.placeholder();
        output.u32(xid).u32(direction);
        Self { output, mark }
    }

    /// The header of a call.
    pub(crate) fn call(
        xid: u32,
        (program, version, procedure): (u32, u32, u32),
        user: Option<&User>,
    ) -> Self {
        let mut record = Self::new(xid, CALL);
        let output = &mut record.output;
        output.u32(RPC_VERSION).u32(program).u32(version);
        output.u32(procedure);
        output.u32(user.map_or(AUTH_NONE, |_| AUTH_SYS));
        let body = output.placeholder();
        if let Some(user) = user {
            user.encode(output);
        }
        output.patch_length(body);
        output.u32(AUTH_NONE).opaque(b"");
        record
    }

    /// The header of a reply to a call that was run.
    pub(crate) fn success(xid: u32) -> Self {
        Self::accepted(xid, &[0])
    }

    /// A whole reply.
    pub(crate) fn rejection(xid: u32, rejection: Rejection) -> Self {
        match rejection {
            Rejection::ProgramUnavailable => Self::accepted(xid, &[1]),
            Rejection::ProgramMismatch(low, high) => Self::accepted(xid, &[2, low, high]),
            Rejection::ProcedureUnavailable => Self::accepted(xid, &[3]),
            Rejection::GarbageArguments => Self::accepted(xid, &[4]),
            Rejection::SystemError => Self::accepted(xid, &[5]),
            Rejection::RpcMismatch => {
                Self::new(xid, REPLY).words(&[DENIED, 0, RPC_VERSION, RPC_VERSION])
            }
            Rejection::Authentication(why) => Self::new(xid, REPLY).words(&[DENIED, 1, why]),
        }
    }

    fn accepted(xid: u32, status: &[u32]) -> Self {
        let record = Self::new(xid, REPLY).words(&[ACCEPTED, AUTH_NONE, 0]);
        record.words(status)
    }

    fn words(mut self, words: &[u32]) -> Self {
        for word in words {
            self.output.u32(*word);
        }
        self
    }

    /// The record as one fragment, in the parts of one write.
    pub(crate) fn finish(mut self) -> Vec<Bytes> {
        let length = self.output.patch_length(self.mark);
        let length = u32::try_from(length).expect("it was just encoded");
        self.output.patch(self.mark, length | LAST_FRAGMENT);
        self.output.finish()
    }
}

/// Reads a reply: its transaction id, and its results.
pub(crate) fn decode_reply(record: Bytes) -> Result<(u32, Result<Decoder, Rejection>), XdrError> {
    let mut input = Decoder::new(record);
    let xid = input.u32()?;
    let rejection = match (input.u32()?, input.u32()?) {
        (REPLY, ACCEPTED) => {
            opaque_auth(&mut input)?;
            match input.u32()? {
                0 => return Ok((xid, Ok(input))),
                1 => Rejection::ProgramUnavailable,
                2 => Rejection::ProgramMismatch(input.u32()?, input.u32()?),
                3 => Rejection::ProcedureUnavailable,
                4 => Rejection::GarbageArguments,
                5 => Rejection::SystemError,
                _ => return Err(XdrError::Undefined),
            }
        }
        (REPLY, DENIED) => match input.u32()? {
            0 => Rejection::RpcMismatch,
            1 => Rejection::Authentication(input.u32()?),
            _ => return Err(XdrError::Undefined),
        },
        _ => return Err(XdrError::Undefined),
    };
    Ok((xid, Err(rejection)))
}
