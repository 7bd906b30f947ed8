//! Reads a small text file that a person has saved, or standard input.
//!
//! Invariant: an error quotes neither the contents nor the path, since a secret may have been typed
//! in its place.

use std::io::{IsTerminal as _, Read};
use std::path::Path;

use anyhow::{Context as _, anyhow};

/// Far above any policy, token or list of credentials.
const BYTES_MAX: usize = 1 << 20;

/// The text at `path`, or of standard input for `-`. Errors call it `what`.
#[expect(clippy::disallowed_methods, reason = "a client reads its user's file")]
pub(crate) fn read(what: &str, path: &Path) -> anyhow::Result<String> {
    let unreadable = || format!("{what} cannot be read");
    let source: Box<dyn Read> = if path == Path::new("-") {
        if std::io::stdin().is_terminal() {
            eprintln!("Paste {what}, and end it with Ctrl-D:");
        }
        Box::new(std::io::stdin())
    } else {
        Box::new(std::fs::File::open(path).with_context(unreadable)?)
    };
    let mut bytes = Vec::new();
    (source.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes)).with_context(unreadable)?;
    decode(&bytes).map_err(|problem| anyhow!("{what} {problem}"))
}

/// As [`read`], for a policy document.
pub(crate) fn read_policy(path: &Path) -> anyhow::Result<String> {
    read(&format!("the policy {}", path.display()), path)
}

/// Without a byte order mark and the white space around it, and with LF for each line ending.
fn decode(bytes: &[u8]) -> Result<String, &'static str> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, odd) = rest.as_chunks();
        let units = Vec::from_iter(pairs.iter().copied().map(unit));
        String::from_utf16(&units).ok().filter(|_| odd.is_empty())
    };
    let text = match bytes {
        _ if bytes.len() > BYTES_MAX => return Err("is larger than 1 MiB"),
        // Windows PowerShell redirects output as UTF-16.
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8(bytes.to_vec()).ok(),
    };
    let text = text.filter(|text| !text.contains('\0'));
    let text = text.ok_or("is not text: save it as UTF-8")?;
    match text.trim_start_matches('\u{feff}').trim() {
        "" => Err("is empty"),
        text => Ok(text.replace("\r\n", "\n").replace('\r', "\n")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_as_people_save_it_reads_like_a_clean_one() {
        let units = || "\u{feff}a\r\nä\r\n".encode_utf16();
        for bytes in [
            "a\nä".into(),
            "\u{feff}a\r\nä\r\n\r\n".into(),
            "\na\rä \n".into(),
            Vec::from_iter(units().flat_map(u16::to_le_bytes)),
            Vec::from_iter(units().flat_map(u16::to_be_bytes)),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok("a\nä"), "{bytes:?}");
        }
    }

    #[test]
    fn anything_else_is_refused_with_its_cause() {
        for (bytes, cause) in [
            (&b" \r\n"[..], "is empty"),
            (b"a\xe4", "UTF-8"),
            (b"a\0b\0", "UTF-8"),
            (b"\xff\xfea\0b", "UTF-8"),
            (&vec![b'a'; BYTES_MAX + 1], "larger"),
        ] {
            assert!(decode(bytes).unwrap_err().contains(cause), "{cause}");
        }
    }
}
