//! From a file's bytes to its text: gzip, byte order marks, UTF-16 and line endings.
//!
//! Invariants: every line of the result ends in `\n` and has the number that an editor shows; a
//! gzip stream that is cut off or damaged is refused, never read in part.

use std::borrow::Cow;

use miniz_oxide::inflate::stream::{InflateState, inflate};
use miniz_oxide::{DataFormat, MZFlush, MZStatus};

use super::HistoryError;

/// A history takes about ten times its text in memory.
const INFLATED_BYTES_MAX: usize = 2 << 30;
/// ID1, ID2, and deflate as the method (RFC 1952 2.3.1).
const GZIP_MAGIC: [u8; 3] = [0x1f, 0x8b, 8];
const HAS_HEADER_CRC: u8 = 2;
const HAS_EXTRA: u8 = 4;
const HAS_NAME: u8 = 8;
const HAS_COMMENT: u8 = 16;

/// The contents of all gzip members in `bytes`, or `bytes` if they are not gzip.
pub(super) fn decompressed(bytes: &[u8]) -> Result<Cow<'_, [u8]>, HistoryError> {
    if !bytes.starts_with(&GZIP_MAGIC) {
        return Ok(Cow::Borrowed(bytes));
    }
    let (mut rest, mut contents) = (bytes, Vec::new());
    // Tapes and block devices pad with zeros.
    while rest.iter().any(|byte| *byte != 0) {
        rest = member(rest, &mut contents).map_err(|found| HistoryError {
            unit: "gzip stream, byte",
            line: (bytes.len() - rest.len()) as u64,
            expected: "an intact member of at most 2 GiB".to_owned(),
            found: found.to_owned(),
        })?;
    }
    Ok(Cow::Owned(contents))
}

/// Appends the first member's contents; returns what follows it.
fn member<'a>(bytes: &'a [u8], contents: &mut Vec<u8>) -> Result<&'a [u8], &'static str> {
    const TRUNCATED: &str = "one that is truncated or damaged";
    let mut rest = after_header(bytes).ok_or("no whole gzip header")?;
    let (start, mut buffer) = (contents.len(), vec![0; 64 << 10]);
    let mut state = InflateState::new_boxed(DataFormat::Raw);
    loop {
        let step = inflate(&mut state, rest, &mut buffer, MZFlush::None);
        rest = &rest[step.bytes_consumed..];
        contents.extend_from_slice(&buffer[..step.bytes_written]);
        match step.status {
            _ if contents.len() > INFLATED_BYTES_MAX => return Err("a larger one"),
            Ok(MZStatus::StreamEnd) => break,
            Ok(_) if step.bytes_consumed + step.bytes_written > 0 => {}
            _ => return Err(TRUNCATED),
        }
    }
    let (trailer, rest) = rest.split_first_chunk::<8>().ok_or(TRUNCATED)?;
    let is_intact = trailer[..4] == crc32fast::hash(&contents[start..]).to_le_bytes();
    is_intact.then_some(rest).ok_or("a wrong checksum")
}

fn after_header(bytes: &[u8]) -> Option<&[u8]> {
    let (&[flags, ..], mut rest) = bytes.strip_prefix(&GZIP_MAGIC)?.split_first_chunk::<7>()?;
    if flags & HAS_EXTRA != 0 {
        let (length, extra) = rest.split_first_chunk::<2>()?;
        rest = extra.get(usize::from(u16::from_le_bytes(*length))..)?;
    }
    for field in [HAS_NAME, HAS_COMMENT] {
        if flags & field != 0 {
            rest = &rest[rest.iter().position(|byte| *byte == 0)? + 1..];
        }
    }
    rest.get(if flags & HAS_HEADER_CRC == 0 { 0 } else { 2 }..)
}

/// The text of `bytes`: UTF-8, or UTF-16 with a byte order mark, as PowerShell redirects output.
pub(super) fn text(bytes: &[u8]) -> Result<Cow<'_, str>, HistoryError> {
    hedgerow_env::text::decode(bytes).map_err(|malformed| {
        let expected = "UTF-8 or UTF-16 text, or our binary form";
        HistoryError::at(malformed.line, expected, "other bytes")
    })
}
