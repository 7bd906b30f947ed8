//! The keys of a bucket's rows.
//!
//! Invariants: rows sort as their objects' keys do, whatever those contain; a delimiter matches only
//! within the object's key, never in the stamp behind it.

use bytes::Bytes;
use hedgerow_env::{ContainerIndex, WallTime};
use hedgerow_protocol::{Stamp, digest};

/// The first byte of a row's key. [`hedgerow_protocol::RESTORED_ROW`] takes one more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Table {
    Used = b'a',
    Config = b'b',
    Current = b'c',
    Deleted = b'd',
    RevocationsSeen = b'e',
    AddressFloor = hedgerow_protocol::ADDRESS_FLOOR_KEY[0],
    Garbage = b'g',
    Lock = b'l',
    Manifest = b'm',
    Cursors = b'n',
    Part = b'p',
    Event = b'q',
    Arena = b'r',
    Revocations = b'k',
    RuleScan = b's',
    Totals = b't',
    Upload = b'u',
    Version = b'v',
    Expires = b'x',
}

/// What keeps a version: the second byte of a `Lock` row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum LockKind {
    LegalHold = 0,
    Compliance = 1,
    Governance = 2,
}

/// The partition that also has the rows of the bucket as a whole.
pub(crate) const FIRST_PARTITION: ContainerIndex = ContainerIndex(0);
/// Ends an object's key within a row's key.
pub(crate) const TERMINATOR: u8 = 0;
/// Digit 0 of a stamp behind a key. The digits are shifted continuation bytes of UTF-8, with which
/// no delimiter begins.
const DIGIT_ZERO: u8 = 0x90;

impl Table {
    /// The prefix of its rows, which is also the key of a table with one row.
    pub(crate) fn prefix(self) -> Bytes {
        self.row(&[])
    }

    fn row(self, fields: &[&[u8]]) -> Bytes {
        let mut row = vec![self as u8];
        fields.iter().for_each(|field| row.extend(*field));
        row.into()
    }

    /// The prefix of its rows whose objects' keys begin with `text`.
    pub(crate) fn named(self, text: &str) -> Bytes {
        self.row(&[&shifted(text)])
    }

    /// The prefix of its rows for exactly this key.
    pub(crate) fn of_key(self, key: &str) -> Bytes {
        self.row(&[&shifted(key), &[TERMINATOR]])
    }

    /// Its row for an address.
    pub(crate) fn at(self, address: u64) -> Bytes {
        self.row(&[&address.to_be_bytes()])
    }

    pub(crate) fn holds(self, row: &[u8]) -> bool {
        row.first() == Some(&(self as u8))
    }
}

pub(crate) fn partition_of(key: &str, partitions: u16) -> ContainerIndex {
    let index = digest(key.as_bytes()).0 % u128::from(partitions);
    ContainerIndex(u32::try_from(index).expect("below a 16-bit number"))
}

/// Each byte plus one, which frees 0 for [`TERMINATOR`]. UTF-8 has no byte above 0xf4.
pub(crate) fn shifted(text: &str) -> Vec<u8> {
    text.bytes().map(|byte| byte + 1).collect()
}

/// The object's key in a row of `Current`, `Deleted`, `Version` or `Upload`.
pub(crate) fn object_key(row: &[u8]) -> Option<String> {
    let text = row.iter().skip(1).take_while(|byte| **byte != TERMINATOR);
    String::from_utf8(text.map(|byte| byte - 1).collect()).ok()
}

/// The number behind the table's byte: an address, or the time of an `Expires` row.
pub(crate) fn number(row: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(*row.get(1..)?.first_chunk()?))
}

/// `row` with one more byte.
pub(crate) fn followed_by(row: &[u8], byte: u8) -> Bytes {
    [row, &[byte]].concat().into()
}

fn stamp_bytes(stamp: Stamp) -> [u8; 16] {
    (u128::from(stamp.0) << 64 | u128::from(stamp.1)).to_be_bytes()
}

fn stamped(table: Table, key: &str, stamp: Stamp) -> Bytes {
    let digits = stamp_bytes(stamp).map(|byte| [byte >> 4, byte & 15].map(|n| DIGIT_ZERO + n));
    table.row(&[&shifted(key), &[TERMINATOR], digits.as_flattened()])
}

/// Newest first.
pub(crate) fn version(key: &str, stamp: Stamp) -> Bytes {
    stamped(Table::Version, key, Stamp(!stamp.0, !stamp.1))
}

/// Oldest first.
pub(crate) fn upload(key: &str, id: Stamp) -> Bytes {
    stamped(Table::Upload, key, id)
}

pub(crate) fn parts_of(upload: Stamp) -> Bytes {
    Table::Part.row(&[&stamp_bytes(upload)])
}

pub(crate) fn part(upload: Stamp, number: u32) -> Bytes {
    Table::Part.row(&[&stamp_bytes(upload), &number.to_be_bytes()])
}

pub(crate) fn manifest(upload: Stamp) -> Bytes {
    Table::Manifest.row(&[&stamp_bytes(upload)])
}

pub(crate) fn expires(due: WallTime, version: Stamp) -> Bytes {
    Table::Expires.row(&[&due.0.to_be_bytes(), &stamp_bytes(version)])
}

pub(crate) fn locks_of(kind: LockKind) -> Bytes {
    Table::Lock.row(&[&[kind as u8]])
}

/// The lock that ends last comes first.
pub(crate) fn lock(kind: LockKind, until: WallTime, version: Stamp) -> Bytes {
    let remaining = (!until.0).to_be_bytes();
    Table::Lock.row(&[&[kind as u8], &remaining, &stamp_bytes(version)])
}

/// When the lock of a `Lock` row ends.
pub(crate) fn lock_end(row: &[u8]) -> Option<WallTime> {
    Some(WallTime(!number(row.get(1..)?)?))
}

pub(crate) fn garbage_at(address: u64) -> Bytes {
    Table::Garbage.row(&[&[0], &address.to_be_bytes()])
}

pub(crate) fn unused_parts(upload: Stamp) -> Bytes {
    Table::Garbage.row(&[&[1], &stamp_bytes(upload)])
}

pub(crate) fn all_parts(upload: Stamp) -> Bytes {
    Table::Garbage.row(&[&[2], &stamp_bytes(upload)])
}

/// The prefix of a destination's events. Its name has no NUL.
pub(crate) fn events_of(destination: &str) -> Bytes {
    Table::Event.row(&[destination.as_bytes(), &[TERMINATOR]])
}

/// Oldest first.
pub(crate) fn event(destination: &str, stamp: Stamp) -> Bytes {
    Table::Event.row(&[destination.as_bytes(), &[TERMINATOR], &stamp_bytes(stamp)])
}

/// The inverse of [`event`].
pub(crate) fn parse_event(row: &[u8]) -> Option<(&str, Stamp)> {
    let (rest, count) = row.get(1..)?.split_last_chunk()?;
    let (rest, term) = rest.split_last_chunk()?;
    let destination = std::str::from_utf8(rest.strip_suffix(&[TERMINATOR])?).ok()?;
    let stamp = Stamp(u64::from_be_bytes(*term), u64::from_be_bytes(*count));
    Some((destination, stamp))
}
