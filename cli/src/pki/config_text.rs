//! Sets `tls.mode` or `seeds` in the text of a configuration file. Pure.
//!
//! Invariant: every other byte stays, comments and line endings included.

use anyhow::Context as _;
use hedgerow_protocol::TlsMode;
use serde::Deserialize;
use toml::Spanned;

use super::layout::quoted;

#[derive(Deserialize)]
struct File {
    tls: Option<Table>,
}

#[derive(Deserialize)]
struct Table {
    mode: Option<Spanned<TlsMode>>,
}

/// `text` with `mode`.
pub(super) fn with_mode(text: &str, mode: TlsMode) -> anyhow::Result<String> {
    let value = format!("\"{}\"", mode.name());
    let file: File = toml::from_str(text)?;
    let mut text = text.to_owned();
    match file.tls {
        None => {
            let end = if text.contains("\r\n") { "\r\n" } else { "\n" };
            text.push_str(&format!("{end}[tls]{end}mode = {value}{end}"));
        }
        Some(Table { mode: None }) if mode == TlsMode::Required => {}
        Some(table) => {
            let present = table
                .mode
                .with_context(|| format!("set mode = {value} in [tls]"))?;
            text.replace_range(present.span(), &value);
        }
    }
    Ok(text)
}

/// `text` with `seeds`.
pub(super) fn with_seeds(text: &str, seeds: &[String]) -> anyhow::Result<String> {
    #[derive(Deserialize)]
    struct Seeded {
        seeds: Spanned<Vec<String>>,
    }
    let file: Seeded = toml::from_str(text)?;
    let seeds: Vec<String> = seeds.iter().map(|seed| quoted(seed)).collect();
    let mut text = text.to_owned();
    text.replace_range(file.seeds.span(), &format!("[{}]", seeds.join(", ")));
    Ok(text)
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
