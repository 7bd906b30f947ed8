//! The header `Range` (RFC 9110 14).

use std::ops::Range;

use hedgerow_protocol::ObjectRange;

use crate::text;

/// Ranges of one request, as in Swift. With more, the header is ignored.
const RANGES_MAX: usize = 50;

/// The ranges of a header; none if it is to be ignored.
pub(super) fn parse(header: &str) -> Vec<ObjectRange> {
    let header = header.replace([' ', '\t'], "").to_ascii_lowercase();
    let ranges = header.strip_prefix("bytes=").and_then(|list| {
        let ranges: Option<Vec<_>> = list.split(',').map(parse_one).collect();
        ranges.filter(|ranges| ranges.len() <= RANGES_MAX)
    });
    ranges.unwrap_or_default()
}

/// `FIRST-LAST`, `FIRST-` or `-COUNT`.
pub(super) fn parse_one(range: &str) -> Option<ObjectRange> {
    match range.split_once('-')? {
        ("", count) => Some(ObjectRange::Suffix(text::number(count)?)),
        (first, "") => Some(ObjectRange::Between(text::number(first)?, u64::MAX)),
        (first, last) => {
            let (first, last) = (text::number(first)?, text::number(last)?);
            (first <= last).then(|| ObjectRange::Between(first, last.saturating_add(1)))
        }
    }
}

/// The bytes that an object of `size` has of `range`, if any.
pub(super) fn resolve(range: ObjectRange, size: u64) -> Option<Range<u64>> {
    let range = match range {
        ObjectRange::Between(start, end) => start..end.min(size),
        ObjectRange::Suffix(count) => size.saturating_sub(count)..size,
        ObjectRange::All | ObjectRange::Part(_) => 0..size,
    };
    (!range.is_empty()).then_some(range)
}

/// The value of `Content-Range`.
pub(super) fn describe(range: &Range<u64>, size: u64) -> String {
    format!("bytes {}-{}/{size}", range.start, range.end - 1)
}
