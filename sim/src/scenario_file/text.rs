//! Decodes a file as editors, shells and web pages leave it.
//!
//! Invariant: every line keeps its number.

/// What begins the first and the last line of a code block in Markdown.
const FENCE: &str = "```";

/// The text with plain spaces, quotes and line feeds, and without a code fence.
pub(super) fn decode(bytes: &[u8]) -> Result<String, &'static str> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let (pairs, _) = bytes.as_chunks();
        String::from_utf16_lossy(&Vec::from_iter(pairs.iter().copied().map(unit)))
    };
    let text = match bytes {
        [0xff, 0xfe, ..] | [1..=0xff, 0, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0xff, ..] => utf16(u16::from_be_bytes),
        // A comment may be in any encoding. A name with a replacement character is refused.
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    if text.contains('\0') {
        return Err("this is not text: save it as UTF-8");
    }
    // No key or value of a scenario may contain any of these.
    let plain = |character| match character {
        '\u{feff}' | '\u{200b}' | '\u{1a}' => None,
        '\r' => Some('\n'),
        '\u{a0}' | '\u{202f}' => Some(' '),
        '\u{201c}'..='\u{201e}' => Some('"'),
        '\u{2018}' | '\u{2019}' => Some('\''),
        '\u{2212}' => Some('-'),
        other => Some(other),
    };
    let text = String::from_iter(text.replace("\r\n", "\n").chars().filter_map(plain));
    let lines = text
        .split('\n')
        .map(|line| match line.trim_start().starts_with(FENCE) {
            true => "",
            false => line,
        });
    Ok(Vec::from_iter(lines).join("\n"))
}
