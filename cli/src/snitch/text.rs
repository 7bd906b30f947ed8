//! Text as editors and spreadsheets save it: its comments and fields.

/// How much of a wrong value an error quotes.
const QUOTED_CHARS_MAX: usize = 80;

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
