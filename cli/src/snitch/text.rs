//! Text as editors and spreadsheets save it: its encoding, lines, comments and fields.

/// How much of a wrong value an error quotes.
const QUOTED_CHARS_MAX: usize = 80;

/// UTF-8 or UTF-16, with or without a byte-order mark, and with `\n` for every kind of line end.
/// Bytes of another encoding become U+FFFD, which is an error only outside comments.
pub(crate) fn decode(bytes: &[u8]) -> String {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let pairs = bytes.chunks(2);
        let units = pairs.map(|pair| pair.try_into().map_or(0xfffd, unit));
        String::from_utf16_lossy(&units.collect::<Vec<u16>>())
    };
    let text = match bytes {
        [0xff, 0xfe, ..] | [1..=0xff, 0, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0xff, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    // Invisible: byte-order marks, also of concatenated files, zero-width spaces, DOS's end of file.
    let text = text.replace(['\u{feff}', '\u{200b}', '\u{1a}'], "");
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// The fields of a line, without its comment; none for an empty line.
///
/// They are separated by commas or semicolons if the line has any, else by tabs if that gives
/// `wanted` fields, else by white space. Double quotes protect a separator or `#`.
pub(super) fn fields(line: &str, wanted: usize) -> Result<Vec<String>, String> {
    let characters = without_comment(line)?;
    let split = |separates: fn(char) -> bool| -> Vec<String> {
        let fields = characters.split(|(letter, is_quoted)| !is_quoted && separates(*letter));
        let text = |field: &[(char, bool)]| field.iter().map(|(letter, _)| letter).collect();
        let fields = fields.map(text);
        fields.map(|text: String| text.trim().to_owned()).collect()
    };
    let filled = |mut fields: Vec<String>| {
        fields.retain(|field| !field.is_empty());
        fields
    };
    let mut columns = split(|letter| matches!(letter, ',' | ';'));
    if columns.len() > 1 {
        // Spreadsheets pad rows with empty cells.
        while columns.pop_if(|last| last.is_empty()).is_some() {}
        let padding = columns.iter().take_while(|cell| cell.is_empty()).count();
        return Ok(columns.split_off(padding));
    }
    let by_tabs = filled(split(|letter| letter == '\t'));
    if by_tabs.len() == wanted {
        return Ok(by_tabs);
    }
    Ok(filled(split(char::is_whitespace)))
}

/// The characters before a comment, each with whether it is between quotes.
fn without_comment(line: &str) -> Result<Vec<(char, bool)>, String> {
    let (mut characters, mut is_quoted) = (Vec::new(), false);
    if line.trim_start().starts_with("\"#") {
        // A comment that a spreadsheet has saved as a cell.
        return Ok(characters);
    }
    let mut previous = ' ';
    for letter in line.chars() {
        let begins_word = previous.is_whitespace() || matches!(previous, ',' | ';');
        match letter {
            '"' | '\u{201c}' | '\u{201d}' => is_quoted = !is_quoted,
            '#' if begins_word && !is_quoted => break,
            '\u{fffd}' | '\0' => return Err("this is not UTF-8 or UTF-16 text".into()),
            '\u{a0}' => characters.push((' ', is_quoted)),
            _ => characters.push((letter, is_quoted)),
        }
        previous = letter;
    }
    if is_quoted {
        return Err("a quote is not closed".into());
    }
    Ok(characters)
}

/// `text` for an error message: escaped, and cut if it is long.
pub(super) fn quoted(text: &str) -> String {
    match text.char_indices().nth(QUOTED_CHARS_MAX) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}
