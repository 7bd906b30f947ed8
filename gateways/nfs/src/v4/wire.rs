//! The numbers and small types of NFSv4, under the names of RFC 8881, RFC 7862 and RFC 8276.

use hedgerow_env::VirtualDiskId;
use hedgerow_namespace::files::{FileError, FileKind, RequestId};

use crate::xdr::{Decoder, Encoder, XdrError};

/// Defines a number with named values.
macro_rules! numbers {
    ($(#[$doc:meta])* $type:ident: $($name:ident = $value:literal,)*) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(super) struct $type(pub(super) u32);

        impl $type {
            $(pub(super) const $name: Self = Self($value);)*

            /// The named values, ascending.
            pub(super) const ALL: &[(Self, &str)] = &[$((Self::$name, stringify!($name))),*];

            pub(super) fn name(self) -> &'static str {
                let named = Self::ALL.iter().find(|(value, _)| *value == self);
                named.map_or("OTHER", |(_, name)| name)
            }
        }

        impl std::fmt::Debug for $type {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(formatter, "{} ({})", self.name(), self.0)
            }
        }
    };
}

numbers! {
    /// `nfsstat4`.
    Status:
    OK = 0,
    PERM = 1,
    NOENT = 2,
    IO = 5,
    NXIO = 6,
    ACCESS = 13,
    EXIST = 17,
    XDEV = 18,
    NOTDIR = 20,
    ISDIR = 21,
    INVAL = 22,
    FBIG = 27,
    NOSPC = 28,
    ROFS = 30,
    MLINK = 31,
    NAMETOOLONG = 63,
    NOTEMPTY = 66,
    STALE = 70,
    BADHANDLE = 10_001,
    BAD_COOKIE = 10_003,
    NOTSUPP = 10_004,
    TOOSMALL = 10_005,
    BADTYPE = 10_007,
    DELAY = 10_008,
    SAME = 10_009,
    DENIED = 10_010,
    LOCKED = 10_012,
    GRACE = 10_013,
    SHARE_DENIED = 10_015,
    CLID_INUSE = 10_017,
    NOFILEHANDLE = 10_020,
    MINOR_VERS_MISMATCH = 10_021,
    STALE_CLIENTID = 10_022,
    OLD_STATEID = 10_024,
    BAD_STATEID = 10_025,
    NOT_SAME = 10_027,
    SYMLINK = 10_029,
    ATTRNOTSUPP = 10_032,
    NO_GRACE = 10_033,
    RECLAIM_BAD = 10_034,
    RECLAIM_CONFLICT = 10_035,
    BADXDR = 10_036,
    LOCKS_HELD = 10_037,
    OPENMODE = 10_038,
    BADOWNER = 10_039,
    BADCHAR = 10_040,
    BADNAME = 10_041,
    OP_ILLEGAL = 10_044,
    BADSESSION = 10_052,
    BADSLOT = 10_053,
    COMPLETE_ALREADY = 10_054,
    SEQ_MISORDERED = 10_063,
    SEQUENCE_POS = 10_064,
    REQ_TOO_BIG = 10_065,
    REP_TOO_BIG = 10_066,
    REP_TOO_BIG_TO_CACHE = 10_067,
    RETRY_UNCACHED_REP = 10_068,
    TOO_MANY_OPS = 10_070,
    OP_NOT_IN_SESSION = 10_071,
    CLIENTID_BUSY = 10_074,
    SEQ_FALSE_RETRY = 10_076,
    ENCR_ALG_UNSUPP = 10_079,
    NOT_ONLY_OP = 10_081,
    WRONG_TYPE = 10_083,
    UNION_NOTSUPP = 10_090,
    NOXATTR = 10_095,
    XATTR2BIG = 10_096,
}

numbers! {
    /// `nfs_opnum4`. Only the operations that are served have a name.
    Opcode:
    ACCESS = 3,
    CLOSE = 4,
    COMMIT = 5,
    CREATE = 6,
    GETATTR = 9,
    GETFH = 10,
    LINK = 11,
    LOCK = 12,
    LOCKT = 13,
    LOCKU = 14,
    LOOKUP = 15,
    LOOKUPP = 16,
    NVERIFY = 17,
    OPEN = 18,
    OPEN_DOWNGRADE = 21,
    PUTFH = 22,
    PUTPUBFH = 23,
    PUTROOTFH = 24,
    READ = 25,
    READDIR = 26,
    READLINK = 27,
    REMOVE = 28,
    RENAME = 29,
    RESTOREFH = 31,
    SAVEFH = 32,
    SECINFO = 33,
    SETATTR = 34,
    VERIFY = 37,
    WRITE = 38,
    BACKCHANNEL_CTL = 40,
    BIND_CONN_TO_SESSION = 41,
    EXCHANGE_ID = 42,
    CREATE_SESSION = 43,
    DESTROY_SESSION = 44,
    FREE_STATEID = 45,
    SECINFO_NO_NAME = 52,
    SEQUENCE = 53,
    SET_SSV = 54,
    TEST_STATEID = 55,
    DESTROY_CLIENTID = 57,
    RECLAIM_COMPLETE = 58,
    ALLOCATE = 59,
    DEALLOCATE = 62,
    SEEK = 69,
    GETXATTR = 72,
    SETXATTR = 73,
    LISTXATTRS = 74,
    REMOVEXATTR = 75,
    ILLEGAL = 10_044,
}

/// The result of an operation.
pub(super) type Outcome<T = ()> = Result<T, Status>;

/// `NFS4_OPAQUE_LIMIT`: the longest name of an owner.
pub(super) const OWNER_BYTES_MAX: usize = 1024;

/// The bits of `share_access` and `share_deny`.
pub(super) const SHARE_READ: u32 = 1;
pub(super) const SHARE_WRITE: u32 = 2;
pub(super) const SHARE_BOTH: u32 = SHARE_READ | SHARE_WRITE;

impl Status {
    /// The error of a read, write or lock of a file that is not regular (RFC 8881 18.22.3).
    pub(super) fn not_regular(kind: FileKind) -> Self {
        match kind {
            FileKind::Directory => Self::ISDIR,
            FileKind::Symlink => Self::SYMLINK,
            _ => Self::WRONG_TYPE,
        }
    }
}

impl From<XdrError> for Status {
    fn from(_: XdrError) -> Self {
        Self::BADXDR
    }
}

impl From<FileError> for Status {
    fn from(error: FileError) -> Self {
        match error {
            FileError::NotPermitted => Self::PERM,
            FileError::AccessDenied => Self::ACCESS,
            FileError::NotFound => Self::NOENT,
            FileError::Exists => Self::EXIST,
            FileError::CrossDevice => Self::XDEV,
            FileError::NotDirectory => Self::NOTDIR,
            FileError::IsDirectory => Self::ISDIR,
            FileError::WrongKind(kind) => Self::not_regular(kind),
            FileError::Invalid(_) | FileError::GuardMismatch => Self::INVAL,
            FileError::BadName => Self::BADNAME,
            FileError::NameTooLong => Self::NAMETOOLONG,
            FileError::NotEmpty => Self::NOTEMPTY,
            FileError::TooLarge => Self::FBIG,
            FileError::TooManyLinks => Self::MLINK,
            FileError::NoSpace => Self::NOSPC,
            FileError::ReadOnly => Self::ROFS,
            FileError::Stale => Self::STALE,
            // The client sends the request again; `retries.rs` covers what is not idempotent.
            FileError::Unavailable(_) | FileError::Unknown => Self::DELAY,
            FileError::Damaged(_) => Self::IO,
        }
    }
}

/// `clientid4`. It is random, so no other node or process knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClientId(pub(super) u64);

/// `sessionid4`. It is random too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SessionId(pub(super) [u8; 16]);

/// A hash of `co_ownerid`, which names a client across its restarts and the server's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClientOwner(pub(super) [u8; 16]);

/// `stateid4`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stateid {
    /// Rises with every change of the state. In a request, 0 means the latest.
    pub(super) seqid: u32,
    /// The attachment of a share that issued it.
    pub(super) issuer: u32,
    /// Unique for the issuer, and never 0.
    pub(super) serial: u64,
}

impl Stateid {
    /// The special stateids of RFC 8881 8.2.3.
    pub(super) const ANONYMOUS: Self = Self::new(0, 0, 0);
    pub(super) const READ_BYPASS: Self = Self::new(u32::MAX, u32::MAX, u64::MAX);
    pub(super) const CURRENT: Self = Self::new(1, 0, 0);
    pub(super) const INVALID: Self = Self::new(u32::MAX, 0, 0);

    pub(super) const fn new(seqid: u32, issuer: u32, serial: u64) -> Self {
        Self {
            seqid,
            issuer,
            serial,
        }
    }

    /// The issuer of the stateids of one attachment. Every node can tell it.
    pub(super) fn issuer_of(share: VirtualDiskId, attachment: u64) -> u32 {
        let hash = RequestId::of(&[&share.0.to_be_bytes(), &attachment.to_be_bytes()]);
        u32::from_be_bytes(hash.0.as_chunks().0[0])
    }

    pub(super) fn decode(input: &mut Decoder) -> Result<Self, XdrError> {
        Ok(Self::new(input.u32()?, input.u32()?, input.u64()?))
    }

    pub(super) fn encode(self, output: &mut Encoder) {
        output.u32(self.seqid).u32(self.issuer).u64(self.serial);
    }
}

/// `bitmap4`: a set of attributes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Bitmap(pub(super) u128);

impl Bitmap {
    /// Three words hold every attribute that is defined.
    const WORDS_MAX: usize = 16;

    pub(super) const fn of(attributes: &[u32]) -> Self {
        match attributes {
            [] => Self(0),
            [first, rest @ ..] => Self(1 << *first | Self::of(rest).0),
        }
    }

    pub(super) fn has(self, attribute: u32) -> bool {
        self.0 >> attribute & 1 == 1
    }

    pub(super) fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub(super) fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub(super) fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The attributes, ascending.
    pub(super) fn iter(self) -> impl Iterator<Item = u32> {
        (0..u128::BITS - self.0.leading_zeros()).filter(move |attribute| self.has(*attribute))
    }

    /// Attributes above 127 become 127, which is not supported either.
    pub(super) fn decode(input: &mut Decoder) -> Result<Self, XdrError> {
        let mut bits = 0;
        for index in 0..input.count(Self::WORDS_MAX)? {
            bits |= match (index, u128::from(input.u32()?)) {
                (..4, word) => word << (32 * index),
                (_, word) => u128::from(word != 0) << 127,
            };
        }
        Ok(Self(bits))
    }

    pub(super) fn encode(self, output: &mut Encoder) -> &mut Encoder {
        let words = (u128::BITS - self.0.leading_zeros()).div_ceil(32);
        output.u32(words);
        for word in self
            .0
            .to_le_bytes()
            .as_chunks()
            .0
            .iter()
            .take(words as usize)
        {
            output.u32(u32::from_le_bytes(*word));
        }
        output
    }
}

/// `channel_attrs4`, without header padding and RDMA.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Channel {
    pub(super) request_bytes: usize,
    pub(super) reply_bytes: usize,
    pub(super) cached_bytes: usize,
    pub(super) operations: usize,
    pub(super) slots: usize,
}

impl Channel {
    pub(super) fn decode(input: &mut Decoder) -> Result<Self, XdrError> {
        let _header_padding = input.u32()?;
        let channel = Self {
            request_bytes: input.u32()? as usize,
            reply_bytes: input.u32()? as usize,
            cached_bytes: input.u32()? as usize,
            operations: input.u32()? as usize,
            slots: input.u32()? as usize,
        };
        input.array(1, Decoder::u32)?;
        Ok(channel)
    }

    pub(super) fn encode(self, output: &mut Encoder) {
        output
            .u32(0)
            .count(self.request_bytes)
            .count(self.reply_bytes);
        output.count(self.cached_bytes).count(self.operations);
        output.count(self.slots).count(0);
    }
}
