//! [`Request`]: the arguments of COMPOUND, decoded.
//!
//! Invariants: at most [`OPERATIONS_MAX`] operations are decoded. One that is malformed, invalid or
//! not supported becomes [`Operation::Fail`] and is the last, so that those before it still run.

use bytes::Bytes;
use hedgerow_namespace::files::{
    CreateMode, FileHandle, NAME_BYTES_MAX, NewFile, RequestId, SetAttributes,
};

use super::attributes::{self, Settings};
use super::operations::Extended;
use super::pseudo_root;
use super::ranges::ByteLock;
use super::state::Reservation;
use super::wire::{
    Bitmap, Channel, ClientId, ClientOwner, OWNER_BYTES_MAX, Opcode, Outcome, SHARE_BOTH,
    SessionId, Stateid, Status,
};
use crate::rpc::{AUTH_NONE, AUTH_SYS, RECORD_BYTES_MAX, User};
use crate::xdr::{Decoder, XdrError};

/// Linux sends at most 8.
pub(super) const OPERATIONS_MAX: usize = 64;
/// A tag only helps to read traces.
const TAG_BYTES_MAX: usize = 1024;
/// `NFS4_FHSIZE`.
const HANDLE_BYTES_MAX: usize = 128;
/// Linux tests one stateid at a time.
const TESTED_STATEIDS_MAX: usize = 128;
/// Of the credentials for callbacks, which are read and ignored.
const CHOICES_MAX: usize = 16;
const RPCSEC_GSS: u32 = 6;

/// The flags of EXCHANGE_ID that a client may set, and among them `UPD_CONFIRMED_REC_A`.
const EXCHANGE_FLAGS: u32 = 0x4007_0103;
const EXCHANGE_UPDATE: u32 = 0x4000_0000;
/// `PERSIST`, `CONN_BACK_CHAN` and `CONN_RDMA`. None is granted.
const SESSION_FLAGS: u32 = 0x7;
/// In `share_access`: which delegation is wanted, and whether to be told of one later.
const WANT_MASK: u32 = 0xff00;
const WANT_LATER_MASK: u32 = 0x3_0000;

/// A COMPOUND.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) tag: Bytes,
    pub(super) minor_version: u32,
    /// The number of operations that the client claims.
    pub(super) count: usize,
    pub(super) operations: Vec<(Opcode, Operation)>,
    /// The encoded operations.
    encoded: Bytes,
    /// Where each of `operations` ends in that.
    ends: Vec<usize>,
}

/// An operation with its arguments.
#[derive(Debug)]
pub(super) enum Operation {
    Fail(Status),
    Sequence(Sequence),
    ExchangeId(ExchangeId),
    CreateSession(CreateSession),
    DestroySession(SessionId),
    DestroyClient(ClientId),
    BindConnection(SessionId),
    BackchannelControl,
    ReclaimComplete {
        is_one_file_system: bool,
    },
    /// `None` is the pseudo root.
    PutHandle(Option<FileHandle>),
    GetHandle,
    SaveHandle,
    RestoreHandle,
    Lookup(Bytes),
    LookupParent,
    Security(Bytes),
    SecurityNoName {
        is_parent: bool,
    },
    Create(Create),
    Link(Bytes),
    Remove(Bytes),
    Rename {
        from: Bytes,
        to: Bytes,
    },
    ReadDirectory(ReadDirectory),
    ReadLink,
    Access(u32),
    GetAttributes(Bitmap),
    SetAttributes(Stateid, Settings),
    Verify {
        mask: Bitmap,
        values: Bytes,
        wants_same: bool,
    },
    Read {
        id: Stateid,
        offset: u64,
        length: usize,
    },
    Write(Write),
    Commit,
    Open(Open),
    Downgrade(Stateid, Reservation),
    Close(Stateid),
    Lock(Stateid, Lock),
    TestLock {
        range: ByteLock,
        owner: Bytes,
    },
    Unlock(Stateid, ByteLock),
    TestStateids(Vec<Stateid>),
    FreeStateid(Stateid),
    Extended(Extended),
}

impl Operation {
    /// Whether it changes a file or state, so that it must not run if its result cannot be sent.
    pub(super) fn has_effect(&self) -> bool {
        if let Self::Extended(operation) = self {
            return operation.has_effect();
        }
        self.changes_state()
            || matches!(
                self,
                Self::Create(_)
                    | Self::Link(_)
                    | Self::Remove(_)
                    | Self::Rename { .. }
                    | Self::SetAttributes(..)
                    | Self::Write(_)
            )
    }

    /// Whether it changes bytes, names or attributes.
    pub(super) fn changes_files(&self) -> bool {
        match self {
            Self::Open(open) => open.created_name().is_some(),
            _ => self.has_effect() && !self.changes_state(),
        }
    }

    /// Whether it changes an open or a lock.
    pub(super) fn changes_state(&self) -> bool {
        matches!(
            self,
            Self::Open(_)
                | Self::Downgrade(..)
                | Self::Close(_)
                | Self::Lock(..)
                | Self::Unlock(..)
        )
    }
}

#[derive(Debug)]
pub(super) struct Sequence {
    pub(super) session: SessionId,
    pub(super) number: u32,
    pub(super) slot: usize,
    pub(super) must_cache: bool,
}

#[derive(Debug)]
pub(super) struct ExchangeId {
    pub(super) verifier: [u8; 8],
    pub(super) owner: ClientOwner,
    pub(super) is_update: bool,
}

#[derive(Debug)]
pub(super) struct CreateSession {
    pub(super) client: ClientId,
    pub(super) sequence: u32,
    pub(super) fore: Channel,
    pub(super) back: Channel,
}

#[derive(Debug)]
pub(super) struct Create {
    pub(super) new: NewFile,
    pub(super) name: Bytes,
    pub(super) settings: Settings,
}

#[derive(Debug)]
pub(super) struct ReadDirectory {
    pub(super) cookie: u64,
    pub(super) reply_bytes: usize,
    pub(super) mask: Bitmap,
}

#[derive(Debug)]
pub(super) struct Write {
    pub(super) id: Stateid,
    pub(super) offset: u64,
    pub(super) is_stable: bool,
    pub(super) data: Bytes,
}

#[derive(Debug)]
pub(super) struct Open {
    pub(super) reservation: Reservation,
    /// The delegation that is wanted: 0, or one of `OPEN4_SHARE_ACCESS_WANT_*`.
    pub(super) want: u32,
    pub(super) owner: Bytes,
    pub(super) claim: Claim,
}

/// Which file to open.
#[derive(Debug)]
pub(super) enum Claim {
    Name(Bytes),
    Create(Bytes, CreateMode, Settings),
    Handle,
    /// The current file, which the client had open before a restart.
    Previous,
}

impl Open {
    pub(super) fn created_name(&self) -> Option<&[u8]> {
        match &self.claim {
            Claim::Create(name, ..) => Some(name),
            _ => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Lock {
    pub(super) range: ByteLock,
    pub(super) is_reclaim: bool,
    pub(super) locker: Locker,
}

#[derive(Debug)]
pub(super) enum Locker {
    /// This lock owner; the stateid is of an open.
    New(Bytes),
    /// The stateid is of a lock owner.
    Existing,
}

impl Request {
    /// Fails only if the header does not decode.
    pub(super) fn decode(arguments: Bytes) -> Result<Self, XdrError> {
        let mut input = Decoder::new(arguments);
        let (tag, minor_version) = (input.opaque(TAG_BYTES_MAX)?, input.u32()?);
        let count = input.count(usize::MAX)?;
        Self::of(tag, minor_version, count, input.rest())
    }

    /// A request of `count` operations that are `encoded`.
    pub(super) fn of(
        tag: Bytes,
        minor_version: u32,
        count: usize,
        encoded: Bytes,
    ) -> Result<Self, XdrError> {
        let mut input = Decoder::new(encoded.clone());
        let mut request = Self {
            tag,
            minor_version,
            count,
            operations: Vec::new(),
            encoded,
            ends: Vec::new(),
        };
        let last_defined = match minor_version {
            1 => Opcode::RECLAIM_COMPLETE,
            2 => Opcode::REMOVEXATTR,
            _ => return Ok(request),
        };
        for _ in 0..count.min(OPERATIONS_MAX) {
            let opcode = Opcode(input.u32()?);
            let (opcode, operation) = match (Opcode::ACCESS..=last_defined).contains(&opcode) {
                true => (
                    opcode,
                    operation(opcode, &mut input).unwrap_or_else(Operation::Fail),
                ),
                false => (Opcode::ILLEGAL, Operation::Fail(Status::OP_ILLEGAL)),
            };
            let is_last = matches!(operation, Operation::Fail(_));
            request.operations.push((opcode, operation));
            request.ends.push(request.encoded.len() - input.remaining());
            if is_last {
                break;
            }
        }
        Ok(request)
    }

    /// Everything after the first operation.
    pub(super) fn body(&self) -> &[u8] {
        &self.encoded[self.ends[0]..]
    }

    /// The encoding of some operations after the first.
    pub(super) fn encoded(&self, indexes: std::ops::Range<usize>) -> Bytes {
        (self.encoded).slice(self.ends[indexes.start - 1]..self.ends[indexes.end - 1])
    }
}

fn operation(opcode: Opcode, input: &mut Decoder) -> Outcome<Operation> {
    Ok(match opcode {
        Opcode::PUTFH => Operation::PutHandle(handle(input)?),
        Opcode::PUTROOTFH | Opcode::PUTPUBFH => Operation::PutHandle(None),
        Opcode::GETFH => Operation::GetHandle,
        Opcode::SAVEFH => Operation::SaveHandle,
        Opcode::RESTOREFH => Operation::RestoreHandle,
        Opcode::LOOKUP => Operation::Lookup(name(input)?),
        Opcode::LOOKUPP => Operation::LookupParent,
        Opcode::SECINFO => Operation::Security(name(input)?),
        Opcode::SECINFO_NO_NAME => Operation::SecurityNoName {
            is_parent: input.bool()?,
        },
        Opcode::CREATE => Operation::Create(create(input)?),
        Opcode::LINK => Operation::Link(name(input)?),
        Opcode::REMOVE => Operation::Remove(name(input)?),
        Opcode::RENAME => Operation::Rename {
            from: name(input)?,
            to: name(input)?,
        },
        Opcode::READDIR => Operation::ReadDirectory(read_directory(input)?),
        Opcode::READLINK => Operation::ReadLink,
        Opcode::ACCESS => Operation::Access(input.u32()?),
        Opcode::GETATTR => Operation::GetAttributes(attributes::decode_readable(input)?),
        Opcode::SETATTR => {
            Operation::SetAttributes(Stateid::decode(input)?, Settings::decode(input)?)
        }
        Opcode::VERIFY | Opcode::NVERIFY => Operation::Verify {
            mask: attributes::decode_comparable(input)?,
            values: input.opaque(RECORD_BYTES_MAX)?,
            wants_same: opcode == Opcode::VERIFY,
        },
        Opcode::READ => Operation::Read {
            id: Stateid::decode(input)?,
            offset: input.u64()?,
            length: input.u32()? as usize,
        },
        Opcode::WRITE => Operation::Write(write(input)?),
        Opcode::COMMIT => {
            let end = input.u64()?.checked_add(input.u32()?.into());
            end.map(|_| Operation::Commit).ok_or(Status::INVAL)?
        }
        _ => return state_operation(opcode, input),
    })
}

fn state_operation(opcode: Opcode, input: &mut Decoder) -> Outcome<Operation> {
    Ok(match opcode {
        Opcode::OPEN => Operation::Open(open(input)?),
        Opcode::OPEN_DOWNGRADE => {
            let (id, _seqid) = (Stateid::decode(input)?, input.u32()?);
            Operation::Downgrade(id, reservation(input)?.0)
        }
        Opcode::CLOSE => {
            let _seqid = input.u32()?;
            Operation::Close(Stateid::decode(input)?)
        }
        Opcode::LOCK => lock(input)?,
        Opcode::LOCKT => {
            let is_write = lock_type(input)?;
            let range = ByteLock::new(input.u64()?, input.u64()?, is_write)?;
            Operation::TestLock {
                range,
                owner: state_owner(input)?,
            }
        }
        Opcode::LOCKU => {
            let (is_write, _seqid, id) = (lock_type(input)?, input.u32()?, Stateid::decode(input)?);
            Operation::Unlock(id, ByteLock::new(input.u64()?, input.u64()?, is_write)?)
        }
        Opcode::TEST_STATEID => {
            Operation::TestStateids(input.array(TESTED_STATEIDS_MAX, Stateid::decode)?)
        }
        Opcode::FREE_STATEID => Operation::FreeStateid(Stateid::decode(input)?),
        _ => return session_operation(opcode, input),
    })
}

fn session_operation(opcode: Opcode, input: &mut Decoder) -> Outcome<Operation> {
    Ok(match opcode {
        Opcode::SEQUENCE => {
            let (session, number) = (SessionId(input.fixed()?), input.u32()?);
            let (slot, _highest_slot) = (input.u32()? as usize, input.u32()?);
            Operation::Sequence(Sequence {
                session,
                number,
                slot,
                must_cache: input.bool()?,
            })
        }
        Opcode::EXCHANGE_ID => Operation::ExchangeId(exchange_id(input)?),
        Opcode::CREATE_SESSION => {
            let (client, sequence, flags) = (ClientId(input.u64()?), input.u32()?, input.u32()?);
            let (fore, back) = (Channel::decode(input)?, Channel::decode(input)?);
            skip_callback(input)?;
            if flags & !SESSION_FLAGS != 0 {
                return Err(Status::INVAL);
            }
            Operation::CreateSession(CreateSession {
                client,
                sequence,
                fore,
                back,
            })
        }
        Opcode::DESTROY_SESSION => Operation::DestroySession(SessionId(input.fixed()?)),
        Opcode::DESTROY_CLIENTID => Operation::DestroyClient(ClientId(input.u64()?)),
        Opcode::BIND_CONN_TO_SESSION => match (input.fixed()?, input.u32()?, input.bool()?) {
            // `CDFC4_FORE` and `CDFC4_FORE_OR_BOTH`: there is no back channel.
            (session, 1 | 3, _) => Operation::BindConnection(SessionId(session)),
            _ => return Err(Status::INVAL),
        },
        Opcode::BACKCHANNEL_CTL => skip_callback(input).map(|()| Operation::BackchannelControl)?,
        Opcode::RECLAIM_COMPLETE => Operation::ReclaimComplete {
            is_one_file_system: input.bool()?,
        },
        // No client id has the state protection SP4_SSV (RFC 8881 18.47.3).
        Opcode::SET_SSV => return Err(Status::INVAL),
        _ => Operation::Extended(Extended::decode(opcode, input)?),
    })
}

fn handle(input: &mut Decoder) -> Outcome<Option<FileHandle>> {
    match &input.opaque(HANDLE_BYTES_MAX)?[..] {
        pseudo_root::HANDLE => Ok(None),
        bytes => FileHandle::from_bytes(bytes)
            .map(Some)
            .ok_or(Status::BADHANDLE),
    }
}

/// `component4`. Names are bytes, so they are not checked for UTF-8 (RFC 8881 14.4).
fn name(input: &mut Decoder) -> Outcome<Bytes> {
    let name = input.opaque(RECORD_BYTES_MAX)?;
    match &name[..] {
        b"" => Err(Status::INVAL),
        b"." | b".." => Err(Status::BADNAME),
        _ if name.len() > NAME_BYTES_MAX => Err(Status::NAMETOOLONG),
        _ if name.contains(&b'/') || name.contains(&0) => Err(Status::BADCHAR),
        _ => Ok(name),
    }
}

fn create(input: &mut Decoder) -> Outcome<Create> {
    let new = match input.u32()? {
        2 => NewFile::Directory,
        3 => NewFile::Block(input.u32()?, input.u32()?),
        4 => NewFile::Character(input.u32()?, input.u32()?),
        5 => NewFile::Symlink(input.opaque(RECORD_BYTES_MAX)?),
        6 => NewFile::Socket,
        7 => NewFile::Fifo,
        _ => return Err(Status::BADTYPE),
    };
    Ok(Create {
        new,
        name: name(input)?,
        settings: Settings::decode(input)?,
    })
}

fn read_directory(input: &mut Decoder) -> Outcome<ReadDirectory> {
    // Cookies stay valid, so their verifier is ignored. `dircount` is only a hint.
    let (cookie, _verifier, _name_bytes) = (input.u64()?, input.u64()?, input.u32()?);
    if matches!(cookie, 1 | 2) {
        return Err(Status::BAD_COOKIE);
    }
    Ok(ReadDirectory {
        cookie,
        reply_bytes: input.u32()? as usize,
        mask: attributes::decode_readable(input)?,
    })
}

fn write(input: &mut Decoder) -> Outcome<Write> {
    Ok(Write {
        id: Stateid::decode(input)?,
        offset: input.u64()?,
        is_stable: match input.u32()? {
            0 => false,
            1 | 2 => true,
            _ => return Err(Status::BADXDR),
        },
        data: input.opaque(RECORD_BYTES_MAX)?,
    })
}

/// `share_access` and `share_deny`, and the delegation that is wanted.
fn reservation(input: &mut Decoder) -> Outcome<(Reservation, u32)> {
    let (bits, deny) = (input.u32()?, input.u32()?);
    let access = bits & !(WANT_MASK | WANT_LATER_MASK);
    match (access, deny) {
        (1..=SHARE_BOTH, ..=SHARE_BOTH) => Ok((Reservation { access, deny }, bits & WANT_MASK)),
        _ => Err(Status::INVAL),
    }
}

/// `state_owner4`. Its client id is ignored in favour of the session's (RFC 8881 18.16.3).
fn state_owner(input: &mut Decoder) -> Result<Bytes, XdrError> {
    let _client = input.u64()?;
    input.opaque(OWNER_BYTES_MAX)
}

fn open(input: &mut Decoder) -> Outcome<Open> {
    let _seqid = input.u32()?;
    let ((reservation, want), owner) = (reservation(input)?, state_owner(input)?);
    let creation = match input.bool()?.then(|| input.u32()).transpose()? {
        None => None,
        Some(0) => Some((CreateMode::Unchecked, Settings::decode(input)?)),
        Some(1) => Some((CreateMode::Guarded, Settings::decode(input)?)),
        Some(2) => {
            let nothing = Settings {
                mask: Bitmap::default(),
                values: SetAttributes::default(),
            };
            Some((CreateMode::Exclusive(input.fixed()?), nothing))
        }
        Some(3) => Some((
            CreateMode::Exclusive(input.fixed()?),
            Settings::decode(input)?,
        )),
        Some(_) => return Err(Status::BADXDR),
    };
    let claim = match (input.u32()?, creation) {
        (0, None) => Claim::Name(name(input)?),
        (0, Some((mode, settings))) => Claim::Create(name(input)?, mode, settings),
        (1, None) => input.u32().map(|_delegation| Claim::Previous)?,
        (4, None) => Claim::Handle,
        (1 | 4, Some(_)) => return Err(Status::INVAL),
        // The other claims are of delegations.
        (2 | 5, _) => return Err(Status::BAD_STATEID),
        (3 | 6, _) => return Err(Status::NOTSUPP),
        _ => return Err(Status::BADXDR),
    };
    Ok(Open {
        reservation,
        want,
        owner,
        claim,
    })
}

/// `nfs_lock_type4`: whether it is a write lock. Clients poll for a blocking lock.
fn lock_type(input: &mut Decoder) -> Outcome<bool> {
    match input.u32()? {
        1 | 3 => Ok(false),
        2 | 4 => Ok(true),
        _ => Err(Status::BADXDR),
    }
}

fn lock(input: &mut Decoder) -> Outcome<Operation> {
    let (is_write, is_reclaim) = (lock_type(input)?, input.bool()?);
    let range = ByteLock::new(input.u64()?, input.u64()?, is_write)?;
    let (id, locker) = if input.bool()? {
        let (_open_seqid, id, _lock_seqid) = (input.u32()?, Stateid::decode(input)?, input.u32()?);
        (id, Locker::New(state_owner(input)?))
    } else {
        let (id, _lock_seqid) = (Stateid::decode(input)?, input.u32()?);
        (id, Locker::Existing)
    };
    Ok(Operation::Lock(
        id,
        Lock {
            range,
            is_reclaim,
            locker,
        },
    ))
}

fn exchange_id(input: &mut Decoder) -> Outcome<ExchangeId> {
    let (verifier, owner, flags) = (input.fixed()?, input.opaque(OWNER_BYTES_MAX)?, input.u32()?);
    // State protection needs RPCSEC_GSS.
    match input.u32()? {
        0 => {}
        1 => return Err(Status::INVAL),
        2 => return Err(Status::ENCR_ALG_UNSUPP),
        _ => return Err(Status::BADXDR),
    }
    input.array(1, |implementation| {
        let _domain = implementation.opaque(RECORD_BYTES_MAX)?;
        let _name = implementation.opaque(RECORD_BYTES_MAX)?;
        implementation.fixed::<12>()
    })?;
    if flags & !EXCHANGE_FLAGS != 0 {
        return Err(Status::INVAL);
    }
    Ok(ExchangeId {
        verifier,
        owner: ClientOwner(RequestId::of(&[&owner]).0),
        is_update: flags & EXCHANGE_UPDATE != 0,
    })
}

/// The program and the credentials of callbacks, which are never made.
fn skip_callback(input: &mut Decoder) -> Result<(), XdrError> {
    let _program = input.u32()?;
    let credentials = input.array(CHOICES_MAX, |input| match input.u32()? {
        AUTH_NONE => Ok(()),
        AUTH_SYS => User::decode(input).map(drop),
        RPCSEC_GSS => {
            let (_service, _server_handle) = (input.u32()?, input.opaque(OWNER_BYTES_MAX)?);
            input.opaque(OWNER_BYTES_MAX).map(drop)
        }
        _ => Err(XdrError::Undefined),
    });
    credentials.map(drop)
}
