//! Sets `tls.mode` or `seeds` in the text of a configuration file. Pure.
//!
//! Invariant: every other byte stays, comments and line endings included. So a value is replaced at
//! its span: printing the whole document would drop carriage returns and a byte order mark.

use anyhow::Context as _;
use hedgerow_protocol::TlsMode;
use toml_edit::{Document, Item, Value};

/// `text` with `mode`.
pub(super) fn with_mode(text: &str, mode: TlsMode) -> anyhow::Result<String> {
    let (document, value) = (Document::parse(text)?, Value::from(mode.name()));
    match document.get("tls").map(|tls| tls.get("mode")) {
        None => {
            let end = if text.contains("\r\n") { "\r\n" } else { "\n" };
            Ok(format!("{text}{end}[tls]{end}mode = {value}{end}"))
        }
        Some(None) if mode == TlsMode::Required => Ok(text.to_owned()),
        Some(old) => {
            replaced(text, old, &value).with_context(|| format!("set mode = {value} in [tls]"))
        }
    }
}

/// `text` with `seeds`.
pub(super) fn with_seeds(text: &str, seeds: &[String]) -> anyhow::Result<String> {
    let (document, value) = (Document::parse(text)?, Value::from_iter(seeds));
    replaced(text, document.get("seeds"), &value).with_context(|| format!("set seeds = {value}"))
}

fn replaced(text: &str, old: Option<&Item>, new: &Value) -> Option<String> {
    let span = old?.as_value()?.span()?;
    Some(format!("{}{new}{}", &text[..span.start], &text[span.end..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_seeds_change() {
        let before = "name = 'ö'\r\nseeds = [\r\n 'a:1',\r\n] # first\r\n[tls]\r\n";
        let after = "name = 'ö'\r\nseeds = [\"b:1\", \"c:1\"] # first\r\n[tls]\r\n";
        let seeds = ["b:1", "c:1"].map(String::from);
        assert_eq!(with_seeds(before, &seeds).unwrap(), after);
    }

    #[test]
    fn only_the_mode_changes() {
        for (before, after) in [
            ("a = 1 # b", "a = 1 # b\n[tls]\nmode = \"required\"\n"),
            ("a = 1\r\n", "a = 1\r\n\r\n[tls]\r\nmode = \"required\"\r\n"),
            (
                "\u{feff}[tls]\nmode='off' # ö\n[x]",
                "\u{feff}[tls]\nmode=\"required\" # ö\n[x]",
            ),
            (
                "tls = { mode = \"permissive\" }",
                "tls = { mode = \"required\" }",
            ),
            ("[tls]\n", "[tls]\n"),
        ] {
            assert_eq!(with_mode(before, TlsMode::Required).unwrap(), after);
        }
    }
}
