//! File attributes as `fattr4` (RFC 8881 5).
//!
//! Owners and groups are decimal numbers, as clients send them with AUTH_SYS (RFC 8881 5.9).
//! Does not: offer ACLs or named attributes.

use hedgerow_namespace::files::{
    Attributes, FILE_BYTES_MAX, FileHandle, FileKind, IO_BYTES_MAX, LINKS_MAX, NAME_BYTES_MAX,
    SetAttributes, SetTime, Statistics, Timestamp,
};

use super::lease::LEASE_SECONDS;
use super::pseudo_root;
use super::wire::{Bitmap, OWNER_BYTES_MAX, Outcome, Status};
use crate::rpc::RECORD_BYTES_MAX;
use crate::xdr::{Decoder, Encoder};

/// Defines the supported attributes.
macro_rules! supported {
    ($($name:ident = $number:literal,)*) => {
        $(pub(super) const $name: u32 = $number;)*
        pub(super) const SUPPORTED: Bitmap = Bitmap::of(&[$($name),*]);
    };
}

supported! {
    SUPPORTED_ATTRS = 0, TYPE = 1, FH_EXPIRE_TYPE = 2, CHANGE = 3, SIZE = 4, LINK_SUPPORT = 5,
    SYMLINK_SUPPORT = 6, NAMED_ATTR = 7, FSID = 8, UNIQUE_HANDLES = 9, LEASE_TIME = 10,
    RDATTR_ERROR = 11, ACLSUPPORT = 13, CANSETTIME = 15, CASE_INSENSITIVE = 16,
    CASE_PRESERVING = 17, CHOWN_RESTRICTED = 18, FILEHANDLE = 19, FILEID = 20, FILES_AVAIL = 21,
    FILES_FREE = 22, FILES_TOTAL = 23, HOMOGENEOUS = 26, MAXFILESIZE = 27, MAXLINK = 28,
    MAXNAME = 29, MAXREAD = 30, MAXWRITE = 31, MODE = 33, NO_TRUNC = 34, NUMLINKS = 35, OWNER = 36,
    OWNER_GROUP = 37, RAWDEV = 41, SPACE_AVAIL = 42, SPACE_FREE = 43, SPACE_TOTAL = 44,
    SPACE_USED = 45, TIME_ACCESS = 47, TIME_ACCESS_SET = 48, TIME_CREATE = 50, TIME_DELTA = 51,
    TIME_METADATA = 52, TIME_MODIFY = 53, TIME_MODIFY_SET = 54, MOUNTED_ON_FILEID = 55,
    SUPPATTR_EXCLCREAT = 75, XATTR_SUPPORT = 82,
}

/// Those of [`SUPPORTED`] that a minor version has.
fn supported_in(minor_version: u32) -> Bitmap {
    match minor_version {
        1 => SUPPORTED.without(Bitmap::of(&[XATTR_SUPPORT])),
        _ => SUPPORTED,
    }
}

/// The encoded size of all attributes together is below this.
pub(super) const ATTRIBUTES_BYTES_MAX: usize = 512;
/// Those that need [`Statistics`].
pub(super) const OF_SHARE: Bitmap = Bitmap::of(&[
    FILES_AVAIL,
    FILES_FREE,
    FILES_TOTAL,
    SPACE_AVAIL,
    SPACE_FREE,
    SPACE_TOTAL,
]);
/// Those that a directory entry tells without its file being read.
pub(super) const OF_ENTRY: Bitmap =
    Bitmap::of(&[TYPE, FSID, RDATTR_ERROR, FILEID, MOUNTED_ON_FILEID]);
pub(super) const WRITE_ONLY: Bitmap = Bitmap::of(&[TIME_ACCESS_SET, TIME_MODIFY_SET]);
const WRITABLE: Bitmap = Bitmap(WRITE_ONLY.0 | Bitmap::of(&[SIZE, MODE, OWNER, OWNER_GROUP]).0);

/// The attributes that GETATTR or READDIR asks for, without those that are not supported.
pub(super) fn decode_readable(input: &mut Decoder) -> Outcome<Bitmap> {
    let mask = Bitmap::decode(input)?;
    match mask.and(WRITE_ONLY).is_empty() {
        true => Ok(mask.and(SUPPORTED)),
        false => Err(Status::INVAL),
    }
}

/// The attributes that VERIFY or NVERIFY compares.
pub(super) fn decode_comparable(input: &mut Decoder) -> Outcome<Bitmap> {
    match Bitmap::decode(input)? {
        mask if !mask.without(SUPPORTED).is_empty() => Err(Status::ATTRNOTSUPP),
        mask if mask.has(RDATTR_ERROR) || !mask.and(WRITE_ONLY).is_empty() => Err(Status::INVAL),
        mask => Ok(mask),
    }
}

/// Attributes to set.
#[derive(Debug, Clone, Copy)]
pub(super) struct Settings {
    pub(super) mask: Bitmap,
    pub(super) values: SetAttributes,
}

impl Settings {
    pub(super) fn decode(input: &mut Decoder) -> Outcome<Self> {
        let mask = Bitmap::decode(input)?;
        let input = &mut Decoder::new(input.opaque(RECORD_BYTES_MAX)?);
        if !mask.without(SUPPORTED).is_empty() {
            return Err(Status::ATTRNOTSUPP);
        }
        let mut values = SetAttributes::default();
        for attribute in mask.iter() {
            match attribute {
                SIZE => values.size = Some(input.u64()?),
                MODE => values.mode = Some(input.u32()?),
                OWNER => values.uid = Some(decode_id(input)?),
                OWNER_GROUP => values.gid = Some(decode_id(input)?),
                TIME_ACCESS_SET => values.atime = Some(decode_time(input)?),
                TIME_MODIFY_SET => values.mtime = Some(decode_time(input)?),
                _ => return Err(Status::INVAL),
            }
        }
        match input.remaining() {
            0 => Ok(Self { mask, values }),
            _ => Err(Status::BADXDR),
        }
    }
}

fn decode_id(input: &mut Decoder) -> Outcome<u32> {
    let text = input.opaque(OWNER_BYTES_MAX)?;
    let digits = str::from_utf8(&text)
        .ok()
        .filter(|text| !text.starts_with('+'));
    (digits.and_then(|digits| digits.parse().ok())).ok_or(Status::BADOWNER)
}

fn decode_time(input: &mut Decoder) -> Outcome<SetTime> {
    if !input.bool()? {
        return Ok(SetTime::Now);
    }
    match (input.i64()?, input.u32()?) {
        (seconds, nanoseconds @ ..1_000_000_000) => Ok(SetTime::To(Timestamp {
            seconds,
            nanoseconds,
        })),
        _ => Err(Status::INVAL),
    }
}

/// All that is known of a file.
#[derive(Debug, Clone, Copy)]
pub(super) struct Described {
    pub(super) file: Attributes,
    /// Valid if an attribute of [`OF_SHARE`] is wanted.
    pub(super) statistics: Statistics,
    pub(super) is_pseudo_root: bool,
}

impl Described {
    /// A file of which only [`OF_ENTRY`] is known.
    pub(super) fn entry(handle: FileHandle, kind: FileKind) -> Self {
        let epoch = Timestamp::default();
        let file = Attributes {
            handle,
            kind,
            mode: 0,
            links: 0,
            uid: 0,
            gid: 0,
            size: 0,
            used_bytes: 0,
            device: (0, 0),
            atime: epoch,
            mtime: epoch,
            ctime: epoch,
            created: epoch,
            change: 0,
        };
        Self::new(file, Statistics::default())
    }

    pub(super) fn new(file: Attributes, statistics: Statistics) -> Self {
        Self {
            file,
            statistics,
            is_pseudo_root: false,
        }
    }

    /// Writes `fattr4`.
    pub(super) fn encode(&self, mask: Bitmap, minor_version: u32, output: &mut Encoder) {
        let mask = mask.and(supported_in(minor_version));
        mask.encode(output);
        let length = output.placeholder();
        self.encode_values(mask, minor_version, output);
        output.patch_length(length);
    }

    pub(super) fn encode_values(&self, mask: Bitmap, minor_version: u32, output: &mut Encoder) {
        for attribute in mask.iter() {
            self.encode_value(attribute, minor_version, output);
        }
    }

    fn encode_value(&self, attribute: u32, minor_version: u32, output: &mut Encoder) {
        let Self {
            file,
            statistics,
            is_pseudo_root,
        } = self;
        match attribute {
            SUPPORTED_ATTRS => supported_in(minor_version).encode(output),
            XATTR_SUPPORT => output.bool(!is_pseudo_root),
            SUPPATTR_EXCLCREAT => WRITABLE.encode(output),
            TYPE => output.u32(type_number(file.kind)),
            // Handles are persistent, no entry fails alone, and there are no ACLs.
            FH_EXPIRE_TYPE | RDATTR_ERROR | ACLSUPPORT => output.u32(0),
            CHANGE => output.u64(file.change),
            SIZE => output.u64(file.size),
            LINK_SUPPORT | SYMLINK_SUPPORT | UNIQUE_HANDLES | CANSETTIME | CASE_PRESERVING
            | CHOWN_RESTRICTED | HOMOGENEOUS | NO_TRUNC => output.bool(true),
            NAMED_ATTR | CASE_INSENSITIVE => output.bool(false),
            FSID => output.u64(file.handle.fsid()).u64((!is_pseudo_root).into()),
            LEASE_TIME => output.u32(LEASE_SECONDS),
            FILEHANDLE if *is_pseudo_root => output.opaque(pseudo_root::HANDLE),
            FILEHANDLE => output.opaque(&file.handle.to_bytes()),
            FILEID => output.u64(file.handle.inode),
            FILES_AVAIL | FILES_FREE => output.u64(statistics.free_files),
            FILES_TOTAL => output.u64(statistics.total_files),
            MAXFILESIZE => output.u64(FILE_BYTES_MAX),
            MAXLINK => output.u32(LINKS_MAX),
            MAXNAME => output.count(NAME_BYTES_MAX),
            MAXREAD | MAXWRITE => output.u64(IO_BYTES_MAX.into()),
            MODE => output.u32(file.mode),
            NUMLINKS => output.u32(file.links),
            OWNER => output.opaque(file.uid.to_string().as_bytes()),
            OWNER_GROUP => output.opaque(file.gid.to_string().as_bytes()),
            RAWDEV => output.u32(file.device.0).u32(file.device.1),
            SPACE_AVAIL | SPACE_FREE => output.u64(statistics.free_bytes),
            SPACE_TOTAL => output.u64(statistics.total_bytes),
            SPACE_USED => output.u64(file.used_bytes),
            TIME_ACCESS => encode_time(file.atime, output),
            TIME_CREATE => encode_time(file.created, output),
            TIME_DELTA => output.i64(0).u32(1),
            TIME_METADATA => encode_time(file.ctime, output),
            TIME_MODIFY => encode_time(file.mtime, output),
            MOUNTED_ON_FILEID if !is_pseudo_root && pseudo_root::is_child(file.handle) => {
                output.u64(pseudo_root::entry_number(file.handle.share))
            }
            MOUNTED_ON_FILEID => output.u64(file.handle.mounted_on()),
            _ => unreachable!("attribute {attribute} was checked to be readable"),
        };
    }
}

fn encode_time(time: Timestamp, output: &mut Encoder) -> &mut Encoder {
    output.i64(time.seconds).u32(time.nanoseconds)
}

/// `nfs_ftype4`.
fn type_number(kind: FileKind) -> u32 {
    match kind {
        FileKind::Regular => 1,
        FileKind::Directory => 2,
        FileKind::Block => 3,
        FileKind::Character => 4,
        FileKind::Symlink => 5,
        FileKind::Socket => 6,
        FileKind::Fifo => 7,
    }
}
