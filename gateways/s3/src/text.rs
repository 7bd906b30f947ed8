//! The small notations of S3: percent-encoding, dates, entity tags, version ids and wildcards.

use chrono::{DateTime, NaiveDateTime, Utc, Weekday};
use hedgerow_env::WallTime;
use hedgerow_protocol::VersionChoice;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use s3s::dto::{Timestamp, TimestampFormat};

use crate::error::Result;

pub(crate) const DAY_MS: u64 = 86_400_000;
/// The basic format of ISO 8601, in which Signature Version 4 has its time.
pub(crate) const BASIC_TIME: &str = "%Y%m%dT%H%M%SZ";

/// All but the unreserved characters of RFC 3986, and `/`.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'/');

pub(crate) fn percent_encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

pub(crate) fn percent_decode(text: &str) -> Result<String> {
    match percent_decode_str(text).decode_utf8() {
        Ok(decoded) => Ok(decoded.into_owned()),
        Err(_) => refuse!(InvalidURI, "{text:?} is not percent-encoded UTF-8"),
    }
}

/// The names and values of a query string.
pub(crate) fn query_pairs(query: &str) -> Result<Vec<(String, String)>> {
    let decode = |text: &str| percent_decode(&text.replace('+', " "));
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    pairs
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
        .map(|(name, value)| Ok((decode(name)?, decode(value)?)))
        .collect()
}

pub(crate) fn http_date(time: WallTime) -> String {
    let milliseconds = i64::try_from(time.0).ok();
    let time = milliseconds.and_then(DateTime::from_timestamp_millis);
    (time.unwrap_or_default())
        .format("%a, %d %b %Y %H:%M:%S GMT")
        .to_string()
}

/// Times before 1970 become its beginning.
fn wall(milliseconds: i64) -> WallTime {
    WallTime(u64::try_from(milliseconds).unwrap_or(0))
}

pub(crate) fn parse_http_date(text: &str) -> Option<WallTime> {
    Some(wall(http_time(text)?.timestamp_millis()))
}

/// The time in a signed request's `Date` or `x-amz-date`: an HTTP date, or one of ISO 8601.
pub(crate) fn parse_request_time(text: &str) -> Option<DateTime<Utc>> {
    let basic = || {
        Some(
            NaiveDateTime::parse_from_str(text, BASIC_TIME)
                .ok()?
                .and_utc(),
        )
    };
    let extended = || Some(DateTime::parse_from_rfc3339(text).ok()?.to_utc());
    http_time(text).or_else(basic).or_else(extended)
}

/// Reads the three forms of RFC 9110 5.6.7, the zones of RFC 2822, Go's `UTC` and Java's
/// `GMT+00:00`. As in S3, the weekday is not compared with the date.
fn http_time(text: &str) -> Option<DateTime<Utc>> {
    let date = match text.split_once([',', ' ']) {
        Some((weekday, rest)) if weekday.parse::<Weekday>().is_ok() => rest,
        _ => text,
    };
    let date = date.trim().replace("UTC", "GMT");
    let zoned = DateTime::parse_from_rfc2822(&date)
        .or_else(|_| DateTime::parse_from_str(&date, "%d %b %Y %H:%M:%S GMT%:z"));
    if let Ok(time) = zoned {
        return Some(time.to_utc());
    }
    ["%d-%b-%y %H:%M:%S GMT", "%b %e %H:%M:%S %Y"]
        .into_iter()
        .find_map(|format| NaiveDateTime::parse_from_str(&date, format).ok())
        .map(|time| time.and_utc())
}

pub(crate) fn parse_rfc3339(text: &str) -> Option<WallTime> {
    let time = DateTime::parse_from_rfc3339(text).ok()?;
    Some(wall(time.timestamp_millis()))
}

/// Goes by way of seconds, since s3s drops the offset from UTC in its other formats.
#[expect(clippy::cast_possible_truncation, reason = "years have four digits")]
pub(crate) fn wall_time(timestamp: &Timestamp) -> Result<WallTime> {
    let mut text = Vec::new();
    let written = timestamp.format(TimestampFormat::EpochSeconds, &mut text);
    let seconds = written.ok().and_then(|()| {
        let text = String::from_utf8_lossy(&text);
        text.parse::<f64>().ok()
    });
    let seconds = seconds.ok_or_else(|| error!(MalformedXML, "a date is out of range"))?;
    Ok(wall((seconds * 1000.0).round() as i64))
}

pub(crate) fn quoted(etag: &str) -> String {
    format!("\"{etag}\"")
}

/// The tags of an `If-Match` or the like, without quotes.
pub(crate) fn etags(list: &str) -> Vec<String> {
    list.split(',')
        .map(|tag| tag.trim().trim_matches('"').to_owned())
        .collect()
}

pub(crate) fn parse_version(id: Option<&str>) -> Result<VersionChoice> {
    id.map_or(Ok(VersionChoice::Current), |id| {
        VersionChoice::parse(id)
            .ok_or_else(|| error!(InvalidArgument, "{id:?} is not a version id"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_keeps_its_offset_and_milliseconds() {
        let text = "2030-01-01T02:00:00.123+02:00";
        let timestamp = Timestamp::parse(TimestampFormat::DateTime, text).unwrap();
        let time = wall_time(&timestamp).unwrap();
        assert_eq!(time.to_string(), "2030-01-01T00:00:00.123Z");
        assert_eq!(http_date(time), "Tue, 01 Jan 2030 00:00:00 GMT");
        assert_eq!(
            parse_http_date(&http_date(time)),
            Some(WallTime(time.0 - 123))
        );
    }

    #[test]
    fn a_date_is_read_in_every_form_that_clients_send() {
        let seconds = |text| parse_request_time(text).map(|time| time.timestamp());
        for text in [
            "Sun, 06 Nov 1994 08:49:37 GMT",
            "Sun, 06 Nov 1994 08:49:37 UTC",
            "Sun, 06 Nov 1994 08:49:37 +0000",
            "Sun, 6 Nov 1994 10:49:37 +0200",
            "Sun, 06 Nov 1994 08:49:37 GMT+00:00",
            "Mon, 06 Nov 1994 08:49:37 GMT",
            "06 Nov 1994 08:49:37 GMT",
            "Sunday, 06-Nov-94 08:49:37 GMT",
            "Sun Nov  6 08:49:37 1994",
        ] {
            assert_eq!(seconds(text), Some(784_111_777), "{text}");
            assert_eq!(parse_http_date(text), Some(WallTime(784_111_777_000)));
        }
        for text in ["19941106T084937Z", "1994-11-06T08:49:37.000Z"] {
            assert_eq!(seconds(text), Some(784_111_777), "{text}");
        }
        for text in ["", "Bad Date", "Sun,", "Sun, 31 Nov 1994 08:49:37 GMT"] {
            assert_eq!(seconds(text), None, "{text}");
        }
    }
}
