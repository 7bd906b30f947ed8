//! Decodes a file that a person has saved. Windows PowerShell, for one, redirects output as UTF-16.
//!
//! Invariant: decoded text has LF for each line ending, so lines keep the numbers of an editor.
//! Does not: guess a legacy code page.

use std::borrow::Cow;

use encoding_rs::{UTF_8, UTF_16BE, UTF_16LE};
use zeroize::Zeroizing;

/// The bytes are malformed in their encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed {
    /// The first line with a replacement character, counted from 1.
    pub line: u64,
}

/// Decodes UTF-8, or the UTF-16 that a byte order mark announces, and drops the mark.
///
/// # Errors
/// The bytes are malformed.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, Malformed> {
    let (mut text, _, is_malformed) = UTF_8.decode(bytes);
    if text.contains('\r') {
        text = text.replace("\r\n", "\n").replace('\r', "\n").into();
    }
    if is_malformed {
        let valid = text.split('\u{fffd}').next().unwrap_or_default();
        let line = 1 + valid.matches('\n').count() as u64;
        return Err(Malformed { line });
    }
    Ok(text)
}

/// As [`decode`], for formats whose comments may be in any encoding: malformed bytes become U+FFFD.
/// Drops invisible characters: the marks of concatenated files, zero-width spaces, DOS's end of file.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> String {
    // Key files and snitch files in UTF-16 without a mark must keep opening, or a node cannot start.
    let unmarked = match bytes {
        [1..=0xff, 0, ..] => UTF_16LE,
        [0, 1..=0xff, ..] => UTF_16BE,
        _ => UTF_8,
    };
    // The text may hold keys, so the only intermediate copy is wiped.
    let decoded = Zeroizing::new(unmarked.decode(bytes).0.into_owned());
    let mut text = String::with_capacity(decoded.len());
    let mut characters = decoded.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '\u{feff}' | '\u{200b}' | '\u{1a}' => {}
            '\r' if characters.peek() == Some(&'\n') => {}
            '\r' => text.push('\n'),
            other => text.push(other),
        }
    }
    text
}

/// The ASCII bytes other than zero, with their line endings. A format that is all ASCII, such as
/// PEM, then reads the same in any encoding, even where `>>` has mixed two encodings in one file.
#[must_use]
pub fn ascii(bytes: &[u8]) -> String {
    let kept = bytes.iter().filter(|byte| byte.is_ascii() && **byte != 0);
    kept.copied().map(char::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn only_the_lossy_form_reads_utf16_without_a_mark() {
        for unit in [u16::to_le_bytes, u16::to_be_bytes] {
            let marked = utf16("\u{feff}a\r\nä\r", unit);
            assert_eq!(decode(&marked).unwrap(), "a\nä\n");
            assert_eq!(decode(&marked[2..]), Err(Malformed { line: 3 }));
            assert_eq!(decode_lossy(&marked), "a\nä\n");
            assert_eq!(decode_lossy(&marked[2..]), "a\nä\n");
        }
    }

    #[test]
    fn ascii_survives_a_mix_of_encodings() {
        let mixed = [utf16("\u{feff}a\n", u16::to_le_bytes), b"b\n".to_vec()];
        assert_eq!(ascii(&mixed.concat()), "a\nb\n");
    }
}
