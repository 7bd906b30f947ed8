//! Text as Swift writes it: percent-encoding, markup, digests, numbers and times.

use std::fmt::Write as _;
use std::time::{Duration, UNIX_EPOCH};

use hedgerow_env::WallTime;
use md5::{Digest as _, Md5};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use quick_xml::escape::partial_escape;

/// The last second that Swift's timestamps can name; also within what HTTP dates can.
pub(crate) const SECONDS_MAX: u64 = 9_999_999_999;

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Percent-encodes a path.
pub(crate) fn encode(path: &str) -> String {
    utf8_percent_encode(path, ENCODED).to_string()
}

/// Percent-decodes a path; `None` unless it is UTF-8 without NUL.
pub(crate) fn decode(path: &str) -> Option<String> {
    let path = percent_decode_str(path).decode_utf8().ok()?;
    (!path.contains('\0')).then(|| path.into_owned())
}

/// Escapes the content or an attribute of an XML or HTML element.
pub(crate) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in partial_escape(text).chars() {
        match character {
            '"' => escaped.push_str("&quot;"),
            // Parsers would normalize white space.
            '\0'..='\x1f' => drop(write!(escaped, "&#{};", u32::from(character))),
            _ => escaped.push(character),
        }
    }
    escaped
}

pub(crate) fn md5_hex(bytes: &[u8]) -> String {
    hex::encode(Md5::digest(bytes))
}

/// An entity tag without its quotes.
pub(crate) fn unquote(tag: &str) -> &str {
    let inner = tag.strip_prefix('"').and_then(|tag| tag.strip_suffix('"'));
    inner.unwrap_or(tag)
}

/// Decimal digits and nothing else. A number beyond `u64` saturates.
pub(crate) fn number(digits: &str) -> Option<u64> {
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| digits.parse().unwrap_or(u64::MAX))
}

/// Swift's spellings of true.
pub(crate) fn is_true(value: &str) -> bool {
    let spellings = ["true", "1", "yes", "on", "t", "y"];
    spellings.iter().any(|yes| value.eq_ignore_ascii_case(yes))
}

/// The second that `Last-Modified` names: Swift rounds up.
pub(crate) fn modified_second(time: WallTime) -> u64 {
    time.0.div_ceil(1000)
}

pub(crate) fn http_date(second: u64) -> String {
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(second.min(SECONDS_MAX)))
}

pub(crate) fn parse_http_date(date: &str) -> Option<u64> {
    let time = httpdate::parse_http_date(date).ok()?;
    Some(time.duration_since(UNIX_EPOCH).ok()?.as_secs())
}

/// Seconds since the epoch of an RFC 3339 time.
pub(crate) fn parse_rfc3339(time: &str) -> Option<u64> {
    let time = chrono::DateTime::parse_from_rfc3339(time).ok()?;
    u64::try_from(time.timestamp()).ok()
}

/// As in `X-Timestamp`: `1795356185.12300`.
pub(crate) fn timestamp(time: WallTime) -> String {
    format!("{:010}.{:03}00", time.0 / 1000, time.0 % 1000)
}

/// As in listings: `2026-11-22T14:03:05.123000`.
pub(crate) fn listed_time(time: WallTime) -> String {
    time.to_string().replace('Z', "000")
}
