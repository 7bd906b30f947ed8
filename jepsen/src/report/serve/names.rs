//! Rules for the names in a request: paths, hosts and file types. Pure.
//!
//! Invariant: a path is given as decoded segments, none of which is empty, `.` or `..`, or holds a
//! separator or NUL, so joining them cannot leave a directory. Segments are split before they are
//! decoded, which axum's own `Path` extractor does not do for a wildcard.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Segments of a path; runs lie three deep.
const SEGMENTS_MAX: usize = 16;

/// All but the unreserved characters of RFC 3986 2.3.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Why a path is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BadPath {
    /// Its percent-encoding is invalid or does not decode to UTF-8.
    Malformed,
    /// It cannot name anything in the store.
    Outside,
}

/// The decoded segments of a path that begins with a slash and may end with one.
pub(super) fn segments(path: &str) -> Result<Vec<String>, BadPath> {
    let path = path.strip_prefix('/').ok_or(BadPath::Malformed)?;
    let segments = path.split_terminator('/').map(segment);
    let segments: Vec<String> = segments.collect::<Result<_, _>>()?;
    if segments.len() > SEGMENTS_MAX {
        return Err(BadPath::Outside);
    }
    Ok(segments)
}

/// Decodes `%xx`, then refuses what could mean another place.
fn segment(text: &str) -> Result<String, BadPath> {
    // The decoder would pass on a `%` that is not followed by two digits.
    let is_escape = |rest: &str| rest.bytes().take_while(u8::is_ascii_hexdigit).count() >= 2;
    if !text.split('%').skip(1).all(is_escape) {
        return Err(BadPath::Malformed);
    }
    let decoded = percent_decode_str(text).decode_utf8();
    let decoded = decoded.map_err(|_| BadPath::Malformed)?.into_owned();
    let elsewhere = matches!(decoded.as_str(), "" | "." | "..");
    if elsewhere || decoded.contains(['/', '\\', '\0']) {
        return Err(BadPath::Outside);
    }
    Ok(decoded)
}

/// `[::1]:80` is `[::1]`, `localhost:80` is `localhost`.
pub(super) fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if !name.is_empty() && port.bytes().all(|b| b.is_ascii_digit()) => name,
        _ => host,
    }
}

/// Whether a host's name can only mean this machine. A server on loopback answers no other, so that
/// a page elsewhere, whose name was made to resolve to 127.0.0.1, cannot read runs.
pub(super) fn is_loopback(host: &str) -> bool {
    let plain = host.trim_start_matches('[').trim_end_matches(']');
    let address = plain.parse::<std::net::IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.is_loopback())
}

/// The content type of a file by its name. Nothing but our own page is given to the browser as
/// something that it would run.
pub(super) fn content_type(name: &str) -> &'static str {
    match name.rsplit_once('.').map_or("", |(_, extension)| extension) {
        "html" => "text/html; charset=utf-8",
        "json" => "application/json",
        "log" | "txt" | "edn" => "text/plain; charset=utf-8",
        _ => "application/octet-stream",
    }
}

/// A path segment as it stands in an address.
pub(super) fn encode(segment: &str) -> String {
    utf8_percent_encode(segment, ENCODED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_split_and_decoded() {
        assert_eq!(segments("/"), Ok(vec![]));
        let run = segments("/runs/a%20b/2026-11-22T14%3A03/");
        assert_eq!(run.unwrap(), ["runs", "a b", "2026-11-22T14:03"]);
        for path in ["x", "/%zz", "/%2", "/%ff"] {
            assert_eq!(segments(path), Err(BadPath::Malformed), "{path}");
        }
    }

    #[test]
    fn no_path_leads_out() {
        for path in [
            "/..",
            "/runs/../../etc/passwd",
            "/%2e%2e/x",
            "/runs/%2E./x",
            "//etc/passwd",
            "/a/%2fetc",
            "/a/..%5cb",
            "/a\0",
            "/a/%00",
            "/runs//x",
            "/runs/x//",
            "/./x",
            &"/a".repeat(SEGMENTS_MAX + 1),
        ] {
            assert_eq!(segments(path), Err(BadPath::Outside), "{path}");
        }
    }

    #[test]
    fn loopback_has_several_names() {
        for host in [
            "localhost",
            "LOCALHOST:80",
            "127.0.0.1:9",
            "127.9.9.9",
            "[::1]:8080",
            "[::1]",
        ] {
            assert!(is_loopback(without_port(host)), "{host}");
        }
        for host in [
            "",
            "evil.example",
            "localhost.evil.example:80",
            "192.0.2.1",
            "10.0.0.1:80",
        ] {
            assert!(!is_loopback(without_port(host)), "{host}");
        }
    }
}
