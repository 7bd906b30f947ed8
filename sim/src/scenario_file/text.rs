//! Decodes a file as editors, shells and web pages leave it.
//!
//! Invariant: every line keeps its number.

/// The text with plain spaces, quotes and line feeds.
pub(super) fn decode(bytes: &[u8]) -> Result<String, &'static str> {
    // A comment may be in any encoding. A name with a replacement character is refused.
    let text = hedgerow_env::text::decode_lossy(bytes);
    if text.contains('\0') {
        return Err("this is not text: save it as UTF-8");
    }
    // No key or value of a scenario may contain any of these.
    let plain = |character| match character {
        '\u{a0}' | '\u{202f}' => ' ',
        '\u{201c}'..='\u{201e}' => '"',
        '\u{2018}' | '\u{2019}' => '\'',
        '\u{2212}' => '-',
        other => other,
    };
    Ok(text.chars().map(plain).collect())
}
